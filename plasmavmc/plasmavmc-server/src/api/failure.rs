//! Every way to fail, as a gRPC status that a caller can act on.

use std::sync::Arc;

use photon_records::code;
use photon_runtime::errors::chain;
use tonic::{Code, Status};

use crate::{
    editor::EditError, hypervisor::HypervisorError, images::ImageError, quota::QuotaError,
    volumes::VolumeError,
};

/// Whether a change may have been made all the same.
pub(super) fn may_have_happened(error: &EditError) -> bool {
    matches!(error, EditError::Store(error) if error.may_have_happened())
}

impl From<EditError> for Status {
    fn from(error: EditError) -> Self {
        let code = match &error {
            EditError::Invalid(_)
            | EditError::Ambiguous { .. }
            | EditError::OtherRequest { .. }
            | EditError::TooMuch => Code::InvalidArgument,
            EditError::Missing { .. } | EditError::NoMachine { .. } | EditError::NoOrphan { .. } => {
                Code::NotFound
            }
            EditError::Exists { .. } => Code::AlreadyExists,
            EditError::InUse { .. }
            | EditError::MachineInUse { .. }
            | EditError::Going(_)
            | EditError::Wanted
            | EditError::Off
            | EditError::Runs
            | EditError::Moving
            | EditError::Unsupported { .. }
            | EditError::Precondition(_)
            | EditError::BootsFrom { .. }
            | EditError::NotAttached { .. }
            | EditError::Apart { .. }
            | EditError::NotReady { .. }
            | EditError::NotInSnapshot { .. }
            | EditError::Withheld(QuotaError::Closed | QuotaError::Going(_) | QuotaError::InUse { .. }) => {
                Code::FailedPrecondition
            }
            EditError::NoRoom(_) | EditError::Alone | EditError::Withheld(QuotaError::TooMany { .. }) => {
                Code::ResourceExhausted
            }
            EditError::Changed { .. } | EditError::Contended => Code::Aborted,
            EditError::Busy => Code::Unavailable,
            EditError::Store(error) => code(error),
        };
        let mut status = Self::new(code, chain(&error).to_string());
        // EC2's API tells the same by codes of its own.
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
    fn from(problem: HypervisorError) -> Self {
        let code = if problem.is_lasting() { Code::FailedPrecondition } else { Code::Unavailable };
        Self::new(code, chain(&problem).to_string())
    }
}

impl From<VolumeError> for Status {
    fn from(error: VolumeError) -> Self {
        Self::new(
            if error.is_lasting() { Code::FailedPrecondition } else { Code::Unavailable },
            chain(&error).to_string(),
        )
    }
}
