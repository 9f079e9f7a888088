//! Converts response heads between HTTP versions, and proxy errors to gRPC statuses.

use fiberlb_http::{Framing, ResponseHead};
use http::{
    HeaderMap, HeaderName, HeaderValue, Response, StatusCode,
    header::{CONTENT_LENGTH, CONTENT_TYPE},
    response::Parts,
};

use super::requests::{is_end_to_end, is_grpc};

/// Converts an HTTP/1.1 response head for an HTTP/2 client. Fails if the `http` crate rejects a value that
/// the HTTP/1.1 parser accepted.
pub(super) fn to_http2(response: &ResponseHead<'_>, is_websocket: bool) -> Result<Response<()>, http::Error> {
    let status = match response.status {
        // In HTTP/2 any 2xx status opens the tunnel, so only a successful upgrade may produce one.
        101 => 200,
        200..300 if is_websocket => 502,
        status => status,
    };
    let mut converted = Response::new(());
    *converted.status_mut() = StatusCode::from_u16(status)?;
    let is_forwarded = |name: &str| is_end_to_end(name) && !name.eq_ignore_ascii_case("sec-websocket-accept");
    for (name, value) in response.headers().filter(|(name, _)| is_forwarded(name)) {
        converted
            .headers_mut()
            .append(HeaderName::from_bytes(name.as_bytes())?, HeaderValue::from_bytes(value)?);
    }
    Ok(converted)
}

/// The properties of a request that determine the framing of its response.
#[derive(Debug, Clone, Copy)]
pub(super) struct RequestInfo {
    pub(super) is_head: bool,
    /// The client supports chunked encoding.
    pub(super) accepts_chunked: bool,
}

/// Serializes a member's response head as HTTP/1.1, and returns it with the body's framing. `has_body` means
/// that END_STREAM has not been received.
pub(super) fn to_http1(response: &Parts, request: RequestInfo, has_body: bool) -> (Vec<u8>, Framing) {
    let is_bodyless = request.is_head
        || response.status.is_informational()
        || matches!(response.status.as_u16(), 204 | 304);
    let length = response.headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
    let (framing, framing_header) = match length {
        _ if is_bodyless => (Framing::Length(0), ""),
        // gRPC uses trailers, which need chunked encoding.
        Some(length) if !is_grpc(&response.headers) => (Framing::Length(length), ""),
        _ if !has_body => (Framing::Length(0), "content-length: 0\r\n"),
        _ if request.accepts_chunked => (Framing::Chunked, "transfer-encoding: chunked\r\n"),
        _ => (Framing::UntilClose, ""),
    };
    let reason = response.status.canonical_reason().unwrap_or_default();
    let mut text = format!("HTTP/1.1 {} {reason}\r\n", response.status.as_u16()).into_bytes();
    let is_reframed = !framing_header.is_empty() || framing == Framing::UntilClose;
    for (name, value) in response.headers.iter().filter(|(name, _)| !is_reframed || **name != CONTENT_LENGTH)
    {
        for part in [name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"] {
            text.extend_from_slice(part);
        }
    }
    text.extend_from_slice(framing_header.as_bytes());
    text.extend_from_slice(b"\r\n");
    (text, framing)
}

/// Builds the trailers-only gRPC response for a proxy error with the given HTTP status.
pub(super) fn grpc_error(http_status: u16, text: &str) -> Response<()> {
    let mut response = Response::new(());
    *response.headers_mut() =
        grpc_status_headers(grpc_code(http_status), HeaderValue::from_str(text.trim_ascii()).ok());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    response
}

/// The trailers that end a truncated gRPC response.
pub(super) fn grpc_truncated_trailers() -> HeaderMap {
    grpc_status_headers(UNAVAILABLE, Some(HeaderValue::from_static("The server's response is incomplete.")))
}

fn grpc_status_headers(code: u16, message: Option<HeaderValue>) -> HeaderMap {
    let message = message.map(|message| (HeaderName::from_static("grpc-message"), message));
    [(HeaderName::from_static("grpc-status"), HeaderValue::from(code))].into_iter().chain(message).collect()
}

const UNAVAILABLE: u16 = 14;

/// Maps an HTTP status to a gRPC code as clients do, following gRPC's `http-grpc-status-mapping.md`.
fn grpc_code(status: u16) -> u16 {
    match status {
        400 | 431 => 13,
        401 => 16,
        403 => 7,
        404 => 12,
        429 | 502..=504 => UNAVAILABLE,
        _ => 2,
    }
}

#[cfg(test)]
mod tests {
    use std::str::from_utf8;

    use super::*;

    const REQUEST: RequestInfo = RequestInfo { is_head: false, accepts_chunked: true };

    fn convert(headers: &[(&str, &str)], request: RequestInfo, has_body: bool) -> (String, Framing) {
        let mut response = Response::builder();
        for (name, value) in headers {
            response = response.header(*name, *value);
        }
        let (text, framing) = to_http1(&response.body(()).unwrap().into_parts().0, request, has_body);
        (from_utf8(&text).unwrap().strip_prefix("HTTP/1.1 200 OK\r\n").unwrap().to_owned(), framing)
    }

    #[test]
    fn to_http1_selects_framing() {
        let length = [("content-length", "5")];
        assert_eq!(
            convert(&length, REQUEST, true),
            ("content-length: 5\r\n\r\n".to_owned(), Framing::Length(5))
        );
        let head = RequestInfo { is_head: true, ..REQUEST };
        assert_eq!(
            convert(&length, head, false),
            ("content-length: 5\r\n\r\n".to_owned(), Framing::Length(0))
        );
        assert_eq!(
            convert(&[], REQUEST, false),
            ("content-length: 0\r\n\r\n".to_owned(), Framing::Length(0))
        );
        let chunked = "transfer-encoding: chunked\r\n\r\n".to_owned();
        assert_eq!(convert(&[], REQUEST, true), (chunked, Framing::Chunked));
        let http10 = RequestInfo { accepts_chunked: false, ..REQUEST };
        assert_eq!(convert(&[], http10, true), ("\r\n".to_owned(), Framing::UntilClose));
    }

    #[test]
    fn proxy_error_becomes_grpc_status() {
        let failure = grpc_error(503, "No server is ready to answer.\n");
        assert_eq!(
            (failure.status(), &failure.headers()["grpc-status"]),
            (StatusCode::OK, &HeaderValue::from(14))
        );
        assert_eq!(failure.headers()["grpc-message"], "No server is ready to answer.");
    }

    #[test]
    fn only_an_upgrade_opens_a_tunnel() {
        let request = fiberlb_http::RequestSummary::for_method("GET").upgrading();
        let status = |text: &[u8]| {
            let response = ResponseHead::read(text, 0, request).unwrap().unwrap();
            to_http2(&response, true).unwrap().status().as_u16()
        };
        let switch = b"HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n";
        assert_eq!(status(switch), 200);
        assert_eq!(status(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"), 502);
        assert_eq!(status(b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n"), 404);
    }
}
