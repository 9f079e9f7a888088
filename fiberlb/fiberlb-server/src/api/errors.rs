//! Maps edit errors to gRPC status codes.

use photon_runtime::errors::chain;
use tonic::{Code, Status};

use crate::{
    certificates::VaultError,
    editor::{AddressError, EditError},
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
                AddressError::Exhausted(_) | AddressError::NoFreeAlias => Code::ResourceExhausted,
                AddressError::InUse { .. } => Code::FailedPrecondition,
            },
            EditError::Service(code, _) => *code,
            EditError::VersionMismatch { .. } => Code::Aborted,
            EditError::Commit(error) => error.code(),
        };
        Self::new(code, chain(&error).to_string())
    }
}
