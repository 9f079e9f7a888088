//! Heads of requests, from either version of HTTP to the other.
//!
//! What a client says by HTTP/2 is checked here only where it could be lost in the translation. The rest is checked when the head is read.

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

/// Headers that are for one connection of HTTP/1.1. HTTP/2 has none of them (RFC 9113 §8.2.2).
const OF_CONNECTIONS: [&str; 6] =
    ["connection", "keep-alive", "proxy-connection", "te", "transfer-encoding", "upgrade"];

/// Whether a header goes from HTTP/1.1 to HTTP/2.
pub(super) fn is_for_both(name: &str) -> bool {
    !OF_CONNECTIONS.iter().any(|other| name.eq_ignore_ascii_case(other))
}

/// Whether a value has no space around it, which HTTP/1.1 would take for one that belongs to nothing (RFC 9113 §8.2.1).
pub(super) fn is_trimmed(value: &HeaderValue) -> bool {
    value.as_bytes().trim_ascii().len() == value.len()
}

/// Whether a message is one of gRPC. gRPC-Web is plain HTTP to everybody but its clients.
pub(super) fn is_grpc(headers: &HeaderMap) -> bool {
    let kind = headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes).unwrap_or_default();
    let behind = kind.strip_prefix(b"application/grpc");
    behind.is_some_and(|behind| matches!(behind.first(), None | Some(b'+' | b';')))
}

/// Whether a request asks for a WebSocket (RFC 8441 §4). To members that is an upgrade.
pub(super) fn is_websocket(request: &Parts) -> bool {
    request.extensions.get::<Protocol>().is_some_and(|protocol| protocol.as_str() == "websocket")
}

