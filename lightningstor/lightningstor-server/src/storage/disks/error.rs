//! Errors of local and remote disks.

use std::{error::Error as _, iter::successors};

use lightningstor_extents::{DiskId, ReadError, WriteError};
use photon_runtime::errors::chain;
use tonic::{Code, Status};

/// An error from a disk operation.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DiskError {
    #[error("block not found")]
    Missing,
    /// The block fails its checksum.
    #[error("the block is damaged")]
    Damaged,
    #[error("no space on the disk")]
    NoSpace,
    /// The data of the block was deleted.
    #[error("the data was deleted")]
    Deleted,
    #[error("disk {0} is not known")]
    Unknown(DiskId),
    /// The disk's process did not respond. The operation may still have taken effect.
    #[error("the disk cannot be reached: {0}")]
    Unreachable(String),
    #[error("the disk has failed: {0}")]
    Failed(String),
}

impl From<ReadError> for DiskError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Missing(_) => Self::Missing,
            ReadError::Damaged { .. } => Self::Damaged,
            ReadError::Io { .. } => Self::Failed(chain(&error).to_string()),
        }
    }
}

impl From<WriteError> for DiskError {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::NoSpace => Self::NoSpace,
            error => Self::Failed(chain(&error).to_string()),
        }
    }
}

impl From<Status> for DiskError {
    fn from(status: Status) -> Self {
        match status.code() {
            Code::NotFound => Self::Missing,
            Code::DataLoss => Self::Damaged,
            Code::FailedPrecondition => Self::NoSpace,
            Code::Aborted => Self::Deleted,
            Code::Internal | Code::InvalidArgument | Code::PermissionDenied | Code::Unauthenticated => {
                Self::Failed(status.message().to_owned())
            }
            // Each layer of the transport repeats its cause.
            _ => Self::Unreachable(match successors(status.source(), |&error| error.source()).last() {
                Some(cause) => cause.to_string(),
                None => status.message().to_owned(),
            }),
        }
    }
}

impl From<DiskError> for Status {
    fn from(error: DiskError) -> Self {
        let code = match error {
            DiskError::Missing | DiskError::Unknown(_) => Code::NotFound,
            DiskError::Damaged => Code::DataLoss,
            DiskError::NoSpace => Code::FailedPrecondition,
            DiskError::Deleted => Code::Aborted,
            DiskError::Unreachable(_) => Code::Unavailable,
            DiskError::Failed(_) => Code::Internal,
        };
        Self::new(code, error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[test]
    fn unreachable_disk_reports_only_the_cause() {
        let refused = Status::from_error(Box::new(io::Error::other("connection refused")));
        for (status, cause) in
            [(refused, "connection refused"), (Status::unavailable("starting"), "starting")]
        {
            assert_eq!(DiskError::from(status), DiskError::Unreachable(cause.to_owned()));
        }
    }
}
