//! Divides a node's file descriptor budget.
//!
//! Half goes to connections ([`photon_runtime::open_files`]), a quarter to the database, an eighth to the log
//! and the remainder to everything else. A database with more files than its share opens them on demand.

/// Below this limit the database and the log would compete for descriptors.
const FILES_MIN: u64 = 256;
/// At 64 MiB per file, this exceeds the size of a node's disk.
const DATABASE_FILES_MAX: u32 = 65_536;
/// A higher limit would only let the log grow further for a peer that never catches up.
const LOG_FILES_MAX: u64 = 4_096;

/// The maximum number of open files for each component.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FileBudget {
    pub(crate) database: u32,
    pub(crate) log: u64,
}

/// The process's open file limit is too low.
#[derive(Debug, thiserror::Error)]
#[error(
    "this process may have {limit} files open, and a node needs {FILES_MIN}: raise LimitNOFILE= of its systemd service, \
     --ulimit nofile= of its container, or ulimit -n"
)]
pub struct TooFewFiles {
    limit: u64,
}

/// Divides the open file limit among the components.
pub(crate) fn split_budget(limit: u64) -> Result<FileBudget, TooFewFiles> {
    if limit < FILES_MIN {
        return Err(TooFewFiles { limit });
    }
    let database = u32::try_from(limit / 4).unwrap_or(u32::MAX);
    Ok(FileBudget { database: database.min(DATABASE_FILES_MAX), log: (limit / 8).min(LOG_FILES_MAX) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budget_is_split_and_low_limit_is_rejected() {
        assert_eq!(split_budget(256).unwrap(), FileBudget { database: 64, log: 32 });
        assert_eq!(split_budget(1_024).unwrap(), FileBudget { database: 256, log: 128 });
        assert_eq!(
            split_budget(u64::MAX).unwrap(),
            FileBudget { database: DATABASE_FILES_MAX, log: LOG_FILES_MAX }
        );
        let message = split_budget(64).unwrap_err().to_string();
        assert!(
            message.starts_with("this process may have 64 files open, and a node needs 256"),
            "{message}"
        );
    }
}
