//! Every way to fail, as a gRPC status that a caller can act on.

use photon_runtime::errors::chain;
use tonic::{Code, Status};

use crate::{
    certificates::Unsealed,
    editor::{AddressError, EditError},
    quota::QuotaError,
};

impl From<EditError> for Status {
    fn from(error: EditError) -> Self {
        let code = match &error {
            EditError::Invalid(_) | EditError::Ambiguous { .. } | EditError::TooMuch => Code::InvalidArgument,
            EditError::Missing { .. } | EditError::NoPolicy { .. } => Code::NotFound,
            EditError::Exists { .. } | EditError::PortTaken { .. } | EditError::Seated { .. } => {
                Code::AlreadyExists
            }
            EditError::InUse { .. }
            | EditError::Withheld(QuotaError::Closed | QuotaError::Going(_) | QuotaError::InUse { .. })
            | EditError::NoCa
            | EditError::Unsealed(Unsealed::NoKeys) => Code::FailedPrecondition,
            EditError::Unsealed(Unsealed::Refused(_)) => Code::Internal,
            EditError::Withheld(QuotaError::TooMany { .. }) => Code::ResourceExhausted,
            EditError::Address(error) => match error {
                AddressError::NoPool(_) => Code::NotFound,
                AddressError::Taken(_) | AddressError::Exists(_) | AddressError::Overlaps(_) => {
                    Code::AlreadyExists
                }
                AddressError::NoneLeft(_) => Code::ResourceExhausted,
                AddressError::InUse { .. } => Code::FailedPrecondition,
            },
            EditError::Service(code, _) => *code,
            EditError::Changed { .. } => Code::Aborted,
            EditError::Commit(error) => error.code(),
        };
        Self::new(code, chain(&error).to_string())
    }
}
