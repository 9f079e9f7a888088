//! Ambiguous requests, which must be rejected, and unusual but valid ones, which must be forwarded.

use fiberlb_http::{
    Fault, Forwarded, Framing, HEAD_BYTES_MAX, HEADERS_MAX, HeadError, Reply, Request, Version,
};

use crate::{ADDED, forwarded, join_slices};

/// Complete requests that must be rejected, mostly because some other parser would accept them.
const HEADS: &[(&str, Fault)] = &[
    // Bare LF line endings: a parser that requires CRLF sees a longer head.
    ("GET / HTTP/1.1\nHost: a\n\n", Fault::LineBreak),
    ("GET / HTTP/1.1\r\nHost: a\n\r\n", Fault::LineBreak),
    ("GET / HTTP/1.1\r\nHost: a\r\n\n", Fault::LineBreak),
    ("GET / HTTP/1.1\nHost: a\r\n\r\n", Fault::LineBreak),
    ("GET / HTTP/1.1\rHost: a\r\n\r\n", Fault::LineBreak),
    ("\nGET / HTTP/1.1\r\nHost: a\r\n\r\n", Fault::FirstLine),
    ("\r\n\r\nGET / HTTP/1.1\r\nHost: a\r\n\r\n", Fault::FirstLine),
    // Whitespace in the request line: some parsers split at any whitespace, and some take the last token as
    // the version.
    (" GET / HTTP/1.1\r\nHost: a\r\n\r\n", Fault::FirstLine),
    ("GET  / HTTP/1.1\r\nHost: a\r\n\r\n", Fault::FirstLine),
    ("GET /  HTTP/1.1\r\nHost: a\r\n\r\n", Fault::FirstLine),
    ("GET\t/\tHTTP/1.1\r\nHost: a\r\n\r\n", Fault::FirstLine),
    ("GET /a b HTTP/1.1\r\nHost: a\r\n\r\n", Fault::FirstLine),
    ("GET / HTTP/1.1 \r\nHost: a\r\n\r\n", Fault::LineBreak),
    ("GET /a\0b HTTP/1.1\r\nHost: a\r\n\r\n", Fault::FirstLine),
    // Other protocols and other HTTP versions.
    ("\u{16}\u{3}\u{1}\u{2}\0", Fault::FirstLine),
    ("GET /\r\n\r\n", Fault::FirstLine),
    ("GET / http/1.1\r\nHost: a\r\n\r\n", Fault::FirstLine),
    ("GET / HTTP/1.2\r\nHost: a\r\n\r\n", Fault::Version),
    ("GET / HTTP/1.10\r\nHost: a\r\n\r\n", Fault::LineBreak),
    ("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", Fault::Version),
    // Methods that a case-insensitive parser reads as HEAD or GET.
    ("get / HTTP/1.1\r\nHost: a\r\n\r\n", Fault::Method),
    ("Head / HTTP/1.1\r\nHost: a\r\n\r\n", Fault::Method),
    ("GE(T / HTTP/1.1\r\nHost: a\r\n\r\n", Fault::FirstLine),
    // Targets with an ambiguous end or a misleading host.
    ("GET a HTTP/1.1\r\nHost: a\r\n\r\n", Fault::Target),
    ("GET * HTTP/1.1\r\nHost: a\r\n\r\n", Fault::Target),
    ("GET /a#b HTTP/1.1\r\nHost: a\r\n\r\n", Fault::Target),
    ("GET /ü HTTP/1.1\r\nHost: a\r\n\r\n", Fault::Target),
    ("GET http://b@a/ HTTP/1.1\r\nHost: a\r\n\r\n", Fault::Target),
    ("GET ftp://a/ HTTP/1.1\r\nHost: a\r\n\r\n", Fault::Target),
    // Missing, invalid or repeated hosts. Some parsers use the first, and others the last.
    ("GET / HTTP/1.1\r\n\r\n", Fault::Host),
    ("GET http://a/ HTTP/1.1\r\n\r\n", Fault::Host),
    ("GET / HTTP/1.1\r\nHost: a\r\nHost: b\r\n\r\n", Fault::Host),
    ("GET / HTTP/1.1\r\nHost: a\r\nhost: a\r\n\r\n", Fault::Host),
    ("GET / HTTP/1.1\r\nHost: a, b\r\n\r\n", Fault::Host),
    ("GET / HTTP/1.1\r\nHost: a@b\r\n\r\n", Fault::Host),
    ("GET / HTTP/1.1\r\nHost: a/b\r\n\r\n", Fault::Host),
    ("GET / HTTP/1.1\r\nHost: a:b\r\n\r\n", Fault::Host),
    ("GET / HTTP/1.1\r\nHost:\r\n\r\n", Fault::Host),
    ("GET / HTTP/1.1\r\nHost: a..b\r\n\r\n", Fault::Host),
    // A body that some parsers do not expect.
    ("POST / HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n", Fault::TransferEncoding),
    // A tunnel whose contents the proxy cannot inspect.
    ("CONNECT a:1 HTTP/1.1\r\nHost: a:1\r\n\r\n", Fault::Connect),
];

