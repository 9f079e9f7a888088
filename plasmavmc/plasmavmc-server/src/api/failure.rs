//! Converts the server's errors to gRPC statuses.

use std::sync::Arc;

use photon_records::CommitError;
use photon_runtime::{
    advice::{ErrorDetail, Reason},
    errors::chain,
};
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
            | EditError::ReplicaFault(_)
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
        let mut status = detail(&error).status(code, chain(&error).to_string());
        // The EC2 API derives its own error code from the source.
        status.set_source(Arc::new(error));
        status
    }
}

fn detail(error: &EditError) -> ErrorDetail {
    match error {
        EditError::Invalid(error) => error.detail(),
        EditError::Missing { kind, .. } => ErrorDetail::for_missing(kind.display_name()),
        EditError::NodeNotFound { .. } => ErrorDetail::for_missing("node"),
        EditError::ClientTokenReused { .. } => ErrorDetail::for_field("client_token"),
        EditError::VersionMismatch { .. } => ErrorDetail::for_field("expected_version"),
        _ => ErrorDetail::default(),
    }
}

impl From<ImageError> for Status {
    fn from(error: ImageError) -> Self {
        Self::new(error.code(), chain(&error).to_string())
    }
}

impl From<HypervisorError> for Status {
    fn from(error: HypervisorError) -> Self {
        let code = match error {
            // Clients retry `UNAVAILABLE`, and the CLI of 0.4.0 also some `FAILED_PRECONDITION`.
            HypervisorError::OutcomeUnknown(_) => Code::Unknown,
            _ if error.is_permanent() => Code::FailedPrecondition,
            _ => Code::Unavailable,
        };
        let detail = match error {
            HypervisorError::NoAgent => ErrorDetail::default().with_reason(Reason::AgentNotResponding),
            _ => ErrorDetail::default(),
        };
        detail.status(code, chain(&error).to_string())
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
