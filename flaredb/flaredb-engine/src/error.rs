//! Engine errors.

use std::path::{Path, PathBuf};

/// Why a data folder could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process has it open.
    #[error("another process uses {}", path.display())]
    InUse {
        /// The folder.
        path: PathBuf,
    },
    /// RocksDB refused.
    #[error("{} cannot be opened as a database", path.display())]
    Rocks {
        /// The folder.
        path: PathBuf,
        /// RocksDB's reason.
        #[source]
        source: rocksdb::Error,
    },
    /// What is in it is not what the engine wrote.
    #[error("{} holds damaged data", path.display())]
    Damaged {
        /// The folder.
        path: PathBuf,
        /// What is wrong.
        #[source]
        source: EngineError,
    },
}

impl OpenError {
    pub(crate) fn new(path: &Path, source: rocksdb::Error) -> Self {
        let path = path.to_owned();
        // RocksDB has no other sign of it; the second is for who opens it twice in one process.
        let signs = ["While lock file", "lock hold by current process"];
        match signs.iter().any(|sign| source.as_ref().contains(sign)) {
            true => Self::InUse { path },
            false => Self::Rocks { path, source },
        }
    }
}

/// Why the state could not be read or written; the replica can no longer be trusted.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// RocksDB failed.
    #[error("RocksDB failed")]
    Rocks(#[from] rocksdb::Error),
    /// A row or command is not what the engine wrote.
    #[error("damaged {what}")]
    Corrupt {
        /// Which kind of row.
        what: &'static str,
    },
    /// A command in the log cannot be decoded.
    #[error("the command of entry {index} cannot be decoded")]
    Command {
        /// Position of the entry.
        index: u64,
        /// Why.
        #[source]
        source: prost::DecodeError,
    },
    /// A command in the log is of a newer version; passing over it would make this replica differ from the others.
    #[error(
        "this version does not know the command of entry {index}; start the version that the other nodes have"
    )]
    UnknownCommand {
        /// Position of the entry.
        index: u64,
    },
    /// The state was written by a newer version.
    #[error(
        "the data has format {found}, and this version knows formats up to {newest}; start a newer version"
    )]
    Format {
        /// The state's format.
        found: u32,
        /// The newest one known here.
        newest: u32,
    },
    /// A snapshot was saved by a newer version than the cluster's oldest member has.
    #[error(
        "the snapshot has format {saved}, and the cluster has format {own}: upgrade all of its nodes first"
    )]
    NewerSnapshot {
        /// The snapshot's format.
        saved: u32,
        /// That of the state which is to take it.
        own: u32,
    },
}

impl EngineError {
    /// Whether the disk was full. Nothing has changed then, and the same may be done again when there is room.
    pub fn is_full(&self) -> bool {
        // The binding has no other way to tell.
        matches!(self, Self::Rocks(error) if error.as_ref().contains("No space left on device"))
    }
}

/// Why a read brought nothing.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The namespace is gone.
    #[error("namespace {0} does not exist")]
    NoNamespace(u32),
    /// History does not reach back so far.
    #[error("revision {requested} is older than the retained history, which starts at {oldest}")]
    TooOld {
        /// The revision asked for.
        requested: u64,
        /// The oldest retained one.
        oldest: u64,
    },
    /// The namespace has not got that far.
    #[error("revision {requested} does not exist yet; the newest is {newest}")]
    FutureRevision {
        /// The revision asked for.
        requested: u64,
        /// The newest one.
        newest: u64,
    },
    /// The replica is getting its whole state from a snapshot; nothing can be read until it has it.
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
    fn folder_that_is_in_use_is_told_from_one_that_is_damaged() {
        let folder = tempfile::tempdir().unwrap();
        let _open = Engine::open(folder.path(), Options::default()).unwrap();
        let refused = Engine::open(folder.path(), Options::default()).unwrap_err().to_string();
        assert!(refused.starts_with("another process uses "), "{refused}");
    }
}
