//! Errors in Keystone's format.

use axum::{
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
};
use serde_json::json;
use tonic::{Code, Status};

/// A Keystone error response: an HTTP status and a message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct KeystoneError {
    code: StatusCode,
    message: String,
}

impl KeystoneError {
    pub(super) fn new(code: StatusCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    /// Creates a 401 error for missing or invalid credentials.
    pub(super) fn unauthorized(message: &str) -> Self {
        Self::new(StatusCode::UNAUTHORIZED, message)
    }

    /// Returns the HTTP status code.
    pub fn code(&self) -> StatusCode {
        self.code
    }
}

impl From<Status> for KeystoneError {
    fn from(status: Status) -> Self {
        let code = match status.code() {
            Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::UNAUTHORIZED,
        };
        Self::new(code, status.message())
    }
}

impl IntoResponse for KeystoneError {
    fn into_response(self) -> Response {
        let title = self.code.canonical_reason().unwrap_or_default();
        let error = json!({ "code": self.code.as_u16(), "title": title, "message": self.message });
        let body = json!({ "error": error }).to_string();
        (self.code, [(CONTENT_TYPE, "application/json")], body).into_response()
    }
}
