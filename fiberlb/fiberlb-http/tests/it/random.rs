//! Requests and chunks that nobody would write, cut into packets anywhere.

use fiberlb_http::{Body, Framing, Refusal, Request, RequestSummary, ResponseHead};
use proptest::{
    collection::vec,
    prelude::*,
    sample::{Index, select},
    strategy::ValueTree as _,
    test_runner::TestRunner,
};

use crate::{forwarded, written};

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

/// Lines that most requests may have. Those of `X-Any` mean nothing to anybody.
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

/// Lines with which no request passes.
const BAD_LINES: [&str; 6] = [
    "Host: b",
    "Content-Length: 5, 5",
    "Transfer-Encoding : chunked",
    " a: b",
    "X-Any: a\rb",
    "X-Any: a\nb: c",
];

/// A whole head, which is fine more often than not, and the beginning of something else.
fn head() -> impl Strategy<Value = String> {
    let line = prop_oneof![30 => select(&LINES[..]), 1 => select(&BAD_LINES[..])];
    let parts = (select(&FIRST_LINES[..]), select(&FRAMINGS[..]), vec(line, 0..10), any::<Index>());
    parts.prop_map(|(first_line, framing, mut lines, host)| {
        lines.insert(host.index(lines.len() + 1), "Host: a");
        format!("{first_line}\r\n{framing}{}\r\n\r\nGET / HT", lines.join("\r\n"))
    })
}

/// Where a text is cut, and its end.
fn ends(cuts: &[Index], bytes: usize) -> Vec<usize> {
    let mut ends: Vec<_> = cuts.iter().map(|cut| cut.index(bytes)).collect();
    ends.push(bytes);
    ends.sort_unstable();
    ends
}

/// What a reading comes to: the head as a member gets it, its length, and where the data ends.
fn reading(read: Result<Option<Request<'_>>, Refusal>) -> Option<Result<(String, usize, Framing), Refusal>> {
    let known = |request: Request<'_>| {
        (written(&request.for_member(&forwarded())), request.head_bytes, request.framing)
    };
    read.map(|request| request.map(known)).transpose()
}

/// Headers that are nobody's business but the member's.
fn others<'a>(request: &Request<'a>) -> Vec<(&'a str, &'a [u8])> {
    request.headers().filter(|(name, _)| name.eq_ignore_ascii_case("x-any")).collect()
}

fn has_name(request: &Request<'_>, wanted: &str) -> bool {
    request.headers().any(|(name, _)| name.eq_ignore_ascii_case(wanted))
}

/// Reads bytes as everything that they could be.
fn read_all(bytes: &[u8]) {
    if let Some(Ok((head, _, _))) = reading(Request::read(bytes, 0)) {
        assert!(head.ends_with("\r\n\r\n"));
    }
    for method in ["GET", "HEAD"] {
        if let Ok(Some(answer)) = ResponseHead::read(bytes, 0, RequestSummary::by(method)) {
            assert!(!answer.for_client().is_empty());
        }
    }
    if let Ok(taken) = Body::new(Framing::Chunked).take(bytes) {
        assert!(taken <= bytes.len());
    }
}

proptest! {
    #[test]
    fn a_request_is_the_same_however_it_is_cut(head in head(), cuts in vec(any::<Index>(), 0..8)) {
        let whole = reading(Request::read(head.as_bytes(), 0));
        prop_assert!(whole.is_some());
        let (mut cut, mut seen) = (None, 0);
        for end in ends(&cuts, head.len()) {
            if cut.is_none() {
                cut = reading(Request::read(&head.as_bytes()[..end], seen));
                seen = end;
            }
        }
        prop_assert_eq!(cut, whole);
    }

    #[test]
    fn a_member_reads_the_same_request_without_what_was_for_this_hop(head in head()) {
        let Ok(Some(request)) = Request::read(head.as_bytes(), 0) else { return Ok(()) };
        let sent = written(&request.for_member(&forwarded()));
        let read = Request::read(sent.as_bytes(), 0).unwrap().unwrap();
        prop_assert_eq!(read.head_bytes, sent.len());
        prop_assert_eq!((read.method, read.target, read.host), (request.method, request.target, request.host));
        prop_assert_eq!((read.version, read.framing), (request.version, request.framing));
        prop_assert_eq!((read.upgrade, read.expects_continue), (request.upgrade, request.expects_continue));
        prop_assert!(read.persists);
        prop_assert_eq!(others(&read), others(&request));
        prop_assert!(!(has_name(&read, "Content-Length") && has_name(&read, "Transfer-Encoding")));
        for name in ["Keep-Alive", "TE", "Proxy-Connection", "Content_Length"] {
            prop_assert!(!has_name(&read, name), "{} in {:?}", name, sent);
        }
        prop_assert_eq!(has_name(&read, "Upgrade"), request.upgrade.is_some());
    }

    #[test]
    fn chunks_pass_as_they_are_however_they_are_cut(
        chunks in vec(vec(any::<u8>(), 1..40), 0..6), cuts in vec(any::<Index>(), 0..12),
    ) {
        let mut sent: Vec<u8> = Vec::new();
        for chunk in &chunks {
            sent.extend(format!("{:X};a=b\r\n", chunk.len()).into_bytes());
            sent.extend(chunk);
            sent.extend(b"\r\n");
        }
        sent.extend(b"0\r\nX-Sum: 1\r\n\r\n");
        let length = sent.len();
        sent.extend(b"GET /");

        let (mut buffer, mut passed): (Vec<u8>, Vec<u8>) = (Vec::new(), Vec::new());
        let (mut body, mut from) = (Body::new(Framing::Chunked), 0);
        for end in ends(&cuts, sent.len()) {
            buffer.extend(&sent[from..end]);
            from = end;
            let taken = body.take(&buffer).unwrap();
            passed.extend(buffer.drain(..taken));
        }
        prop_assert!(body.is_complete());
        prop_assert_eq!(&passed, &sent[..length]);
        prop_assert_eq!(buffer, b"GET /");
    }

    #[test]
    fn no_bytes_panic(bytes in vec(any::<u8>(), 0..200)) {
        read_all(&bytes);
    }

    #[test]
    fn no_changed_byte_panics(head in head(), at in any::<Index>(), byte in any::<u8>(), is_answer in any::<bool>()) {
        let text = if is_answer { format!("HTTP/1.1 200 {head}") } else { head };
        let mut bytes = text.into_bytes();
        let at = at.index(bytes.len());
        bytes[at] = byte;
        read_all(&bytes);
    }
}

#[test]
fn most_random_heads_are_read() {
    let mut runner = TestRunner::deterministic();
    let heads = (0..1_000).map(|_| head().new_tree(&mut runner).unwrap().current());
    let read = heads.filter(|head| Request::read(head.as_bytes(), 0).is_ok()).count();
    assert!((300..950).contains(&read), "{read}");
}
