//! Converts request heads between HTTP/1.1 and HTTP/2.
//!
//! HTTP/2 requests are validated here only where the conversion would hide a problem. The HTTP/1.1 parser
//! checks the rest.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use fiberlb_http::{Fault, Framing};
use h2::ext::Protocol;
use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request,
    header::{CONTENT_LENGTH, CONTENT_TYPE, COOKIE, HOST, TE},
    request::Parts,
    uri::{self, Authority, PathAndQuery, Scheme, Uri},
};

use super::path_mask;

/// Connection-specific headers, which HTTP/2 forbids (RFC 9113 §8.2.2).
const HOP_BY_HOP_HEADERS: [&str; 6] =
    ["connection", "keep-alive", "proxy-connection", "te", "transfer-encoding", "upgrade"];

/// Whether an HTTP/1.1 header is forwarded over HTTP/2.
pub(super) fn is_end_to_end(name: &str) -> bool {
    !HOP_BY_HOP_HEADERS.iter().any(|other| name.eq_ignore_ascii_case(other))
}

/// Whether a value has no leading or trailing white space, which HTTP/1.1 would strip (RFC 9113 §8.2.1).
pub(super) fn is_trimmed(value: &HeaderValue) -> bool {
    value.as_bytes().trim_ascii().len() == value.len()
}

/// Whether a message is gRPC. gRPC-Web does not count, because it is plain HTTP to a proxy.
pub(super) fn is_grpc(headers: &HeaderMap) -> bool {
    let content_type = headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes).unwrap_or_default();
    let suffix = content_type.strip_prefix(b"application/grpc");
    suffix.is_some_and(|suffix| matches!(suffix.first(), None | Some(b'+' | b';')))
}

/// Whether a request opens a WebSocket (RFC 8441 §4). Members receive it as an HTTP/1.1 upgrade.
pub(super) fn is_websocket(request: &Parts) -> bool {
    request.extensions.get::<Protocol>().is_some_and(|protocol| protocol.as_str() == "websocket")
}

