//! Migration errors.

use crate::migrate::Phase;

/// An error that stops a migration.
#[derive(Debug, thiserror::Error)]
pub enum MigrateError {
    /// Another migrator holds the lock.
    #[error("{holder} is already migrating these records")]
    Locked {
        /// The holder's process ID and host name.
        holder: String,
    },
    /// The lock expired, and another migrator may hold it now.
    #[error("the lock was lost; operations in progress will be rejected")]
    LockLost,
    /// The target namespace already has records.
    #[error(
        "namespace {namespace:?} of FlareDB has {records} records that were not imported: there is nothing to migrate if the service \
         uses them. Only if they are not needed, run: flaredb namespace delete {namespace}"
    )]
    Occupied {
        /// The namespace's name.
        namespace: String,
        /// The number of records in it.
        records: u64,
    },
    /// ChainFire's gate redirects to a namespace that FlareDB has not imported.
    #[error("ChainFire redirects to FlareDB namespace {namespace:?}, which does not exist")]
    Adrift {
        /// The namespace's name.
        namespace: String,
    },
    /// The operation is not allowed in the current phase.
    #[error("a migration that is {phase} cannot be {verb}; see photon migrate status")]
    NotNow {
        /// The operation as a past participle, such as "paused".
        verb: &'static str,
        /// The current phase.
        phase: Phase,
    },
    /// The records in the two clusters differ.
    #[error("{count} records differ, the first one is {key:?}")]
    Differs {
        /// The number of differing records.
        count: usize,
        /// The first differing key.
        key: String,
    },
    /// A request to ChainFire or etcd failed.
    #[error("ChainFire failed a request of the migration")]
    Source(#[from] chainfire_client::Error),
    /// A request to FlareDB failed.
    #[error("FlareDB failed a request of the migration")]
    Target(#[from] flaredb_client::Error),
}

impl MigrateError {
    /// Whether a retry may succeed. The failed request may have taken effect.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Source(error) => !error.is_definite(),
            Self::Target(error) => !error.is_definite(),
            _ => false,
        }
    }

    /// Whether a required revision has been compacted.
    pub(super) fn is_too_old(&self) -> bool {
        matches!(
            self,
            Self::Source(chainfire_client::Error::TooOld { .. })
                | Self::Target(flaredb_client::Error::TooOld { .. })
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggested_delete_command_requires_confirmation() {
        let occupied = MigrateError::Occupied { namespace: "flashdns".to_owned(), records: 1 };
        // Operators paste this command, so it must not include `--yes`.
        assert!(occupied.to_string().ends_with(": flaredb namespace delete flashdns"), "{occupied}");
    }
}
