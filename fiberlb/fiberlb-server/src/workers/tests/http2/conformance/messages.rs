//! Malformed and unusual but valid requests (RFC 9113 §8).

use super::{
    Reaction::{Malformed, Served},
    run_cases,
};
use crate::workers::tests::http2::raw::{
    DATA, END_FLAGS, END_HEADERS, END_STREAM, HEADERS, block, frame, request,
};

const METHOD: (&str, &str) = (":method", "GET");
const SCHEME: (&str, &str) = (":scheme", "http");
const PATH: (&str, &str) = (":path", "/");
const AUTHORITY: (&str, &str) = (":authority", "a");

/// A request that has these headers and no others.
fn only(headers: &[(&str, &str)]) -> Vec<Vec<u8>> {
    vec![frame(HEADERS, END_FLAGS, 1, &block(headers))]
}

/// A valid request plus one header.
fn with(name: &str, value: &str) -> Vec<Vec<u8>> {
    only(&[METHOD, SCHEME, PATH, AUTHORITY, (name, value)])
}

#[test]
#[rustfmt::skip]
fn content_length_and_trailers_are_validated() {
    let post = |headers: &[_]| frame(HEADERS, END_HEADERS, 1, &request("POST", "/", headers));
    let sized = |length| post(&[("content-length", length)]);
    let data = |flags| frame(DATA, flags, 1, b"ab");
    let trailer = |flags, header| vec![post(&[]), data(0), frame(HEADERS, flags, 1, &block(&[header]))];
    run_cases(vec![
        ("8.1", "trailers", trailer(END_FLAGS, ("a", "b")), Served),
        ("8.1", "trailers that do not end the stream", trailer(END_HEADERS, ("a", "b")), Malformed),
        ("8.1", "a pseudo-header among trailers", trailer(END_FLAGS, METHOD), Malformed),
        ("8.1", "a pseudo-header after a fixed-length body", vec![sized("2"), data(0), frame(HEADERS, END_FLAGS, 1, b"\x82")], Malformed),
        ("8.2.2", "a hop-by-hop header among trailers", trailer(END_FLAGS, ("connection", "close")), Malformed),
        ("8.2.1", "a trailer that begins with a space", trailer(END_FLAGS, ("a", " b")), Malformed),
        ("8.1.1", "body matches content-length", vec![sized("4"), data(0), data(END_STREAM)], Served),
        ("8.1.1", "body too long", vec![sized("1"), data(END_STREAM)], Malformed),
        ("8.1.1", "body too short", vec![sized("5"), data(0), data(END_STREAM)], Malformed),
        ("8.1.1", "body missing", with("content-length", "1"), Malformed),
    ]);
}

#[test]
#[rustfmt::skip]
fn header_names_and_values_are_validated() {
    run_cases(vec![
        ("8.2.1", "upper case in a name", with("A", "b"), Malformed),
        ("8.2.1", "a space in a name", with("a b", "c"), Malformed),
        ("8.2.1", "a colon in a name", with("a:b", "c"), Malformed),
        ("8.2.1", "CRLF in a name", with("a\r\nb", "c"), Malformed),
        ("8.2.1", "DEL in a name", with("a\x7f", "b"), Malformed),
        ("8.2.1", "non-ASCII in a name", with("ä", "b"), Malformed),
        ("8.2.1", "no name", with("", "a"), Malformed),
        ("8.2.1", "NUL in a value", with("a", "b\0c"), Malformed),
        ("8.2.1", "LF in a value", with("a", "b\nc"), Malformed),
        ("8.2.1", "CR in a value", with("a", "b\rc"), Malformed),
        ("8.2.1", "a space before a value", with("a", " b"), Malformed),
        ("8.2.1", "a tab after a value", with("a", "b\t"), Malformed),
        ("8.2.1", "no value", with("a", ""), Served),
        ("8.2.2", "Connection", with("connection", "keep-alive"), Malformed),
        ("8.2.2", "Keep-Alive", with("keep-alive", "timeout=5"), Malformed),
        ("8.2.2", "Proxy-Connection", with("proxy-connection", "close"), Malformed),
        ("8.2.2", "Transfer-Encoding", with("transfer-encoding", "chunked"), Malformed),
        ("8.2.2", "Upgrade", with("upgrade", "websocket"), Malformed),
        ("8.2.2", "TE with more than trailers", with("te", "trailers, gzip"), Malformed),
        ("8.2.2", "TE with trailers", with("te", "trailers"), Served),
    ]);
}

#[test]
#[rustfmt::skip]
fn pseudo_headers_are_validated() {
    let path = |path| only(&[METHOD, SCHEME, (":path", path), AUTHORITY]);
    run_cases(vec![
        ("8.3", "an unknown pseudo-header", with(":other", "a"), Malformed),
        ("8.3", "a response pseudo-header", with(":status", "200"), Malformed),
        ("8.3", "a pseudo-header after a field", only(&[METHOD, SCHEME, AUTHORITY, ("a", "b"), PATH]), Malformed),
        ("8.3", "two methods", with(":method", "GET"), Malformed),
        ("8.3", "two schemes", with(":scheme", "http"), Malformed),
        ("8.3", "two paths", with(":path", "/"), Malformed),
        ("8.3", "two authorities", with(":authority", "a"), Malformed),
        ("8.3.1", "no method", only(&[SCHEME, PATH, AUTHORITY]), Malformed),
        ("8.3.1", "no scheme", only(&[METHOD, PATH, AUTHORITY]), Malformed),
        ("8.3.1", "no path", only(&[METHOD, SCHEME, AUTHORITY]), Malformed),
        ("8.3.1", "an empty path", path(""), Malformed),
        ("8.3.1", "a path with a space", path("/ HTTP/1.1"), Malformed),
        ("8.3.1", "a URL as the path", path("http://b/"), Malformed),
        ("8.3.1", "* without OPTIONS", path("*"), Malformed),
        ("8.3.1", "* with OPTIONS", only(&[(":method", "OPTIONS"), SCHEME, (":path", "*"), AUTHORITY]), Served),
        ("8.3.1", "a method with a space", only(&[(":method", "GET /"), SCHEME, PATH, AUTHORITY]), Malformed),
        ("8.3.1", "a user in the authority", only(&[METHOD, SCHEME, PATH, (":authority", "b@a")]), Malformed),
        ("8.3.1", "another host", with("host", "b"), Malformed),
        ("8.3.1", "the same host in capitals", with("host", "A"), Served),
        ("8.3.1", "the same host with the scheme's port", with("host", "a:80"), Served),
        ("8.3.1", "a host alone", only(&[METHOD, SCHEME, PATH, ("host", "a")]), Served),
        ("8.5", "CONNECT with a path", only(&[(":method", "CONNECT"), PATH, AUTHORITY]), Malformed),
        ("8.5", "CONNECT with a scheme", only(&[(":method", "CONNECT"), SCHEME, AUTHORITY]), Malformed),
    ]);
}
