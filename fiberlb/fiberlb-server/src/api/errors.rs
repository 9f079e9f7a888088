//! Maps edit errors to gRPC status codes.

use photon_runtime::{
    advice::{ErrorDetail, FixKind, Reason},
    errors::chain,
};
use tonic::{Code, Status};

use crate::{
    certificates::VaultError,
    editor::{AddressError, EditError},
    metadata::keys::Kind,
    quota::QuotaError,
};

impl From<EditError> for Status {
    fn from(error: EditError) -> Self {
        let code = match &error {
            EditError::Invalid(_) | EditError::Ambiguous { .. } | EditError::TooLarge => {
                Code::InvalidArgument
            }
            EditError::NotFound { .. } | EditError::NoPolicy { .. } => Code::NotFound,
            EditError::Exists { .. } | EditError::PortTaken { .. } | EditError::MemberExists { .. } => {
                Code::AlreadyExists
            }
            EditError::InUse { .. }
            | EditError::Quota(QuotaError::Closed | QuotaError::Going(_) | QuotaError::InUse { .. })
            | EditError::AcmeDisabled
            | EditError::Vault(VaultError::NoKeys) => Code::FailedPrecondition,
            EditError::Vault(VaultError::Sealing(_)) => Code::Internal,
            EditError::Quota(QuotaError::TooMany { .. }) => Code::ResourceExhausted,
            EditError::Address(error) => match error {
                AddressError::NoPool(_) => Code::NotFound,
                AddressError::Taken(_) | AddressError::Exists(_) | AddressError::Overlaps(_) => {
                    Code::AlreadyExists
                }
                AddressError::Exhausted(_) | AddressError::NoFreeAlias | AddressError::TooManyPublic => {
                    Code::ResourceExhausted
                }
                AddressError::InUse { .. } | AddressError::TooSmall { .. } | AddressError::Retired(_) => {
                    Code::FailedPrecondition
                }
            },
            EditError::Service(code, _) => *code,
            EditError::Forwarded(status) => status.code(),
            EditError::VersionMismatch { .. } => Code::Aborted,
            EditError::Commit(error) => error.code(),
        };
        detail(&error).status(code, chain(&error).to_string())
    }
}

fn detail(error: &EditError) -> ErrorDetail {
    match error {
        EditError::Invalid(error) => error.detail(),
        EditError::Forwarded(status) => ErrorDetail::of(status),
        EditError::NotFound { kind, .. } => ErrorDetail::for_missing(kind.display_name()),
        EditError::NoPolicy { .. } => ErrorDetail::for_missing("policy"),
        EditError::Address(AddressError::NoPool(_)) => ErrorDetail::for_missing("address pool"),
        EditError::Address(AddressError::Taken(_)) => ErrorDetail::for_field("vip_address"),
        EditError::PortTaken { .. } => ErrorDetail::for_field("protocol_port"),
        EditError::VersionMismatch { .. } => ErrorDetail::for_field("expected_version"),
        EditError::Exists { kind: Kind::Certificate, .. } => {
            ErrorDetail::default().with_reason(Reason::CertificateExists)
        }
        EditError::InUse { fix, .. } => ErrorDetail::default().with_fix(fix.as_deref().cloned()),
        EditError::AcmeDisabled => ErrorDetail::default().with_fix(FixKind::EnableAcme.fix()),
        _ => ErrorDetail::default(),
    }
}