/// Header lines that each invalidate an otherwise valid POST request.
const LINES: &[(&str, Fault)] = &[
    // Two framings: one parser reads five bytes, and another reads chunks.
    ("Content-Length: 5\r\nTransfer-Encoding: chunked\r\n", Fault::TwoFramings),
    ("Transfer-Encoding: chunked\r\nContent-Length: 5\r\n", Fault::TwoFramings),
    ("Transfer-Encoding: x\r\nContent-Length: 5\r\n", Fault::TwoFramings),
    // Repeated lengths, and lengths that only lenient parsers accept.
    ("Content-Length: 5\r\nContent-Length: 6\r\n", Fault::ContentLength),
    ("Content-Length: 5\r\nContent-Length: 5\r\n", Fault::ContentLength),
    ("Content-Length: 5, 5\r\n", Fault::ContentLength),
    ("Content-Length: 5 5\r\n", Fault::ContentLength),
    ("Content-Length: +5\r\n", Fault::ContentLength),
    ("Content-Length: -5\r\n", Fault::ContentLength),
    ("Content-Length: 0x5\r\n", Fault::ContentLength),
    ("Content-Length: 5.0\r\n", Fault::ContentLength),
    ("Content-Length: 5_0\r\n", Fault::ContentLength),
    ("Content-Length: five\r\n", Fault::ContentLength),
    ("Content-Length:\r\n", Fault::ContentLength),
    ("Content-Length: 9223372036854775808\r\n", Fault::ContentLength),
    ("Content-Length: 18446744073709551621\r\n", Fault::ContentLength),
    // Codings that only some parsers treat as chunked.
    ("Transfer-Encoding: gzip, chunked\r\n", Fault::TransferEncoding),
    ("Transfer-Encoding: chunked, gzip\r\n", Fault::TransferEncoding),
    ("Transfer-Encoding: chunked, chunked\r\n", Fault::TransferEncoding),
    ("Transfer-Encoding: ,chunked\r\n", Fault::TransferEncoding),
    ("Transfer-Encoding: chunked;q=1\r\n", Fault::TransferEncoding),
    ("Transfer-Encoding: \"chunked\"\r\n", Fault::TransferEncoding),
    ("Transfer-Encoding: xchunked\r\n", Fault::TransferEncoding),
    ("Transfer-Encoding: identity\r\n", Fault::TransferEncoding),
    ("Transfer-Encoding:\r\n", Fault::TransferEncoding),
    ("Transfer-Encoding: chunked\r\nTransfer-Encoding: chunked\r\n", Fault::TransferEncoding),
    ("Transfer-Encoding: identity\r\nTransfer-Encoding: chunked\r\n", Fault::TransferEncoding),
    ("Transfer-Encoding:\u{b}chunked\r\n", Fault::HeaderValue),
    // Names that some parsers trim and others do not.
    ("Transfer-Encoding : chunked\r\n", Fault::HeaderName),
    ("Transfer-Encoding\t: chunked\r\n", Fault::HeaderName),
    ("Content-Length : 5\r\n", Fault::HeaderName),
    ("Content-Length\0: 5\r\n", Fault::HeaderName),
    (": 5\r\n", Fault::HeaderName),
    ("Content-Length\r\n", Fault::HeaderName),
    ("Content(Length): 5\r\n", Fault::HeaderName),
    ("Längd: 5\r\n", Fault::HeaderName),
    // Folded lines, and line endings that only some parsers recognize.
    (" Content-Length: 5\r\n", Fault::HeaderName),
    ("X-Any: a\r\n\tContent-Length: 5\r\n", Fault::HeaderName),
    ("X-Any: a\nContent-Length: 5\r\n", Fault::LineBreak),
    ("X-Any: a\rContent-Length: 5\r\n", Fault::HeaderValue),
    ("X-Any: a\r\r\n", Fault::HeaderValue),
    ("X-Any: a\0b\r\n", Fault::HeaderValue),
    ("X-Any: a\u{7f}\r\n", Fault::HeaderValue),
    ("X-Any: \u{1b}[2J\r\n", Fault::HeaderValue),
];

