//! Property tests with random requests and chunked bodies, split at arbitrary points.

use fiberlb_http::{Body, Framing, HeadError, Request, RequestSummary, ResponseHead};
use proptest::{
    collection::vec,
    prelude::*,
    sample::{Index, select},
    strategy::ValueTree as _,
    test_runner::TestRunner,
};

use crate::{forwarded, join_slices};

const FIRST_LINES: [&str; 8] = [
    "GET / HTTP/1.1",
    "POST /a?b HTTP/1.1",
    "PUT http://b.example/c HTTP/1.1",
    "OPTIONS http://b.example HTTP/1.1",
    "DELETE /d HTTP/1.1",
    "GET / HTTP/1.0",
    "GET http://b.example HTTP/1.0",
    "\r\nHEAD / HTTP/1.1",
];

/// Valid header lines. `X-Any` has no special meaning.
const LINES: [&str; 16] = [
    "X-Any: 1",
    "x-any:2 ",
    "X-Any:",
    "Cookie: a=b; c=d",
    "Connection: close",
    "connection: keep-alive, cookie",
    "Connection: upgrade",
    "Upgrade: websocket",
    "Upgrade: h2c",
    "Keep-Alive: timeout=5",
    "TE: trailers",
    "Expect: 100-continue",
    "X-Forwarded-For: 10.0.0.1",
    "X-Forwarded-Proto: https",
    "Content_Length: 6",
    "Proxy-Connection: keep-alive",
];

const FRAMINGS: [&str; 4] =
    ["", "Content-Length: 5\r\n", "transfer-encoding: Chunked\r\n", "Content-Length: 0\r\n"];

/// Header lines that make any request invalid.
const BAD_LINES: [&str; 6] = [
    "Host: b",
    "Content-Length: 5, 5",
    "Transfer-Encoding : chunked",
    " a: b",
    "X-Any: a\rb",
    "X-Any: a\nb: c",
];

/// A complete head, usually valid, followed by the start of another request.
fn head() -> impl Strategy<Value = String> {
    let line = prop_oneof![30 => select(&LINES[..]), 1 => select(&BAD_LINES[..])];
    let parts = (select(&FIRST_LINES[..]), select(&FRAMINGS[..]), vec(line, 0..10), any::<Index>());
    parts.prop_map(|(first_line, framing, mut lines, host)| {
        lines.insert(host.index(lines.len() + 1), "Host: a");
        format!("{first_line}\r\n{framing}{}\r\n\r\nGET / HT", lines.join("\r\n"))
    })
}

/// The sorted end offsets of the packets, including the total length.
fn ends(cuts: &[Index], bytes: usize) -> Vec<usize> {
    let mut ends: Vec<_> = cuts.iter().map(|cut| cut.index(bytes)).collect();
    ends.push(bytes);
    ends.sort_unstable();
    ends
}

/// Reduces a parse result to the forwarded head, the original head's length, and the framing.
fn parse_outcome(
    result: Result<Option<Request<'_>>, HeadError>,
) -> Option<Result<(String, usize, Framing), HeadError>> {
    let summarize = |request: Request<'_>| {
        (join_slices(&request.for_member(&forwarded())), request.head_bytes, request.framing)
    };
    result.map(|request| request.map(summarize)).transpose()
}

/// The `X-Any` headers, which must be forwarded unchanged.
fn opaque_headers<'a>(request: &Request<'a>) -> Vec<(&'a str, &'a [u8])> {
    request.headers().filter(|(name, _)| name.eq_ignore_ascii_case("x-any")).collect()
}

fn has_name(request: &Request<'_>, header_name: &str) -> bool {
    request.headers().any(|(name, _)| name.eq_ignore_ascii_case(header_name))
}

/// Parses the bytes as a request, a response and a chunked body.
fn read_all(bytes: &[u8]) {
    if let Some(Ok((head, _, _))) = parse_outcome(Request::read(bytes, 0)) {
        assert!(head.ends_with("\r\n\r\n"));
    }
    for method in ["GET", "HEAD"] {
        if let Ok(Some(response)) = ResponseHead::read(bytes, 0, RequestSummary::for_method(method)) {
            assert!(!response.for_client().is_empty());
        }
    }
    if let Ok(consumed) = Body::new(Framing::Chunked).take(bytes) {
        assert!(consumed <= bytes.len());
    }
}

