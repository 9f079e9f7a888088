//! Converts the server's errors to gRPC statuses.

use std::sync::Arc;

use photon_records::CommitError;
use photon_runtime::errors::chain;
use tonic::{Code, Status};

use crate::{
    editor::EditError, hypervisor::HypervisorError, images::ImageError, quota::QuotaError,
    volumes::VolumeError,
};

/// Whether the change may have been committed despite the error.
pub(super) fn may_have_happened(error: &EditError) -> bool {
    matches!(error, EditError::Commit(CommitError::Store(error)) if error.may_have_happened())
}

impl From<EditError> for Status {
    fn from(error: EditError) -> Self {
        let code = match &error {
            EditError::Invalid(_)
            | EditError::Ambiguous { .. }
            | EditError::ClientTokenReused { .. }
            | EditError::TooLarge => Code::InvalidArgument,
            EditError::Missing { .. } | EditError::NodeNotFound { .. } | EditError::NotAnOrphan { .. } => {
                Code::NotFound
            }
            EditError::Exists { .. } => Code::AlreadyExists,
            EditError::InUse { .. }
            | EditError::Held(_)
            | EditError::NodeInUse { .. }
            | EditError::Deleting(_)
            | EditError::NotDeleted
            | EditError::Protected { .. }
            | EditError::InstanceOff
            | EditError::ShrinkWhileRunning
            | EditError::Moving
            | EditError::Unsupported { .. }
            | EditError::Precondition(_)
            | EditError::NotUpgraded(_)
            | EditError::BootVolume { .. }
            | EditError::NotAttached { .. }
            | EditError::VolumeOnOtherNode { .. }
            | EditError::NotReady { .. }
            | EditError::NotInSnapshot { .. }
            | EditError::Quota(QuotaError::Closed | QuotaError::Going(_) | QuotaError::InUse { .. }) => {
                Code::FailedPrecondition
            }
            EditError::Unschedulable(_)
            | EditError::NoOtherNode
            | EditError::Quota(QuotaError::TooMany { .. }) => Code::ResourceExhausted,
            EditError::VersionMismatch { .. } => Code::Aborted,
            EditError::Commit(error) => error.code(),
        };
        let mut status = Self::new(code, chain(&error).to_string());
        // The EC2 API derives its own error code from the source.
        status.set_source(Arc::new(error));
        status
    }
}

impl From<ImageError> for Status {
    fn from(error: ImageError) -> Self {
        Self::new(error.code(), chain(&error).to_string())
    }
}

impl From<HypervisorError> for Status {
    fn from(error: HypervisorError) -> Self {
        let code = if error.is_permanent() { Code::FailedPrecondition } else { Code::Unavailable };
        Self::new(code, chain(&error).to_string())
    }
}

impl From<VolumeError> for Status {
    fn from(error: VolumeError) -> Self {
        Self::new(
            if error.is_permanent() { Code::FailedPrecondition } else { Code::Unavailable },
            chain(&error).to_string(),
        )
    }
}
