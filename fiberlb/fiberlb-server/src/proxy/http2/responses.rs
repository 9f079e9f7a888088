//! Converts response heads between HTTP versions, and proxy errors to gRPC statuses.

use fiberlb_http::{Framing, ResponseHead};
use http::{
    HeaderMap, HeaderName, HeaderValue, Response, StatusCode,
    header::{CONTENT_LENGTH, CONTENT_TYPE},
    response::Parts,
};

use super::requests::{is_for_both, is_grpc};

/// An answer of HTTP/1.1 for a client that speaks HTTP/2.
///
/// # Errors
/// If the `http` crate takes something for malformed that has passed all checks.
pub(super) fn to_http2(answer: &ResponseHead<'_>, is_websocket: bool) -> Result<Response<()>, http::Error> {
    let status = match answer.status {
        // In HTTP/2 it is success that opens a tunnel, and nothing else may look like it.
        101 => 200,
        200..300 if is_websocket => 502,
        status => status,
    };
    let mut built = Response::new(());
    *built.status_mut() = StatusCode::from_u16(status)?;
    let is_passed = |name: &str| is_for_both(name) && !name.eq_ignore_ascii_case("sec-websocket-accept");
    for (name, value) in answer.headers().filter(|(name, _)| is_passed(name)) {
        built.headers_mut().append(HeaderName::from_bytes(name.as_bytes())?, HeaderValue::from_bytes(value)?);
    }
    Ok(built)
}

/// What the answer to a member's request depends on.
#[derive(Debug, Clone, Copy)]
pub(super) struct RequestInfo {
    pub(super) is_head: bool,
    /// The client knows of chunks.
    pub(super) takes_chunks: bool,
}

/// A member's answer as HTTP/1.1 has it, and where its data ends. `has_data` says that END_STREAM is still to come.
pub(super) fn to_http1(answer: &Parts, asked: RequestInfo, has_data: bool) -> (Vec<u8>, Framing) {
    let is_bare =
        asked.is_head || answer.status.is_informational() || matches!(answer.status.as_u16(), 204 | 304);
    let length = answer.headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
    let (framing, line) = match length {
        _ if is_bare => (Framing::Length(0), ""),
        // Trailers need chunks.
        Some(length) if !is_grpc(&answer.headers) => (Framing::Length(length), ""),
        _ if !has_data => (Framing::Length(0), "content-length: 0\r\n"),
        _ if asked.takes_chunks => (Framing::Chunked, "transfer-encoding: chunked\r\n"),
        _ => (Framing::UntilClose, ""),
    };
    let reason = answer.status.canonical_reason().unwrap_or_default();
    let mut text = format!("HTTP/1.1 {} {reason}\r\n", answer.status.as_u16()).into_bytes();
    let is_framed = !line.is_empty() || framing == Framing::UntilClose;
    for (name, value) in answer.headers.iter().filter(|(name, _)| !is_framed || **name != CONTENT_LENGTH) {
        for part in [name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"] {
            text.extend_from_slice(part);
        }
    }
    text.extend_from_slice(line.as_bytes());
    text.extend_from_slice(b"\r\n");
    (text, framing)
}

/// What a client of gRPC gets in place of a member's answer, and of this status of HTTP. It has no data, so the status is in its head.
pub(super) fn failure(http_status: u16, text: &str) -> Response<()> {
    let mut built = Response::new(());
    *built.headers_mut() = status(code(http_status), HeaderValue::from_str(text.trim_ascii()).ok());
    built.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    built
}

/// What ends an answer of gRPC of which the rest is lost.
pub(super) fn lost() -> HeaderMap {
    status(UNAVAILABLE, Some(HeaderValue::from_static("The server's response is incomplete.")))
}

fn status(code: u16, message: Option<HeaderValue>) -> HeaderMap {
    let message = message.map(|message| (HeaderName::from_static("grpc-message"), message));
    [(HeaderName::from_static("grpc-status"), HeaderValue::from(code))].into_iter().chain(message).collect()
}

const UNAVAILABLE: u16 = 14;

/// The code that clients of gRPC make of a status themselves, as gRPC's `http-grpc-status-mapping.md` says.
fn code(status: u16) -> u16 {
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

    const ASKED: RequestInfo = RequestInfo { is_head: false, takes_chunks: true };

    fn written(headers: &[(&str, &str)], asked: RequestInfo, has_data: bool) -> (String, Framing) {
        let mut answer = Response::builder();
        for (name, value) in headers {
            answer = answer.header(*name, *value);
        }
        let (text, framing) = to_http1(&answer.body(()).unwrap().into_parts().0, asked, has_data);
        (from_utf8(&text).unwrap().strip_prefix("HTTP/1.1 200 OK\r\n").unwrap().to_owned(), framing)
    }

    #[test]
    fn answer_ends_where_it_did() {
        let length = [("content-length", "5")];
        assert_eq!(
            written(&length, ASKED, true),
            ("content-length: 5\r\n\r\n".to_owned(), Framing::Length(5))
        );
        let head = RequestInfo { is_head: true, ..ASKED };
        assert_eq!(
            written(&length, head, false),
            ("content-length: 5\r\n\r\n".to_owned(), Framing::Length(0))
        );
        assert_eq!(written(&[], ASKED, false), ("content-length: 0\r\n\r\n".to_owned(), Framing::Length(0)));
        let chunked = "transfer-encoding: chunked\r\n\r\n".to_owned();
        assert_eq!(written(&[], ASKED, true), (chunked, Framing::Chunked));
        let old = RequestInfo { takes_chunks: false, ..ASKED };
        assert_eq!(written(&[], old, true), ("\r\n".to_owned(), Framing::UntilClose));
    }

    #[test]
    fn failure_is_a_status_of_grpc() {
        let failure = failure(503, "No server is ready to answer.\n");
        assert_eq!(
            (failure.status(), &failure.headers()["grpc-status"]),
            (StatusCode::OK, &HeaderValue::from(14))
        );
        assert_eq!(failure.headers()["grpc-message"], "No server is ready to answer.");
    }

    #[test]
    fn only_an_upgrade_opens_a_tunnel() {
        let asked = fiberlb_http::RequestSummary::by("GET").upgrading();
        let status = |text: &[u8]| {
            let answer = ResponseHead::read(text, 0, asked).unwrap().unwrap();
            to_http2(&answer, true).unwrap().status().as_u16()
        };
        let switch = b"HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n";
        assert_eq!(status(switch), 200);
        assert_eq!(status(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"), 502);
        assert_eq!(status(b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n"), 404);
    }
}
