//! Encodes errors and responses in the caller's protocol: gRPC, JSON or plain HTTP.

use bytes::Bytes;
use http::{
    HeaderMap, HeaderValue, Request, Response, StatusCode,
    header::{ALLOW, CONTENT_TYPE, WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS},
};
use http_body::Frame;
use serde::Serialize;
use tonic::{Code, Status, body::Body};

use super::error_details::json_details;

const GRPC: &[u8] = b"application/grpc";
const JSON: HeaderValue = HeaderValue::from_static("application/json");
const NDJSON: HeaderValue = HeaderValue::from_static("application/x-ndjson");
const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");

/// The Connect protocol's names for gRPC status codes, indexed by number.
pub(super) static CODES: [&str; 17] = [
    "ok",
    "canceled",
    "unknown",
    "invalid_argument",
    "deadline_exceeded",
    "not_found",
    "already_exists",
    "permission_denied",
    "resource_exhausted",
    "failed_precondition",
    "aborted",
    "out_of_range",
    "unimplemented",
    "internal",
    "unavailable",
    "data_loss",
    "unauthenticated",
];

/// Returns the Connect protocol's name for a status code.
pub(crate) fn code_name(code: Code) -> &'static str {
    usize::try_from(code as i32).ok().and_then(|code| CODES.get(code).copied()).unwrap_or("unknown")
}

/// The protocol of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    /// gRPC over HTTP/2.
    Grpc,
    /// JSON RPCs in the style of grpc-gateway.
    Gateway,
    /// The control API's JSON RPCs, in the style of the Connect protocol.
    Json,
    /// Anything else over HTTP.
    Http,
}

/// An error body in grpc-gateway's format.
#[derive(Debug, Serialize)]
struct GatewayError<'a> {
    error: &'a str,
    code: i32,
    message: &'a str,
}

/// An error body of the control API.
#[derive(Debug, Serialize)]
struct ConnectError<'a> {
    code: &'a str,
    message: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    details: Option<&'a [serde_json::Value]>,
}

/// The last line of a JSON stream that failed.
#[derive(Debug, Serialize)]
struct ErrorLine<E> {
    error: E,
}

/// A mid-stream error in grpc-gateway's format.
#[derive(Debug, Serialize)]
struct GatewayStreamError<'a> {
    grpc_code: i32,
    http_code: u16,
    message: &'a str,
    http_status: &'a str,
}

impl Protocol {
    /// Infers the protocol of a request that matches no route.
    pub(super) fn from_content_type<B>(request: &Request<B>) -> Self {
        let content_type = request.headers().get(CONTENT_TYPE);
        match content_type.is_some_and(|content_type| content_type.as_bytes().starts_with(GRPC)) {
            true => Self::Grpc,
            false => Self::Http,
        }
    }

    /// Returns the error for a path that matches no route.
    pub(super) fn unknown_path(self, path: &str) -> Status {
        match self {
            Self::Grpc => Status::unimplemented(format!("unknown RPC {path}")),
            Self::Gateway | Self::Http => Status::not_found("404 page not found"),
            Self::Json => Status::not_found(format!("unknown path {path}; /openapi.json lists all calls")),
        }
    }

