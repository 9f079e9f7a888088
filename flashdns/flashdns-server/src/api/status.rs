//! Converts errors to gRPC statuses.
//!
//! The code distinguishes invalid input, conflict, not found and unavailable. The message names the field,
//! the value found and the accepted values.

use metadata_store::StoreError;
use photon_records::code;
use photon_runtime::{
    advice::{ErrorDetail, FixKind, invalid_field},
    errors::chain,
};
use tonic::{Code, Status};

use crate::{editor::EditError, plan::Refused, secrets::SecretError, text::TextError};

/// The status for an invalid request field.
pub(super) fn invalid(field: &str, found: impl std::fmt::Display, expected: &str) -> Status {
    invalid_field(field, format!("found {found}, expected {expected}"))
}

/// The status for a name, type or record that does not parse.
pub(super) fn bad_text(field: &str, error: &TextError) -> Status {
    invalid_field(field, chain(error))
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
        let detail = match error {
            EditError::NoZone { .. } => ErrorDetail::for_missing("zone"),
            _ => ErrorDetail::default(),
        };
        detail.status(code, chain(&error).to_string())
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

/// Prefixes the path of an invalid field with `list[index].`.
pub(super) fn in_list(status: &Status, list: &str, index: usize) -> Status {
    let prefix = format!("{list}[{index}].");
    let path = prefix.clone() + &ErrorDetail::of(status).field;
    ErrorDetail::for_field(path.trim_end_matches('.')).status(status.code(), prefix + status.message())
}

/// The status for a name that needs a new zone.
pub(super) fn needs_zone(code: Code, cause: &str) -> Status {
    let detail = ErrorDetail::default().with_fix(FixKind::CreateZone.fix());
    detail.status(code, format!("{cause}; create one with: photon dns zone create"))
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
