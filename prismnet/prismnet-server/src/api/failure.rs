//! Maps [`EditError`] to gRPC status codes.

use std::sync::Arc;

use photon_records::code;
use photon_runtime::{
    advice::{ErrorDetail, FixKind},
    errors::chain,
};
use tonic::{Code, Status};

use crate::{editor::EditError, metadata::keys::Kind, quota::QuotaError};

impl From<EditError> for Status {
    fn from(error: EditError) -> Self {
        let code = match &error {
            EditError::Invalid(_)
            | EditError::Ambiguous { .. }
            | EditError::Overlaps { .. }
            | EditError::TooLarge => Code::InvalidArgument,
            EditError::Missing { .. } => Code::NotFound,
            EditError::Exists { .. }
            | EditError::RuleExists { .. }
            | EditError::DuplicateRule { .. }
            | EditError::AddressTaken { .. }
            | EditError::MacTaken { .. } => Code::AlreadyExists,
            EditError::Conflict(_)
            | EditError::InUse { .. }
            | EditError::Held(_)
            | EditError::Quota(QuotaError::Closed | QuotaError::Going(_) | QuotaError::InUse { .. }) => {
                Code::FailedPrecondition
            }
            EditError::SubnetExhausted { .. }
            | EditError::AddressBudget { .. }
            | EditError::Quota(QuotaError::TooMany { .. }) => Code::ResourceExhausted,
            EditError::VersionMismatch { .. } | EditError::Contended => Code::Aborted,
            EditError::Busy => Code::Unavailable,
            EditError::Store(error) => code(error),
        };
        let mut status = detail(&error).status(code, chain(&error).to_string());
        // The Neutron API reads the source to choose its own error type and message.
        status.set_source(Arc::new(error));
        status
    }
}

fn detail(error: &EditError) -> ErrorDetail {
    match error {
        EditError::Invalid(error) => error.detail(),
        EditError::Missing { kind, .. } => ErrorDetail::for_missing(kind.display_name()),
        EditError::VersionMismatch { .. } => ErrorDetail::for_field("expected_version"),
        EditError::InUse { kind: Kind::Group, by, user } if by == Kind::Port.display_name() => {
            let port = Some(user).filter(|user| !user.is_empty());
            ErrorDetail::default().with_fix(FixKind::SetSecurityGroup.fix().with_optional("port", port))
        }
        EditError::SubnetExhausted { .. } => ErrorDetail::default().with_fix(FixKind::CreateSubnet.fix()),
        _ => ErrorDetail::default(),
    }
}
