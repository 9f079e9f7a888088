//! Engine errors.

use std::path::{Path, PathBuf};

/// An error from opening a data directory.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process has the database open.
    #[error("another process uses {}", path.display())]
    InUse {
        /// The data directory.
        path: PathBuf,
    },
    /// RocksDB failed to open the database.
    #[error("{} cannot be opened as a database", path.display())]
    Rocks {
        /// The data directory.
        path: PathBuf,
        /// The RocksDB error.
        #[source]
        source: rocksdb::Error,
    },
    /// The database is corrupt.
    #[error("{} holds damaged data", path.display())]
    Damaged {
        /// The data directory.
        path: PathBuf,
        /// The corruption that was detected.
        #[source]
        source: EngineError,
    },
}

impl OpenError {
    pub(crate) fn new(path: &Path, source: rocksdb::Error) -> Self {
        let path = path.to_owned();
        // RocksDB reports a lock conflict only in the message. The second pattern is for a conflict within
        // one process.
        let patterns = ["While lock file", "lock hold by current process"];
        match patterns.iter().any(|pattern| source.as_ref().contains(pattern)) {
            true => Self::InUse { path },
            false => Self::Rocks { path, source },
        }
    }
}

/// A failure to read or write the state. The replica can no longer be trusted.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// RocksDB failed.
    #[error("RocksDB failed")]
    Rocks(#[from] rocksdb::Error),
    /// A row or command is corrupt.
    #[error("damaged {what}")]
    Corrupt {
        /// The kind of row.
        what: &'static str,
    },
    /// A command in the log cannot be decoded.
    #[error("the command of entry {index} cannot be decoded")]
    Command {
        /// The entry's log index.
        index: u64,
        /// The decoding error.
        #[source]
        source: prost::DecodeError,
    },
    /// The log has a command from a newer release. Skipping it would make this replica diverge.
    #[error(
        "this version does not know the command of entry {index}; start the version that the other nodes have"
    )]
    UnknownCommand {
        /// The entry's log index.
        index: u64,
    },
    /// The state was written by a newer version.
    #[error(
        "the data has format {found}, and this version knows formats up to {newest}; start a newer version"
    )]
    Format {
        /// The state's format.
        found: u32,
        /// The newest format that this release supports.
        newest: u32,
    },
    /// The snapshot was saved by a newer release than the cluster's oldest member runs.
    #[error(
        "the snapshot has format {saved}, and the cluster has format {own}: upgrade all of its nodes first"
    )]
    NewerSnapshot {
        /// The snapshot's format.
        saved: u32,
        /// The format of the target cluster.
        own: u32,
    },
}

impl EngineError {
    /// Whether the disk was full. If so, nothing was changed, and the operation can be retried once space is
    /// free.
    pub fn is_full(&self) -> bool {
        // The `rocksdb` crate exposes this only in the message.
        matches!(self, Self::Rocks(error) if error.as_ref().contains("No space left on device"))
    }
}

/// An error from a read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The namespace does not exist.
    #[error("namespace {0} does not exist")]
    NoNamespace(u32),
    /// The revision is no longer retained.
    #[error("revision {requested} is older than the retained history, which starts at {oldest}")]
    TooOld {
        /// The requested revision.
        requested: u64,
        /// The oldest retained revision.
        oldest: u64,
    },
    /// The namespace has not reached the revision yet.
    #[error("revision {requested} does not exist yet; the newest is {newest}")]
    FutureRevision {
        /// The requested revision.
        requested: u64,
        /// The newest revision.
        newest: u64,
    },
    /// The replica is installing a snapshot and cannot serve reads until it finishes.
    #[error("this replica is being replaced by a snapshot")]
    Installing,
    /// The state cannot be read.
    #[error(transparent)]
    Engine(#[from] EngineError),
}

impl From<rocksdb::Error> for ReadError {
    fn from(error: rocksdb::Error) -> Self {
        Self::Engine(error.into())
    }
}

#[cfg(test)]
mod tests {
    use crate::{Engine, Options};

    #[test]
    fn locked_directory_is_reported_as_in_use() {
        let dir = tempfile::tempdir().unwrap();
        let _engine = Engine::open(dir.path(), Options::default()).unwrap();
        let message = Engine::open(dir.path(), Options::default()).unwrap_err().to_string();
        assert!(message.starts_with("another process uses "), "{message}");
    }
}