/// Serializes a client's request head as HTTP/1.1, and returns it with the body's framing. `has_body` means
/// that END_STREAM has not been received.
///
/// Fails if the request could be interpreted differently in HTTP/1.1 than in HTTP/2.
pub(super) fn to_http1(request: &Parts, has_body: bool) -> Result<(Vec<u8>, Framing), Fault> {
    let is_websocket = is_websocket(request);
    if request.method == Method::CONNECT && !is_websocket {
        return Err(Fault::Connect);
    }
    let method = if is_websocket { "GET" } else { request.method.as_str() };
    let mut text = Vec::with_capacity(512);
    let target = path_mask::unmask(path(&request.uri)?);
    put(&mut text, [method.as_bytes(), b" ", target.as_bytes(), b" HTTP/1.1\r\n"]);
    put(&mut text, [b"host: ", host(request)?, b"\r\n"]);
    for (name, value) in &request.headers {
        if !is_trimmed(value) {
            return Err(Fault::HeaderValue);
        }
        let is_handled_separately =
            [HOST, COOKIE, TE].contains(name) || is_websocket && name == "sec-websocket-key";
        if !is_handled_separately {
            put(&mut text, [name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"]);
        }
    }
    // HTTP/2 may send each cookie as a separate field (RFC 9113 §8.2.3).
    let cookies: Vec<_> = request.headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes).collect();
    if !cookies.is_empty() {
        put(&mut text, [b"cookie: ", &cookies.join(&b"; "[..])[..], b"\r\n"]);
    }
    let framing = if is_websocket {
        // HTTP/1.1 requires a WebSocket key, which HTTP/2 clients do not send.
        let key = BASE64_STANDARD.encode(rand::random::<[u8; 16]>());
        put(&mut text, [b"connection: upgrade\r\nupgrade: websocket\r\nsec-websocket-key: ", key.as_bytes()]);
        put(&mut text, [b"\r\n"]);
        Framing::Tunnel
    } else {
        write_framing(request, has_body, &mut text)?
    };
    put(&mut text, [b"\r\n"]);
    Ok((text, framing))
}

fn put<const N: usize>(text: &mut Vec<u8>, parts: [&[u8]; N]) {
    parts.into_iter().for_each(|part| text.extend_from_slice(part));
}

fn path(uri: &Uri) -> Result<&str, Fault> {
    let is_http = uri.scheme().is_none_or(|scheme| *scheme == Scheme::HTTP || *scheme == Scheme::HTTPS);
    let path = uri.path_and_query().map(PathAndQuery::as_str).unwrap_or_default();
    // Reject an absolute URL, which would override the host in HTTP/1.1.
    if is_http && (path.starts_with('/') || path == "*") { Ok(path) } else { Err(Fault::Target) }
}

/// The request's host. If both `:authority` and `Host` are present, they must match, ignoring the scheme's
/// default port (RFC 9113 §8.3.1).
fn host(request: &Parts) -> Result<&[u8], Fault> {
    let authority = request.uri.authority().map(|authority| authority.as_str().as_bytes());
    let mut hosts = request.headers.get_all(HOST).iter().map(HeaderValue::as_bytes);
    let port: &[u8] = if request.uri.scheme() == Some(&Scheme::HTTPS) { b":443" } else { b":80" };
    let are_same = |one: &[u8], other: &[u8]| {
        one.strip_suffix(port).unwrap_or(one).eq_ignore_ascii_case(other.strip_suffix(port).unwrap_or(other))
    };
    match (authority, hosts.next(), hosts.next()) {
        (Some(authority), None, _) => Ok(authority),
        (None, Some(host), None) => Ok(host),
        (Some(authority), Some(host), None) if are_same(authority, host) => Ok(authority),
        _ => Err(Fault::Host),
    }
}

/// Determines the body's framing, and appends a framing header if one is needed. `h2` checks `Content-Length`
/// against the data.
fn write_framing(request: &Parts, has_body: bool, text: &mut Vec<u8>) -> Result<Framing, Fault> {
    let mut lengths = request.headers.get_all(CONTENT_LENGTH).iter();
    match (lengths.next(), lengths.next()) {
        (Some(length), None) => {
            let length = length.to_str().ok().and_then(|length| length.parse().ok());
            length.map(Framing::Length).ok_or(Fault::ContentLength)
        }
        (Some(_), Some(_)) => Err(Fault::ContentLength),
        (None, _) if has_body => {
            put(text, [b"transfer-encoding: chunked\r\n"]);
            Ok(Framing::Chunked)
        }
        (None, _) => {
            // Without it, some servers wait for a body (RFC 9110 §8.6).
            if [Method::POST, Method::PUT, Method::PATCH].contains(&request.method) {
                put(text, [b"content-length: 0\r\n"]);
            }
            Ok(Framing::Length(0))
        }
    }
}

/// Converts an HTTP/1.1 request head for an HTTP/2 member. The scheme follows `is_tls`, because some servers
/// reject one that does not match the connection.
///
/// Fails if the `http` crate rejects a value that the HTTP/1.1 parser accepted.
pub(super) fn to_http2(
    request: &fiberlb_http::Request<'_>,
    is_tls: bool,
) -> Result<Request<()>, http::Error> {
    let authority = Authority::try_from(request.host).ok();
    let has_authority = authority.is_some();
    let mut parts = uri::Parts::default();
    parts.path_and_query = Some(
        PathAndQuery::try_from(request.target)
            .or_else(|_rejected| PathAndQuery::try_from(path_mask::percent_encode(request.target)))?,
    );
    // `Uri` needs both a scheme and an authority, or neither.
    parts.scheme = has_authority.then_some(if is_tls { Scheme::HTTPS } else { Scheme::HTTP });
    parts.authority = authority;
    let mut converted = Request::new(());
    *converted.method_mut() = Method::from_bytes(request.method.as_bytes())?;
    *converted.uri_mut() = Uri::from_parts(parts)?;
    for (name, value) in request.headers().filter(|(name, _)| is_end_to_end(name)) {
        let name = HeaderName::from_bytes(name.as_bytes())?;
        if name != HOST || !has_authority {
            converted.headers_mut().append(name, HeaderValue::from_bytes(value)?);
        }
    }
    // The proxy forwards trailers, and gRPC servers require this header.
    converted.headers_mut().insert(TE, HeaderValue::from_static("trailers"));
    Ok(converted)
}

#[cfg(test)]
mod tests {
    use std::str::from_utf8;

    use super::*;

    fn parts(headers: &[(&'static str, &'static str)]) -> Parts {
        let mut request = Request::builder().method("POST").uri("https://a.example/b?c");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        request.body(()).unwrap().into_parts().0
    }

    #[test]
    fn to_http1_joins_cookies_and_adds_framing() {
        let headers = [("cookie", "a=1"), ("te", "trailers"), ("cookie", "b=2"), ("x-a", "c")];
        let (text, framing) = to_http1(&parts(&headers), true).unwrap();
        let expected = "POST /b?c HTTP/1.1\r\nhost: a.example\r\nx-a: c\r\ncookie: a=1; b=2\r\n\
            transfer-encoding: chunked\r\n\r\n";
        assert_eq!((from_utf8(&text).unwrap(), framing), (expected, Framing::Chunked));
        let (text, framing) = to_http1(&parts(&[]), false).unwrap();
        assert!(text.ends_with(b"\r\ncontent-length: 0\r\n\r\n") && framing == Framing::Length(0));
    }

    #[test]
    fn to_http1_rejects_ambiguous_requests() {
        let fault_for = |headers: &[_]| to_http1(&parts(headers), true).unwrap_err();
        assert_eq!(fault_for(&[("host", "b.example")]), Fault::Host);
        assert_eq!(fault_for(&[("host", "a.example"), ("host", "a.example")]), Fault::Host);
        assert_eq!(fault_for(&[("x-a", " b")]), Fault::HeaderValue);
        assert_eq!(fault_for(&[("content-length", "1"), ("content-length", "1")]), Fault::ContentLength);
        assert_eq!(fault_for(&[("content-length", "1, 1")]), Fault::ContentLength);
        assert!(to_http1(&parts(&[("host", "A.example")]), true).is_ok());
        let mut connect = parts(&[]);
        connect.method = Method::CONNECT;
        assert_eq!(to_http1(&connect, true).unwrap_err(), Fault::Connect);
    }

    #[test]
    fn grpc_is_detected_by_content_type() {
        let is_grpc = |content_type| is_grpc(&parts(&[("content-type", content_type)]).headers);
        assert!(
            ["application/grpc", "application/grpc+proto", "application/grpc;a=b"].map(is_grpc) == [true; 3]
        );
        assert!(!is_grpc("application/grpc-web") && !is_grpc("text/plain"));
    }

    #[test]
    fn to_http2_builds_uri_and_drops_hop_by_hop_headers() {
        let text =
            b"PUT /a HTTP/1.1\r\nHost: b:81\r\nConnection: x-gone\r\nX-Left: c\r\nContent-Length: 2\r\n\r\n";
        let request = fiberlb_http::Request::read(text, 0).unwrap().unwrap();
        let converted = to_http2(&request, false).unwrap();
        assert_eq!(converted.uri(), "http://b:81/a");
        assert_eq!(to_http2(&request, true).unwrap().uri(), "https://b:81/a");
        let names: Vec<_> = converted.headers().keys().map(HeaderName::as_str).collect();
        assert_eq!(names, ["x-left", "content-length", "te"]);
    }
}