proptest! {
    #[test]
    fn request_parsing_is_independent_of_splits(head in head(), cuts in vec(any::<Index>(), 0..8)) {
        let whole = parse_outcome(Request::read(head.as_bytes(), 0));
        prop_assert!(whole.is_some());
        let mut cut = None;
        let mut scanned = 0;
        for end in ends(&cuts, head.len()) {
            if cut.is_none() {
                cut = parse_outcome(Request::read(&head.as_bytes()[..end], scanned));
                scanned = end;
            }
        }
        prop_assert_eq!(cut, whole);
    }

    #[test]
    fn forwarded_request_is_equivalent_without_hop_by_hop_headers(head in head()) {
        let Ok(Some(request)) = Request::read(head.as_bytes(), 0) else { return Ok(()) };
        let encoded = join_slices(&request.for_member(&forwarded()));
        let reparsed = Request::read(encoded.as_bytes(), 0).unwrap().unwrap();
        prop_assert_eq!(reparsed.head_bytes, encoded.len());
        prop_assert_eq!((reparsed.method, reparsed.target, reparsed.host), (request.method, request.target, request.host));
        prop_assert_eq!((reparsed.version, reparsed.framing), (request.version, request.framing));
        prop_assert_eq!((reparsed.upgrade, reparsed.expects_continue), (request.upgrade, request.expects_continue));
        prop_assert!(reparsed.persists);
        prop_assert_eq!(opaque_headers(&reparsed), opaque_headers(&request));
        prop_assert!(!(has_name(&reparsed, "Content-Length") && has_name(&reparsed, "Transfer-Encoding")));
        for name in ["Keep-Alive", "TE", "Proxy-Connection", "Content_Length"] {
            prop_assert!(!has_name(&reparsed, name), "{} in {:?}", name, encoded);
        }
        prop_assert_eq!(has_name(&reparsed, "Upgrade"), request.upgrade.is_some());
    }

    #[test]
    fn chunks_are_forwarded_verbatim_for_any_split(
        chunks in vec(vec(any::<u8>(), 1..40), 0..6), cuts in vec(any::<Index>(), 0..12),
    ) {
        let mut encoded: Vec<u8> = Vec::new();
        for chunk in &chunks {
            encoded.extend(format!("{:X};a=b\r\n", chunk.len()).into_bytes());
            encoded.extend(chunk);
            encoded.extend(b"\r\n");
        }
        encoded.extend(b"0\r\nX-Sum: 1\r\n\r\n");
        let length = encoded.len();
        encoded.extend(b"GET /");

        let mut buffer: Vec<u8> = Vec::new();
        let mut output: Vec<u8> = Vec::new();
        let mut body = Body::new(Framing::Chunked);
        let mut from = 0;
        for end in ends(&cuts, encoded.len()) {
            buffer.extend(&encoded[from..end]);
            from = end;
            let consumed = body.take(&buffer).unwrap();
            output.extend(buffer.drain(..consumed));
        }
        prop_assert!(body.is_complete());
        prop_assert_eq!(&output, &encoded[..length]);
        prop_assert_eq!(buffer, b"GET /");
    }

    #[test]
    fn arbitrary_bytes_do_not_panic(bytes in vec(any::<u8>(), 0..200)) {
        read_all(&bytes);
    }

    #[test]
    fn corrupted_head_does_not_panic(head in head(), at in any::<Index>(), byte in any::<u8>(), is_response in any::<bool>()) {
        let text = if is_response { format!("HTTP/1.1 200 {head}") } else { head };
        let mut bytes = text.into_bytes();
        let at = at.index(bytes.len());
        bytes[at] = byte;
        read_all(&bytes);
    }
}

#[test]
fn generator_yields_valid_and_invalid_heads() {
    let mut runner = TestRunner::deterministic();
    let heads = (0..1_000).map(|_| head().new_tree(&mut runner).unwrap().current());
    let accepted = heads.filter(|head| Request::read(head.as_bytes(), 0).is_ok()).count();
    assert!((300..950).contains(&accepted), "{accepted}");
}
