//! Store errors.

use flaredb_engine::{EngineError, ReadError};

use crate::refusal::{COMPACTED, FUTURE_REVISION, Refusal};

/// An error from a store operation.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The request was rejected with an etcd error.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The replica is installing a snapshot and cannot be read until that finishes.
    #[error("this replica is being replaced by a snapshot")]
    Installing,
    /// The storage engine failed.
    #[error(transparent)]
    Engine(#[from] EngineError),
}

impl From<ReadError> for StoreError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::TooOld { .. } => COMPACTED.into(),
            ReadError::FutureRevision { .. } => FUTURE_REVISION.into(),
            ReadError::Installing => Self::Installing,
            ReadError::NoNamespace(_) => EngineError::Corrupt { what: "namespace of keys" }.into(),
            ReadError::Engine(error) => error.into(),
        }
    }
}