/// Unusual but valid requests, the head that the member receives (without [`ADDED`]), and the framing.
const ACCEPTED: &[(&str, &str, Framing)] = &[
    // No hop-by-hop headers. The leading CRLF is ignored.
    (
        "\r\nGET //a/../b?c=http://d/%00|{} HTTP/1.1\r\nHost: a\r\n\r\n",
        "GET //a/../b?c=http://d/%00|{} HTTP/1.1\r\nHost: a\r\n",
        Framing::Length(0),
    ),
    ("M-SEARCH / HTTP/1.1\r\nHOST:a\r\n\r\n", "M-SEARCH / HTTP/1.1\r\nHOST:a\r\n", Framing::Length(0)),
    (
        "OPTIONS * HTTP/1.1\r\nHost: [::1]:80\r\n\r\n",
        "OPTIONS * HTTP/1.1\r\nHost: [::1]:80\r\n",
        Framing::Length(0),
    ),
    (
        "GET / HTTP/1.1\r\nhost:a\r\nX-Any:\tü \r\nX-Any:\r\ncontent-length:\t05 \r\n\r\n",
        "GET / HTTP/1.1\r\nhost:a\r\nX-Any:\tü \r\nX-Any:\r\ncontent-length:\t05 \r\n",
        Framing::Length(5),
    ),
    (
        "POST / HTTP/1.1\r\nTransfer-Encoding:CHUNKED\r\nHost: a\r\nExpect: 100-continue\r\n\r\n",
        "POST / HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nTransfer-Encoding: chunked\r\n",
        Framing::Chunked,
    ),
    // Names that CGI would confuse with `Content-Length`, and forwarding headers that only the proxy may set.
    (
        "POST / HTTP/1.1\r\nContent_Length: 6\r\nHost: a\r\nContent.Length: 7\r\nContent-Length: 5\r\nX_Forwarded_For: 10.0.0.1\r\n\r\n",
        "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\n",
        Framing::Length(5),
    ),
    (
        "GET / HTTP/1.1\r\nx-forwarded-proto: https\r\nHost: a\r\nX-Forwarded-Port: 443\r\nX-Forwarded-Host: b\r\n\r\n",
        "GET / HTTP/1.1\r\nHost: a\r\nX-Forwarded-Host: b\r\n",
        Framing::Length(0),
    ),
    // Hop-by-hop headers are removed, but `Connection` cannot remove protected headers.
    (
        "POST / HTTP/1.1\r\nHost: a\r\nX-Own: 1\r\nTE: trailers\r\nTrailer: X-Sum\r\nKeep-Alive: 5\r\nContent-Length: 5\r\n\
         Connection: close, x-own\r\nProxy-Connection: close\r\nConnection: Host,Content-Length\r\n\r\n",
        "POST / HTTP/1.1\r\nHost: a\r\nTrailer: X-Sum\r\nContent-Length: 5\r\n",
        Framing::Length(5),
    ),
    // Upgrades: to WebSocket, to HTTP/2, without `Connection: upgrade`, and in HTTP/1.0.
    (
        "GET / HTTP/1.1\r\nHost: a\r\nConnection: keep-alive, Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Key: k\r\n\r\n",
        "GET / HTTP/1.1\r\nHost: a\r\nUpgrade: websocket\r\nSec-WebSocket-Key: k\r\nConnection: upgrade\r\n",
        Framing::Length(0),
    ),
    (
        "GET / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade, HTTP2-Settings\r\nUpgrade: websocket, H2C\r\nHTTP2-Settings: A\r\n\r\n",
        "GET / HTTP/1.1\r\nHost: a\r\n",
        Framing::Length(0),
    ),
    (
        "GET / HTTP/1.1\r\nHost: a\r\nUpgrade: websocket\r\n\r\n",
        "GET / HTTP/1.1\r\nHost: a\r\n",
        Framing::Length(0),
    ),
    (
        "GET / HTTP/1.0\r\nConnection: upgrade\r\nUpgrade: websocket\r\nExpect: 100-continue\r\n\r\n",
        "GET / HTTP/1.0\r\nConnection: keep-alive\r\n",
        Framing::Length(0),
    ),
    // Absolute URLs, whose host overrides `Host`.
    (
        "GET HTTP://b.example:81/c?d HTTP/1.1\r\nHost: a\r\nAccept: e\r\n\r\n",
        "GET /c?d HTTP/1.1\r\nAccept: e\r\nHost: b.example:81\r\n",
        Framing::Length(0),
    ),
    (
        "GET http://b HTTP/1.0\r\n\r\n",
        "GET / HTTP/1.0\r\nHost: b\r\nConnection: keep-alive\r\n",
        Framing::Length(0),
    ),
];

