//! Errors as Keystone tells them.

use axum::{
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
};
use serde_json::json;
use tonic::{Code, Status};

/// Why somebody is not let in, or something is not shown.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Refusal {
    code: StatusCode,
    message: String,
}

impl Refusal {
    pub(super) fn new(code: StatusCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    /// Nobody is known by what was sent.
    pub(super) fn unknown(message: &str) -> Self {
        Self::new(StatusCode::UNAUTHORIZED, message)
    }

    /// HTTP's code for it.
    pub fn code(&self) -> StatusCode {
        self.code
    }
}

impl From<Status> for Refusal {
    fn from(status: Status) -> Self {
        let code = match status.code() {
            Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::UNAUTHORIZED,
        };
        Self::new(code, status.message())
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let title = self.code.canonical_reason().unwrap_or_default();
        let error = json!({ "code": self.code.as_u16(), "title": title, "message": self.message });
        let body = json!({ "error": error }).to_string();
        (self.code, [(CONTENT_TYPE, "application/json")], body).into_response()
    }
}
