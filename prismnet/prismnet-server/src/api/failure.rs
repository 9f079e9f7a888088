//! Every way to fail, as a gRPC status that a caller can act on.

use std::sync::Arc;

use photon_records::code;
use photon_runtime::errors::chain;
use tonic::{Code, Status};

use crate::{editor::EditError, quota::QuotaError};

impl From<EditError> for Status {
    fn from(error: EditError) -> Self {
        let code = match &error {
            EditError::Invalid(_)
            | EditError::Ambiguous { .. }
            | EditError::Overlaps { .. }
            | EditError::TooMuch => Code::InvalidArgument,
            EditError::Missing { .. } => Code::NotFound,
            EditError::Exists { .. }
            | EditError::SameRule { .. }
            | EditError::RuleTwice { .. }
            | EditError::AddressTaken { .. }
            | EditError::MacTaken { .. } => Code::AlreadyExists,
            EditError::Conflict(_)
            | EditError::InUse { .. }
            | EditError::Withheld(QuotaError::Closed | QuotaError::Going(_) | QuotaError::InUse { .. }) => {
                Code::FailedPrecondition
            }
            EditError::NoneLeft { .. }
            | EditError::AddressBudget { .. }
            | EditError::Withheld(QuotaError::TooMany { .. }) => Code::ResourceExhausted,
            EditError::Changed { .. } | EditError::Contended => Code::Aborted,
            EditError::Busy => Code::Unavailable,
            EditError::Store(error) => code(error),
        };
        let mut status = Self::new(code, chain(&error).to_string());
        // Neutron's API tells the same in words and codes of its own.
        status.set_source(Arc::new(error));
        status
    }
}