fn fault(request: &str) -> Option<Fault> {
    Request::read(request.as_bytes(), 0).err().map(|error| error.fault)
}

#[test]
fn ambiguous_requests_are_rejected() {
    for (request, expected) in HEADS {
        assert_eq!(fault(request), Some(*expected), "{request:?}");
    }
    for (lines, expected) in LINES {
        let request = format!("POST / HTTP/1.1\r\nHost: a\r\n{lines}\r\nhello");
        assert_eq!(fault(&request), Some(*expected), "{request:?}");
    }
}

#[test]
fn valid_requests_are_forwarded_without_hop_by_hop_headers() {
    for (received, expected, framing) in ACCEPTED {
        let request = Request::read(received.as_bytes(), 0).unwrap().unwrap();
        assert_eq!(join_slices(&request.for_member(&forwarded())), format!("{expected}{ADDED}"));
        assert_eq!(request.framing, *framing, "{received:?}");
        assert_eq!(request.head_bytes, received.len());
    }
}

#[test]
fn plain_request_needs_two_slices() {
    let request = Request::read(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n", 0).unwrap().unwrap();
    assert_eq!(request.for_member(&forwarded()).len(), 2);
}

#[test]
fn request_exposes_parsed_fields() {
    let head = "PUT http://b/c HTTP/1.1\r\nHost: a\r\nConnection: close, upgrade\r\nUpgrade: tcp\r\nExpect: 100-Continue\r\n\r\n";
    let request = Request::read(head.as_bytes(), 0).unwrap().unwrap();
    assert_eq!((request.method, request.target, request.host), ("PUT", "/c", "b"));
    assert_eq!((request.upgrade, request.version), (Some("tcp"), Version::Http11));
    assert!(request.expects_continue && !request.persists && request.is_idempotent());
    let (name, value) = request.headers().nth(3).unwrap();
    assert_eq!((name, value), ("Expect", &b"100-Continue"[..]));
}

#[test]
fn persistence_follows_version_and_connection_header() {
    let persists = |version: &str, line: &str| {
        let head = format!("GET / HTTP/{version}\r\nHost: a\r\n{line}\r\n");
        Request::read(head.as_bytes(), 0).unwrap().unwrap().persists
    };
    assert!(persists("1.1", ""));
    assert!(!persists("1.1", "Connection: keep-alive, Close\r\n"));
    assert!(!persists("1.0", ""));
    assert!(persists("1.0", "Connection: Keep-Alive\r\n"));
}

#[test]
fn forwarded_for_appends_to_earlier_addresses() {
    let head = "GET / HTTP/1.1\r\nX-Forwarded-For: 10.0.0.1, 10.0.0.2\r\nHost: a\r\nx-forwarded-for:\r\nX-Forwarded-For: 10.0.0.3\r\n\r\n";
    let request = Request::read(head.as_bytes(), 0).unwrap().unwrap();
    let lines = ADDED.replace("For: ", "For: 10.0.0.1, 10.0.0.2, 10.0.0.3, ");
    assert_eq!(
        join_slices(&request.for_member(&forwarded())),
        format!("GET / HTTP/1.1\r\nHost: a\r\n{lines}")
    );
}

#[test]
fn added_headers_replace_client_headers() {
    let head =
        "GET / HTTP/1.1\r\nHost: a\r\nX-Client-Name: eve\r\nx_client_name: eve\r\nX-Client: eve\r\n\r\n";
    let request = Request::read(head.as_bytes(), 0).unwrap().unwrap();
    let forwarded = forwarded().with("X-Client-Name", "bob").unwrap();
    let expected = "GET / HTTP/1.1\r\nHost: a\r\nX-Client: eve\r\nX-Forwarded-For: 192.0.2.7\r\n\
                    X-Forwarded-Proto: http\r\nX-Forwarded-Port: 80\r\nX-Client-Name: bob\r\n\r\n";
    assert_eq!(join_slices(&request.for_member(&forwarded)), expected);
}

#[test]
fn hidden_header_is_not_forwarded() {
    let head = "GET / HTTP/1.1\r\nHost: a\r\nX-Client-Name: eve\r\nx_client_name: eve\r\n\r\n";
    let request = Request::read(head.as_bytes(), 0).unwrap().unwrap();
    let output = join_slices(&request.for_member(&forwarded().hiding("X-Client-Name")));
    assert!(!output.contains("eve") && output.ends_with("\r\nX-Forwarded-Port: 80\r\n\r\n"), "{output}");
}

#[test]
fn passthrough_keeps_client_forwarding_headers() {
    let head = "GET / HTTP/1.1\r\nHost: a\r\nX-Forwarded-For: 10.0.0.1\r\nx-forwarded-proto: https\r\n\
                X-Forwarded-Port: 443\r\nX_Forwarded_Proto: ftp\r\n\r\n";
    let request = Request::read(head.as_bytes(), 0).unwrap().unwrap();
    let forward_with = |forwarded| join_slices(&request.for_member(&forwarded));
    assert_eq!(
        forward_with(forwarded().passing("X-Forwarded-Proto")),
        "GET / HTTP/1.1\r\nHost: a\r\nx-forwarded-proto: https\r\n\
         X-Forwarded-For: 10.0.0.1, 192.0.2.7\r\nX-Forwarded-Port: 80\r\n\r\n"
    );
    let names = ["X-Forwarded-For", "X-Forwarded-Proto", "X-Forwarded-Port"];
    assert_eq!(
        forward_with(names.into_iter().fold(forwarded(), Forwarded::passing)),
        "GET / HTTP/1.1\r\nHost: a\r\nX-Forwarded-For: 10.0.0.1\r\nx-forwarded-proto: https\r\nX-Forwarded-Port: 443\r\n\r\n"
    );
}

#[test]
fn head_size_and_header_count_are_limited() {
    let head = |headers: usize, bytes: usize| {
        let lines = "a: b\r\n".repeat(headers - 2);
        let head = format!("GET / HTTP/1.1\r\nHost: a\r\n{lines}c: \r\n\r\n");
        let value = "d".repeat(bytes - head.len());
        head.replace("c: ", &format!("c: {value}"))
    };
    assert_eq!(fault(&head(HEADERS_MAX, HEAD_BYTES_MAX)), None);
    assert_eq!(fault(&head(HEADERS_MAX, HEAD_BYTES_MAX + 1)), Some(Fault::HeadSize));
    assert_eq!(fault(&head(HEADERS_MAX + 1, 5_000)), Some(Fault::HeaderCount));
    // The error is detected without buffering more than the limit.
    assert_eq!(fault(&head(2, 2 * HEAD_BYTES_MAX)[..HEAD_BYTES_MAX]), Some(Fault::HeadSize));
}

#[test]
fn parse_error_carries_client_reply() {
    let reply = |head: &str| Request::read(head.as_bytes(), 0).unwrap_err();
    assert_eq!(reply("GET /\r\n"), HeadError { fault: Fault::FirstLine, reply: Reply::BadRequest });
    assert_eq!(reply("GET / HTTP/3.0\r\n").reply, Reply::VersionNotSupported);
    assert_eq!(reply(&"A".repeat(HEAD_BYTES_MAX)).reply, Reply::HeadTooLarge);
    assert_eq!(reply("get / HTTP/1.1\r\n\r\n").to_string(), "the method is not upper case");
}