    pub(super) fn error_response(self, status: Status) -> Response<Body> {
        let (content_type, body) = match self {
            Self::Grpc => return status.into_http(),
            Self::Gateway | Self::Json => (JSON, self.error_json(&status)),
            Self::Http => (TEXT, format!("{}\n", status.message()).into_bytes()),
        };
        let mut response = build_response(http_code(status.code()), content_type, body);
        response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        if self == Self::Json && status.code() == Code::Unauthenticated {
            response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        // The metrics read the status from the extensions, where tonic also stores it.
        response.extensions_mut().insert(status);
        response
    }

    /// Returns a 405 response that names the `allowed` method.
    pub(super) fn method_not_allowed(self, allowed: &'static str) -> Response<Body> {
        let mut response = match self {
            Self::Json => self.error_response(Status::unimplemented(format!("this path takes {allowed}"))),
            _ => build_response(StatusCode::METHOD_NOT_ALLOWED, TEXT, b"Method Not Allowed\n".to_vec()),
        };
        *response.status_mut() = StatusCode::METHOD_NOT_ALLOWED;
        response.headers_mut().insert(ALLOW, HeaderValue::from_static(allowed));
        response
    }

    /// Returns a 415 response for a request that is not uncompressed JSON.
    pub(super) fn unsupported_media_type(self) -> Response<Body> {
        let message = "the request must be application/json, and not compressed; with curl, use --json";
        let mut response = self.error_response(Status::invalid_argument(message));
        *response.status_mut() = StatusCode::UNSUPPORTED_MEDIA_TYPE;
        response
    }

    /// Returns a response that streams newline-delimited JSON.
    pub(super) fn stream_response(self, lines: Body) -> Response<Body> {
        let mut response = Response::new(lines);
        response.headers_mut().insert(CONTENT_TYPE, if self == Self::Json { NDJSON } else { JSON });
        response
    }

    /// Returns the frame that ends a partly sent response with an error.
    pub(super) fn last_frame(self, status: Status) -> Result<Frame<Bytes>, Status> {
        match self {
            Self::Grpc => {
                let mut trailers = HeaderMap::new();
                status.add_header(&mut trailers).map(|()| Frame::trailers(trailers))
            }
            Self::Gateway | Self::Json => Ok(Frame::data(self.last_line(&status))),
            // Plain HTTP cannot report an error inside the body, so abort the response.
            Self::Http => Err(status),
        }
    }

    /// Returns the line that ends a JSON stream with an error.
    pub(super) fn last_line(self, status: &Status) -> Bytes {
        // Serializing strings and numbers cannot fail.
        let line = match self {
            Self::Json => serde_json::to_vec(&ErrorLine { error: ConnectError::from_status(status) }),
            _ => serde_json::to_vec(&ErrorLine { error: GatewayStreamError::from_status(status) }),
        };
        let mut line = line.unwrap_or_default();
        line.push(b'\n');
        line.into()
    }

    fn error_json(self, status: &Status) -> Vec<u8> {
        let code = status.code() as i32;
        let message = status.message();
        let encoded = match self {
            Self::Json => serde_json::to_vec(&ConnectError::from_status(status)),
            _ => serde_json::to_vec(&GatewayError { error: message, code, message }),
        };
        encoded.unwrap_or_default()
    }
}

impl<'a> ConnectError<'a> {
    fn from_status(status: &'a Status) -> Self {
        Self { code: code_name(status.code()), message: status.message(), details: json_details(status) }
    }
}

impl<'a> GatewayStreamError<'a> {
    fn from_status(status: &'a Status) -> Self {
        let http = http_code(status.code());
        Self {
            grpc_code: status.code() as i32,
            http_code: http.as_u16(),
            message: status.message(),
            http_status: http.canonical_reason().unwrap_or_default(),
        }
    }
}

/// Builds a response with an in-memory body.
pub(super) fn build_response(code: StatusCode, content_type: HeaderValue, body: Vec<u8>) -> Response<Body> {
    let mut response = Response::new(Body::new(axum::body::Body::from(body)));
    *response.status_mut() = code;
    response.headers_mut().insert(CONTENT_TYPE, content_type);
    response
}

/// Builds a 200 response with a JSON body.
pub(super) fn json(body: Vec<u8>) -> Response<Body> {
    build_response(StatusCode::OK, JSON, body)
}

/// Maps a gRPC code to an HTTP status as grpc-gateway does (`google/rpc/code.proto`, "HTTP Mapping").
fn http_code(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::Cancelled => StatusCode::REQUEST_TIMEOUT,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gateway_errors_match_grpc_gateway() {
        let status = Status::not_found("etcdserver: requested lease not found");
        let message = "etcdserver: requested lease not found";
        let expected = format!(r#"{{"error":"{message}","code":5,"message":"{message}"}}"#);
        assert_eq!(String::from_utf8(Protocol::Gateway.error_json(&status)).unwrap(), expected);
        let timed_out = Status::deadline_exceeded("context deadline exceeded");
        let expected = r#"{"error":{"grpc_code":4,"http_code":504,"message":"context deadline exceeded","http_status":"Gateway Timeout"}}"#;
        assert_eq!(Protocol::Gateway.last_line(&timed_out), format!("{expected}\n"));
        assert_eq!(Protocol::Gateway.error_response(status).status(), StatusCode::NOT_FOUND);
    }

    #[test]
    fn control_api_errors_match_connect() {
        let status = Status::unauthenticated("who is it?");
        let expected = r#"{"code":"unauthenticated","message":"who is it?"}"#;
        assert_eq!(String::from_utf8(Protocol::Json.error_json(&status)).unwrap(), expected);
        assert_eq!(Protocol::Json.last_line(&status), format!("{{\"error\":{expected}}}\n"));
        let response = Protocol::Json.error_response(status);
        assert_eq!(response.status(), StatusCode::UNAUTHORIZED);
        assert_eq!(response.headers()["www-authenticate"], "Bearer");
    }

    #[test]
    fn unknown_path_is_unimplemented_for_grpc_and_404_otherwise() {
        let response_for = |content_type: &str| {
            let request = Request::builder().header(CONTENT_TYPE, content_type).body(()).unwrap();
            let form = Protocol::from_content_type(&request);
            form.error_response(form.unknown_path("/x"))
        };
        assert_eq!(response_for("application/json").status(), StatusCode::NOT_FOUND);
        let grpc = response_for("application/grpc+proto");
        assert_eq!((grpc.status(), grpc.headers()["grpc-status"].as_bytes()), (StatusCode::OK, &b"12"[..]));
    }
}
