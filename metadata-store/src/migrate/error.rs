//! Migration errors.

use crate::migrate::Phase;

/// Why a move does not go on.
#[derive(Debug, thiserror::Error)]
pub enum MigrateError {
    /// Somebody else is at it.
    #[error("{holder} is already migrating these records")]
    Locked {
        /// Who, as that one says.
        holder: String,
    },
    /// The lock has ended: somebody else may be at it now.
    #[error("the lock was lost; operations in progress will be rejected")]
    LockLost,
    /// There are records already where they are to go.
    #[error(
        "namespace {namespace:?} of FlareDB has {records} records that no move brought: there is nothing to move if the service \
         works with them. Only if nobody needs them: flaredb namespace delete {namespace}"
    )]
    Occupied {
        /// Which namespace.
        namespace: String,
        /// How many records.
        records: u64,
    },
    /// The records have left ChainFire, and FlareDB does not know them.
    #[error(
        "ChainFire says that the records are in namespace {namespace:?} of FlareDB, which does not exist there"
    )]
    Adrift {
        /// Which namespace.
        namespace: String,
    },
    /// The phase does not allow it.
    #[error("a move that is {phase} cannot be {verb}; see photon migrate status")]
    NotNow {
        /// What was to be done.
        verb: &'static str,
        /// How far the move is.
        phase: Phase,
    },
    /// What is in the two clusters is not the same.
    #[error("{count} records differ, the first one is {key:?}")]
    Differs {
        /// How many.
        count: usize,
        /// One of them.
        key: String,
    },
    /// ChainFire, or etcd.
    #[error("ChainFire failed a request of the migration")]
    Source(#[from] chainfire_client::Error),
    /// FlareDB.
    #[error("FlareDB failed a request of the migration")]
    Target(#[from] flaredb_client::Error),
}

impl MigrateError {
    /// Whether it may pass by itself. What was under way may or may not have happened.
    pub fn is_passing(&self) -> bool {
        match self {
            Self::Source(error) => !error.is_definite(),
            Self::Target(error) => !error.is_definite(),
            _ => false,
        }
    }

    /// Whether history has been forgotten that was still needed.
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
    fn deletion_that_is_offered_asks_before_it_deletes() {
        let occupied = MigrateError::Occupied { namespace: "flashdns".to_owned(), records: 1 };
        // People paste what stands there.
        assert!(occupied.to_string().ends_with(": flaredb namespace delete flashdns"), "{occupied}");
    }
}
