//! Converts errors to gRPC statuses.
//!
//! The code distinguishes invalid input, conflict, not found and unavailable. The message names the field,
//! the value found and the accepted values.

use metadata_store::StoreError;
use photon_records::code;
use photon_runtime::errors::chain;
use tonic::{Code, Status};

use crate::{editor::EditError, plan::Refused, secrets::SecretError, text::TextError};

/// The status for an invalid request field.
pub(super) fn invalid(field: &str, found: impl std::fmt::Display, expected: &str) -> Status {
    Status::invalid_argument(format!("{field}: found {found}, expected {expected}"))
}

/// The status for a name, type or record that does not parse.
pub(super) fn bad_text(field: &str, error: &TextError) -> Status {
    Status::invalid_argument(format!("{field}: {}", chain(error)))
}

impl From<EditError> for Status {
    fn from(error: EditError) -> Status {
        let code = match &error {
            EditError::NoZone { .. } => Code::NotFound,
            EditError::ZoneExists { .. } => Code::AlreadyExists,
            EditError::Refused(reason) => refused_code(reason),
            EditError::IdReused { .. } => Code::InvalidArgument,
            EditError::Contended { .. } | EditError::ImportExpired { .. } => Code::Aborted,
            EditError::Store(StoreError::Denied { .. }) => Code::PermissionDenied,
            EditError::Store(error) => code(error),
        };
        Status::new(code, chain(&error).to_string())
    }
}

fn refused_code(error: &Refused) -> Code {
    match error {
        Refused::ZoneVersion { .. } | Refused::SetVersion { .. } => Code::Aborted,
        Refused::Exists { .. } | Refused::Absent { .. } => Code::FailedPrecondition,
        Refused::NotAlone { .. }
        | Refused::NotSingle { .. }
        | Refused::NoNameServers { .. }
        | Refused::OwnerFull { .. }
        | Refused::TooLarge { .. } => Code::InvalidArgument,
        Refused::Unencodable(_) => Code::Internal,
    }
}

/// A failure of the store while reading.
pub(super) fn store(error: &StoreError) -> Status {
    Status::new(code(error), chain(error).to_string())
}

impl From<SecretError> for Status {
    fn from(error: SecretError) -> Status {
        Status::failed_precondition(chain(&error).to_string())
    }
}

/// Truncates and quotes caller input for an error message.
pub(super) fn quoted(text: &str) -> String {
    format!("{:?}", text.chars().take(64).collect::<String>())
}