/// A client's request as HTTP/1.1 has it, and where its data ends. `has_data` says that END_STREAM is still to come.
///
/// # Errors
/// If it says one thing to those who read HTTP/2, and might say another one to those who read HTTP/1.1.
pub(super) fn to_http1(request: &Parts, has_data: bool) -> Result<(Vec<u8>, Framing), Fault> {
    let is_websocket = is_websocket(request);
    if request.method == Method::CONNECT && !is_websocket {
        return Err(Fault::Connect);
    }
    let method = if is_websocket { "GET" } else { request.method.as_str() };
    let mut text = Vec::with_capacity(512);
    put(
        &mut text,
        [method.as_bytes(), b" ", path_mask::unmask(path(&request.uri)?).as_bytes(), b" HTTP/1.1\r\n"],
    );
    put(&mut text, [b"host: ", host(request)?, b"\r\n"]);
    for (name, value) in &request.headers {
        if !is_trimmed(value) {
            return Err(Fault::HeaderValue);
        }
        let is_apart = [HOST, COOKIE, TE].contains(name) || is_websocket && name == "sec-websocket-key";
        if !is_apart {
            put(&mut text, [name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"]);
        }
    }
    // HTTP/2 may send each of them by itself (RFC 9113 §8.2.3).
    let cookies: Vec<_> = request.headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes).collect();
    if !cookies.is_empty() {
        put(&mut text, [b"cookie: ", &cookies.join(&b"; "[..])[..], b"\r\n"]);
    }
    let framing = if is_websocket {
        // HTTP/2 does without the key, and HTTP/1.1 does not.
        let key = BASE64_STANDARD.encode(rand::random::<[u8; 16]>());
        put(&mut text, [b"connection: upgrade\r\nupgrade: websocket\r\nsec-websocket-key: ", key.as_bytes()]);
        put(&mut text, [b"\r\n"]);
        Framing::Tunnel
    } else {
        framing(request, has_data, &mut text)?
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
    // In HTTP/1.1 a whole URL may stand there, and names another host.
    if is_http && (path.starts_with('/') || path == "*") { Ok(path) } else { Err(Fault::Target) }
}

/// What `:authority` and `Host` agree on, whether or not they name their scheme's port (RFC 9113 §8.3.1).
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

/// Where the data ends, and what is still to be written of that. The library compares the length with the data.
fn framing(request: &Parts, has_data: bool, text: &mut Vec<u8>) -> Result<Framing, Fault> {
    let mut lengths = request.headers.get_all(CONTENT_LENGTH).iter();
    match (lengths.next(), lengths.next()) {
        (Some(length), None) => {
            let length = length.to_str().ok().and_then(|length| length.parse().ok());
            length.map(Framing::Length).ok_or(Fault::ContentLength)
        }
        (Some(_), Some(_)) => Err(Fault::ContentLength),
        (None, _) if has_data => {
            put(text, [b"transfer-encoding: chunked\r\n"]);
            Ok(Framing::Chunked)
        }
        (None, _) => {
            // Some servers wait for data otherwise (RFC 9110 §8.6).
            if [Method::POST, Method::PUT, Method::PATCH].contains(&request.method) {
                put(text, [b"content-length: 0\r\n"]);
            }
            Ok(Framing::Length(0))
        }
    }
}

/// A request of HTTP/1.1 for a member that speaks HTTP/2, over TLS or not. Some servers refuse a scheme that is not that of the connection.
///
/// # Errors
/// If the `http` crate takes something for malformed that has passed all checks.
pub(super) fn to_http2(
    request: &fiberlb_http::Request<'_>,
    is_secure: bool,
) -> Result<Request<()>, http::Error> {
    let authority = Authority::try_from(request.host).ok();
    let has_authority = authority.is_some();
    let mut parts = uri::Parts::default();
    parts.path_and_query = Some(
        PathAndQuery::try_from(request.target)
            .or_else(|_rejected| PathAndQuery::try_from(path_mask::percent_encode(request.target)))?,
    );
    // Neither goes without the other.
    parts.scheme = has_authority.then_some(if is_secure { Scheme::HTTPS } else { Scheme::HTTP });
    parts.authority = authority;
    let mut built = Request::new(());
    *built.method_mut() = Method::from_bytes(request.method.as_bytes())?;
    *built.uri_mut() = Uri::from_parts(parts)?;
    for (name, value) in request.headers().filter(|(name, _)| is_for_both(name)) {
        let name = HeaderName::from_bytes(name.as_bytes())?;
        if name != HOST || !has_authority {
            built.headers_mut().append(name, HeaderValue::from_bytes(value)?);
        }
    }
    // We pass them on, and servers of gRPC insist on it.
    built.headers_mut().insert(TE, HeaderValue::from_static("trailers"));
    Ok(built)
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
    fn request_is_written_in_one_way() {
        let headers = [("cookie", "a=1"), ("te", "trailers"), ("cookie", "b=2"), ("x-a", "c")];
        let (text, framing) = to_http1(&parts(&headers), true).unwrap();
        let expected = "POST /b?c HTTP/1.1\r\nhost: a.example\r\nx-a: c\r\ncookie: a=1; b=2\r\n\
            transfer-encoding: chunked\r\n\r\n";
        assert_eq!((from_utf8(&text).unwrap(), framing), (expected, Framing::Chunked));
        let (text, framing) = to_http1(&parts(&[]), false).unwrap();
        assert!(text.ends_with(b"\r\ncontent-length: 0\r\n\r\n") && framing == Framing::Length(0));
    }

    #[test]
    fn what_two_readers_could_take_differently_is_refused() {
        let refused = |headers: &[_]| to_http1(&parts(headers), true).unwrap_err();
        assert_eq!(refused(&[("host", "b.example")]), Fault::Host);
        assert_eq!(refused(&[("host", "a.example"), ("host", "a.example")]), Fault::Host);
        assert_eq!(refused(&[("x-a", " b")]), Fault::HeaderValue);
        assert_eq!(refused(&[("content-length", "1"), ("content-length", "1")]), Fault::ContentLength);
        assert_eq!(refused(&[("content-length", "1, 1")]), Fault::ContentLength);
        assert!(to_http1(&parts(&[("host", "A.example")]), true).is_ok());
        let mut connect = parts(&[]);
        connect.method = Method::CONNECT;
        assert_eq!(to_http1(&connect, true).unwrap_err(), Fault::Connect);
    }

    #[test]
    fn grpc_is_known_by_its_type() {
        let is_grpc = |kind| is_grpc(&parts(&[("content-type", kind)]).headers);
        assert!(
            ["application/grpc", "application/grpc+proto", "application/grpc;a=b"].map(is_grpc) == [true; 3]
        );
        assert!(!is_grpc("application/grpc-web") && !is_grpc("text/plain"));
    }

    #[test]
    fn member_gets_what_http2_has_room_for() {
        let text =
            b"PUT /a HTTP/1.1\r\nHost: b:81\r\nConnection: x-gone\r\nX-Left: c\r\nContent-Length: 2\r\n\r\n";
        let request = fiberlb_http::Request::read(text, 0).unwrap().unwrap();
        let built = to_http2(&request, false).unwrap();
        assert_eq!(built.uri(), "http://b:81/a");
        assert_eq!(to_http2(&request, true).unwrap().uri(), "https://b:81/a");
        let names: Vec<_> = built.headers().keys().map(HeaderName::as_str).collect();
        assert_eq!(names, ["x-left", "content-length", "te"]);
    }
}
