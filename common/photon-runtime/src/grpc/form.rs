//! In which form a caller is told what went wrong: as gRPC, in JSON, or by plain HTTP.

use bytes::Bytes;
use http::{
    HeaderMap, HeaderValue, Request, Response, StatusCode,
    header::{ALLOW, CONTENT_TYPE, WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS},
};
use http_body::Frame;
use serde::Serialize;
use tonic::{Code, Status, body::Body};

const GRPC: &[u8] = b"application/grpc";
const JSON: HeaderValue = HeaderValue::from_static("application/json");
const LINES: HeaderValue = HeaderValue::from_static("application/x-ndjson");
const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");

/// gRPC's codes by their numbers, as the Connect protocol writes them.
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

/// What a caller speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    /// gRPC over HTTP/2.
    Grpc,
    /// RPCs in JSON, as grpc-gateway has them.
    Gateway,
    /// The control API in JSON, as the Connect protocol has it.
    Json,
    /// Anything else over HTTP.
    Http,
}

/// An error of grpc-gateway.
#[derive(Debug, Serialize)]
struct Refusal<'a> {
    error: &'a str,
    code: i32,
    message: &'a str,
}

/// An error of the control API.
#[derive(Debug, Serialize)]
struct Failure<'a> {
    code: &'a str,
    message: &'a str,
}

/// The last line of a stream in JSON that did not end well.
#[derive(Debug, Serialize)]
struct Broken<E> {
    error: E,
}

/// What such a line of grpc-gateway has.
#[derive(Debug, Serialize)]
struct Break<'a> {
    grpc_code: i32,
    http_code: u16,
    message: &'a str,
    http_status: &'a str,
}

impl Form {
    /// What the caller speaks who asks for a path that nobody serves.
    pub(super) fn of<B>(request: &Request<B>) -> Self {
        let kind = request.headers().get(CONTENT_TYPE);
        match kind.is_some_and(|kind| kind.as_bytes().starts_with(GRPC)) {
            true => Self::Grpc,
            false => Self::Http,
        }
    }

    /// That nobody serves a path.
    pub(super) fn nothing_at(self, path: &str) -> Status {
        match self {
            Self::Grpc => Status::unimplemented(format!("no RPC {path} here")),
            Self::Gateway | Self::Http => Status::not_found("404 page not found"),
            Self::Json => Status::not_found(format!("nothing is at {path}; /openapi.json has all calls")),
        }
    }

