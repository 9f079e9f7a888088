//! Errors in the JSON APIs' format, and request parsing helpers that return them.

use std::time::Duration;

use axum::{
    body::{Body, to_bytes},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use http::{StatusCode, Uri, header::CONTENT_TYPE};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::timeout;
use tonic::{Code, Status};

/// The longest wait for a buffered body, or for the next chunk of an upload.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) type Result<T = Response> = std::result::Result<T, ApiError>;

#[derive(Debug)]
pub(crate) enum ApiError {
    Status(Status),
    /// A service's own JSON error, passed on unchanged.
    Upstream(StatusCode, Value),
}

impl From<Status> for ApiError {
    fn from(status: Status) -> Self {
        Self::Status(status)
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let status = match self {
            Self::Upstream(http, body) => return (http, json_response(&body)).into_response(),
            Self::Status(status) => status,
        };
        let (http, code) = match status.code() {
            Code::InvalidArgument => (StatusCode::BAD_REQUEST, "invalid_argument"),
            Code::FailedPrecondition => (StatusCode::BAD_REQUEST, "failed_precondition"),
            Code::Unauthenticated => (StatusCode::UNAUTHORIZED, "unauthenticated"),
            Code::PermissionDenied => (StatusCode::FORBIDDEN, "permission_denied"),
            Code::NotFound => (StatusCode::NOT_FOUND, "not_found"),
            Code::AlreadyExists => (StatusCode::CONFLICT, "already_exists"),
            Code::ResourceExhausted => (StatusCode::TOO_MANY_REQUESTS, "resource_exhausted"),
            Code::Unavailable => (StatusCode::SERVICE_UNAVAILABLE, "unavailable"),
            _ => (StatusCode::INTERNAL_SERVER_ERROR, "unknown"),
        };
        (http, json_response(&json!({ "code": code, "message": status.message() }))).into_response()
    }
}

pub(crate) fn invalid(error: impl ToString) -> ApiError {
    Status::invalid_argument(error.to_string()).into()
}

pub(crate) fn json_response(value: &Value) -> Response {
    ([(CONTENT_TYPE, "application/json")], value.to_string()).into_response()
}

pub(crate) fn parse_query<T: DeserializeOwned>(uri: &Uri) -> Result<T> {
    serde_urlencoded::from_str(uri.query().unwrap_or_default()).map_err(invalid)
}

pub(crate) async fn read_body(body: Body, bytes_max: usize) -> Result<Bytes> {
    let result = timeout(READ_TIMEOUT, to_bytes(body, bytes_max)).await.map_err(invalid)?;
    result.map_err(|error| invalid(format!("cannot read a body of at most {bytes_max} bytes: {error}")))
}
