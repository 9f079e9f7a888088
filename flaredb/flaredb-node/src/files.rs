//! Divides a node's file descriptor budget.
//!
//! Half of them are for connections ([`photon_runtime::open_files`]), a quarter for the database, an eighth for the log, and
//! the rest for all else. A database that has more files than that opens them as they are needed.

/// With fewer, the database and the log would be in each other's way.
const FILES_MIN: u64 = 256;
/// Files of 64 MiB: more than a node's disk will hold.
const DATABASE_FILES_MAX: u32 = 65_536;
/// More would only let the log grow longer behind a peer that never catches up.
const LOG_FILES_MAX: u64 = 4_096;

/// What the parts of a node may have open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Files {
    pub(crate) database: u32,
    pub(crate) log: u64,
}

/// The process may have too few files open.
#[derive(Debug, thiserror::Error)]
#[error(
    "this process may have {limit} files open, and a node needs {FILES_MIN}: raise LimitNOFILE= of its systemd service, \
     --ulimit nofile= of its container, or ulimit -n"
)]
pub struct TooFewFiles {
    limit: u64,
}

/// Shares out `limit` files.
pub(crate) fn share(limit: u64) -> Result<Files, TooFewFiles> {
    if limit < FILES_MIN {
        return Err(TooFewFiles { limit });
    }
    let database = u32::try_from(limit / 4).unwrap_or(u32::MAX);
    Ok(Files { database: database.min(DATABASE_FILES_MAX), log: (limit / 8).min(LOG_FILES_MAX) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_files_are_shared_and_too_few_refused() {
        assert_eq!(share(256).unwrap(), Files { database: 64, log: 32 });
        assert_eq!(share(1_024).unwrap(), Files { database: 256, log: 128 });
        assert_eq!(share(u64::MAX).unwrap(), Files { database: DATABASE_FILES_MAX, log: LOG_FILES_MAX });
        let refused = share(64).unwrap_err().to_string();
        assert!(
            refused.starts_with("this process may have 64 files open, and a node needs 256"),
            "{refused}"
        );
    }
}