    /// An answer that is nothing but an error.
    pub(super) fn refuse(self, status: Status) -> Response<Body> {
        let (kind, body) = match self {
            Self::Grpc => return status.into_http(),
            Self::Gateway | Self::Json => (JSON, self.in_json(&status)),
            Self::Http => (TEXT, format!("{}\n", status.message()).into_bytes()),
        };
        let mut response = answer(http_code(status.code()), kind, body);
        response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        if self == Self::Json && status.code() == Code::Unauthenticated {
            response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        // The metrics read it, as they read what tonic leaves there.
        response.extensions_mut().insert(status);
        response
    }

    /// An answer to a method that a path does not have: it has `another` one.
    pub(super) fn wrong_method(self, another: &'static str) -> Response<Body> {
        let mut response = match self {
            Self::Json => self.refuse(Status::unimplemented(format!("this path takes {another}"))),
            _ => answer(StatusCode::METHOD_NOT_ALLOWED, TEXT, b"Method Not Allowed\n".to_vec()),
        };
        *response.status_mut() = StatusCode::METHOD_NOT_ALLOWED;
        response.headers_mut().insert(ALLOW, HeaderValue::from_static(another));
        response
    }

    /// An answer to a request that is no plain JSON.
    pub(super) fn wrong_format(self) -> Response<Body> {
        let words = "the request must be application/json, and not compressed; with curl, use --json";
        let mut response = self.refuse(Status::invalid_argument(words));
        *response.status_mut() = StatusCode::UNSUPPORTED_MEDIA_TYPE;
        response
    }

    /// An answer of many lines of JSON.
    pub(super) fn lines(self, lines: Body) -> Response<Body> {
        let mut response = Response::new(lines);
        response.headers_mut().insert(CONTENT_TYPE, if self == Self::Json { LINES } else { JSON });
        response
    }

    /// What ends an answer that has begun.
    pub(super) fn last_frame(self, status: Status) -> Result<Frame<Bytes>, Status> {
        match self {
            Self::Grpc => {
                let mut trailers = HeaderMap::new();
                status.add_header(&mut trailers).map(|()| Frame::trailers(trailers))
            }
            Self::Gateway | Self::Json => Ok(Frame::data(self.last_line(&status))),
            // Nothing in it could say that it is not whole, so it is cut.
            Self::Http => Err(status),
        }
    }

    /// The line that ends a stream in JSON.
    pub(super) fn last_line(self, status: &Status) -> Bytes {
        // Texts and numbers can always be written.
        let line = match self {
            Self::Json => serde_json::to_vec(&Broken { error: Failure::of(status) }),
            _ => serde_json::to_vec(&Broken { error: Break::of(status) }),
        };
        let mut line = line.unwrap_or_default();
        line.push(b'\n');
        line.into()
    }

    fn in_json(self, status: &Status) -> Vec<u8> {
        let (code, words) = (status.code() as i32, status.message());
        let written = match self {
            Self::Json => serde_json::to_vec(&Failure::of(status)),
            _ => serde_json::to_vec(&Refusal { error: words, code, message: words }),
        };
        written.unwrap_or_default()
    }
}

impl<'a> Failure<'a> {
    fn of(status: &'a Status) -> Self {
        let code = usize::try_from(status.code() as i32).ok().and_then(|code| CODES.get(code).copied());
        Self { code: code.unwrap_or("unknown"), message: status.message() }
    }
}

impl<'a> Break<'a> {
    fn of(status: &'a Status) -> Self {
        let http = http_code(status.code());
        Self {
            grpc_code: status.code() as i32,
            http_code: http.as_u16(),
            message: status.message(),
            http_status: http.canonical_reason().unwrap_or_default(),
        }
    }
}

/// An answer of a few bytes.
pub(super) fn answer(code: StatusCode, kind: HeaderValue, body: Vec<u8>) -> Response<Body> {
    let mut response = Response::new(Body::new(axum::body::Body::from(body)));
    *response.status_mut() = code;
    response.headers_mut().insert(CONTENT_TYPE, kind);
    response
}

/// An answer in JSON.
pub(super) fn json(body: Vec<u8>) -> Response<Body> {
    answer(StatusCode::OK, JSON, body)
}

/// HTTP's code for one of gRPC's (`google/rpc/code.proto`, "HTTP Mapping", as grpc-gateway has it).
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
    fn errors_in_json_are_those_of_grpc_gateway() {
        let status = Status::not_found("etcdserver: requested lease not found");
        let words = "etcdserver: requested lease not found";
        let wanted = format!(r#"{{"error":"{words}","code":5,"message":"{words}"}}"#);
        assert_eq!(String::from_utf8(Form::Gateway.in_json(&status)).unwrap(), wanted);
        let late = Status::deadline_exceeded("context deadline exceeded");
        let wanted = r#"{"error":{"grpc_code":4,"http_code":504,"message":"context deadline exceeded","http_status":"Gateway Timeout"}}"#;
        assert_eq!(Form::Gateway.last_line(&late), format!("{wanted}\n"));
        assert_eq!(Form::Gateway.refuse(status).status(), StatusCode::NOT_FOUND);
    }

    #[test]
    fn errors_of_the_control_api_are_those_of_connect() {
        let stranger = Status::unauthenticated("who is it?");
        let wanted = r#"{"code":"unauthenticated","message":"who is it?"}"#;
        assert_eq!(String::from_utf8(Form::Json.in_json(&stranger)).unwrap(), wanted);
        assert_eq!(Form::Json.last_line(&stranger), format!("{{\"error\":{wanted}}}\n"));
        let refused = Form::Json.refuse(stranger);
        assert_eq!(refused.status(), StatusCode::UNAUTHORIZED);
        assert_eq!(refused.headers()["www-authenticate"], "Bearer");
    }

    #[test]
    fn path_that_nobody_serves_is_unimplemented_to_grpc_and_404_to_everybody_else() {
        let asked = |kind: &str| {
            let request = Request::builder().header(CONTENT_TYPE, kind).body(()).unwrap();
            let form = Form::of(&request);
            form.refuse(form.nothing_at("/x"))
        };
        assert_eq!(asked("application/json").status(), StatusCode::NOT_FOUND);
        let grpc = asked("application/grpc+proto");
        assert_eq!((grpc.status(), grpc.headers()["grpc-status"].as_bytes()), (StatusCode::OK, &b"12"[..]));
    }
}
