//! Errors in Octavia's response format.

use axum::{
    http::StatusCode,
    response::{IntoResponse, Response},
};
use metadata_store::StoreError;
use photon_projects::{
    keystone::KeystoneError,
    openstack::{Answer, shortened},
};
use serde_json::json;
use tonic::{Code, Status};

use crate::editor::EditError;

/// The reason a request failed.
#[derive(Debug)]
pub(super) enum Fault {
    /// An error in Octavia's format.
    Octavia(StatusCode, String),
    /// An authentication error, which clients expect in Keystone's format.
    Keystone(KeystoneError),
}

impl Fault {
    /// Returns a 400 error for an invalid request.
    pub(super) fn invalid(message: impl Into<String>) -> Self {
        Self::Octavia(StatusCode::BAD_REQUEST, message.into())
    }

    /// Returns a 400 error for an invalid field value, in Octavia's wording.
    pub(super) fn invalid_value(field: &str, found: &str, accepted: &str) -> Self {
        Self::invalid(format!("Invalid input for field/attribute {field}. Value: '{found}'. {accepted}"))
    }

    pub(super) fn not_found(kind: &str, id: &str) -> Self {
        Self::Octavia(StatusCode::NOT_FOUND, format!("{kind} {id} not found."))
    }

    /// Replaces the HTTP status of an Octavia error.
    pub(super) fn with_status(self, code: StatusCode) -> Self {
        match self {
            Self::Octavia(_, message) => Self::Octavia(code, message),
            other @ Self::Keystone(_) => other,
        }
    }

    pub(super) fn has_status(&self, code: StatusCode) -> bool {
        matches!(self, Self::Octavia(actual, _) if *actual == code)
    }
}

impl From<Status> for Fault {
    fn from(status: Status) -> Self {
        let code = match status.code() {
            Code::InvalidArgument | Code::OutOfRange => StatusCode::BAD_REQUEST,
            // Octavia returns 403 when a quota is exceeded.
            Code::PermissionDenied | Code::ResourceExhausted => StatusCode::FORBIDDEN,
            Code::NotFound => StatusCode::NOT_FOUND,
            Code::AlreadyExists | Code::FailedPrecondition | Code::Aborted => StatusCode::CONFLICT,
            Code::Unavailable | Code::DeadlineExceeded => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self::Octavia(code, status.message().to_owned())
    }
}

impl From<EditError> for Fault {
    fn from(error: EditError) -> Self {
        Status::from(error).into()
    }
}

impl From<StoreError> for Fault {
    fn from(error: StoreError) -> Self {
        EditError::from(error).into()
    }
}

impl From<KeystoneError> for Fault {
    fn from(error: KeystoneError) -> Self {
        Self::Keystone(error)
    }
}

impl IntoResponse for Fault {
    fn into_response(self) -> Response {
        let (code, message) = match self {
            Self::Octavia(code, message) => (code, message),
            Self::Keystone(error) => return error.into_response(),
        };
        let message = shortened(&message);
        let fault_code = if code.is_server_error() { "Server" } else { "Client" };
        // Barbican clients read `title`.
        let body =
            json!({ "faultcode": fault_code, "faultstring": message, "debuginfo": null, "title": message });
        Answer(code, body).into_response()
    }
}
