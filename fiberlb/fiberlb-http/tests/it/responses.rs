//! Parsing and forwarding of member responses, and the proxy's own error responses.

use fiberlb_http::{Fault, Framing, HeadError, Reply, Request, RequestSummary, ResponseHead};

use crate::join_slices;

/// The requests that the tables below refer to by a one-character key.
const REQUESTS: [(char, &str); 5] = [
    ('G', "GET / HTTP/1.1\r\nHost: a\r\n\r\n"),
    ('H', "HEAD / HTTP/1.1\r\nHost: a\r\n\r\n"),
    ('U', "GET / HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n"),
    ('L', "GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n"),
    ('0', "GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n"),
];

/// The request key, a response that is forwarded unchanged, and its framing.
const UNCHANGED: &[(char, &str, Framing)] = &[
    ('G', "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n", Framing::Length(5)),
    ('G', "HTTP/1.1 200\r\nTransfer-Encoding: Chunked\r\n\r\n", Framing::Chunked),
    ('G', "HTTP/1.1 999 \r\nContent-Length: 0\r\n\r\n", Framing::Length(0)),
    // These have no body, regardless of their headers.
    ('G', "HTTP/1.1 304 Not Modified\r\nContent-Length: 5\r\n\r\n", Framing::Length(0)),
    ('H', "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n", Framing::Length(0)),
    ('H', "HTTP/1.1 200 OK\r\n\r\n", Framing::Length(0)),
    // Request headers are not interpreted in a response.
    ('G', "HTTP/1.1 204 No Content\r\nHost: a\r\nHost: b\r\nX-Forwarded-For: c\r\n\r\n", Framing::Length(0)),
    // An upgrade that was declined.
    ('U', "HTTP/1.1 400 Bad Request\r\nContent-Length: 5\r\n\r\n", Framing::Length(5)),
];

/// The request key, the member's response, the head that the client receives, and the framing.
const CHANGED: &[(char, &str, &str, Framing)] = &[
    (
        'G',
        "HTTP/1.1 200 OK\r\nConnection: keep-alive, x-own\r\nX-Own: 1\r\nUpgrade: h2\r\nContent-Length: 0\r\n\r\n",
        "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n",
        Framing::Length(0),
    ),
    (
        'G',
        "HTTP/1.0 200 OK\r\nContent-Length: 5\r\n\r\n",
        "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n",
        Framing::Length(5),
    ),
    // Without a length, the body is close-delimited, so the client's connection closes too.
    ('G', "HTTP/1.1 200 OK\r\n\r\n", "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n", Framing::UntilClose),
    // Framing headers are dropped from responses that cannot have a body.
    (
        'G',
        "HTTP/1.1 204 No Content\r\nContent-Length: 5\r\n\r\n",
        "HTTP/1.1 204 No Content\r\n\r\n",
        Framing::Length(0),
    ),
    (
        'G',
        "HTTP/1.1 103 Early Hints\r\nLink: a\r\nTransfer-Encoding: chunked\r\n\r\n",
        "HTTP/1.1 103 Early Hints\r\nLink: a\r\n\r\n",
        Framing::Length(0),
    ),
    // Protocol upgrades.
    (
        'U',
        "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n",
        "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: upgrade\r\n\r\n",
        Framing::Tunnel,
    ),
    (
        'L',
        "HTTP/1.1 426 Upgrade Required\r\nUpgrade: websocket\r\nContent-Length: 0\r\n\r\n",
        "HTTP/1.1 426 Upgrade Required\r\nUpgrade: websocket\r\nContent-Length: 0\r\nConnection: upgrade, close\r\n\r\n",
        Framing::Length(0),
    ),
    // The `Connection` header for the client.
    (
        'L',
        "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n",
        "HTTP/1.1 200 OK\r\nContent-Length: 5\r\nConnection: close\r\n\r\n",
        Framing::Length(5),
    ),
    (
        '0',
        "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n",
        "HTTP/1.1 200 OK\r\nContent-Length: 5\r\nConnection: keep-alive\r\n\r\n",
        Framing::Length(5),
    ),
    (
        '0',
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n",
        "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n",
        Framing::Chunked,
    ),
    ('0', "HTTP/1.1 100 Continue\r\n\r\n", "", Framing::Length(0)),
];

/// The request key, a response that must be rejected, and the reason.
const REJECTED: &[(char, &str, Fault)] = &[
    ('G', "\r\nHTTP/1.1 200 OK\r\n\r\n", Fault::FirstLine),
    ('G', "HTTP/2 200\r\n\r\n", Fault::FirstLine),
    ('G', "HTTP/1.1 20 OK\r\n\r\n", Fault::FirstLine),
    ('G', "HTTP/1.1 099 OK\r\n\r\n", Fault::FirstLine),
    ('G', "HTTP/1.1  200 OK\r\n\r\n", Fault::FirstLine),
    ('G', "220 mail.example ESMTP\r\n", Fault::FirstLine),
    ('G', "HTTP/1.1 200 OK\nContent-Length: 5\n\n", Fault::LineBreak),
    ('G', "HTTP/1.1 200 OK\r\nContent-Length : 5\r\n\r\n", Fault::HeaderName),
    ('G', "HTTP/1.1 200 OK\r\nSet-Cookie: a\r\n b\r\n\r\n", Fault::HeaderName),
    ('G', "HTTP/1.1 200 OK\r\nContent-Length: 5\r\nContent-Length: 5\r\n\r\n", Fault::ContentLength),
    ('G', "HTTP/1.1 200 OK\r\nContent-Length: 5\r\nTransfer-Encoding: chunked\r\n\r\n", Fault::TwoFramings),
    ('G', "HTTP/1.1 200 OK\r\nTransfer-Encoding: gzip, chunked\r\n\r\n", Fault::TransferEncoding),
    ('G', "HTTP/1.0 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n", Fault::TransferEncoding),
    (
        'G',
        "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n",
        Fault::Switch,
    ),
    ('U', "HTTP/1.1 101 Switching Protocols\r\n\r\n", Fault::Switch),
    ('U', "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: h2c\r\n\r\n", Fault::Switch),
];

fn request_summary(key: char) -> RequestSummary {
    let (_, request) = REQUESTS.iter().find(|(name, _)| *name == key).unwrap();
    Request::read(request.as_bytes(), 0).unwrap().unwrap().summary()
}

#[test]
fn responses_are_rewritten_for_the_client() {
    let unchanged = UNCHANGED.iter().map(|(key, head, framing)| (key, head, head, framing));
    let changed = CHANGED.iter().map(|(key, received, expected, framing)| (key, received, expected, framing));
    for (key, received, expected, framing) in unchanged.chain(changed) {
        let response = ResponseHead::read(received.as_bytes(), 0, request_summary(*key)).unwrap().unwrap();
        assert_eq!(join_slices(&response.for_client()), *expected, "{key} {received:?}");
        assert_eq!((response.framing, response.head_bytes), (*framing, received.len()), "{key} {received:?}");
    }
}

#[test]
fn ambiguous_responses_are_rejected() {
    for (key, received, fault) in REJECTED {
        let error = HeadError { fault: *fault, reply: Reply::BadGateway };
        assert_eq!(
            ResponseHead::read(received.as_bytes(), 0, request_summary(*key)).unwrap_err(),
            error,
            "{key} {received:?}"
        );
    }
}

#[test]
fn connection_reuse_follows_framing_and_headers() {
    let reusable = |key, head: &str| {
        let response = ResponseHead::read(head.as_bytes(), 0, request_summary(key)).unwrap().unwrap();
        (response.keeps_member, response.keeps_client)
    };
    assert_eq!(reusable('G', "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n"), (true, true));
    assert_eq!(reusable('L', "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n"), (true, false));
    assert_eq!(
        reusable('G', "HTTP/1.1 200 OK\r\nContent-Length: 5\r\nConnection: close\r\n\r\n"),
        (false, true)
    );
    assert_eq!(reusable('G', "HTTP/1.0 200 OK\r\nContent-Length: 5\r\n\r\n"), (false, true));
    assert_eq!(
        reusable('0', "HTTP/1.0 200 OK\r\nContent-Length: 5\r\nConnection: Keep-Alive\r\n\r\n"),
        (true, true)
    );
    assert_eq!(reusable('G', "HTTP/1.1 200 OK\r\n\r\n"), (false, false));
}

#[test]
fn clearing_keeps_client_adds_connection_close() {
    let head = b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n";
    let mut response = ResponseHead::read(head, 0, RequestSummary::for_method("GET")).unwrap().unwrap();
    assert_eq!(response.for_client().len(), 1);
    response.keeps_client = false;
    assert!(join_slices(&response.for_client()).ends_with("\r\nConnection: close\r\n\r\n"));
}

#[test]
fn added_headers_follow_member_headers() {
    for (key, end) in [('G', ""), ('L', "Connection: close\r\n"), ('0', "Connection: keep-alive\r\n")] {
        let head = "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n";
        let received = format!("{head}\r\n");
        let response = ResponseHead::read(received.as_bytes(), 0, request_summary(key)).unwrap().unwrap();
        let output = join_slices(&response.for_client_with("X-Own: 1\r\n"));
        assert_eq!(output, format!("{head}X-Own: 1\r\n{end}\r\n"));
    }
}

#[test]
fn leave_out_replaces_member_header() {
    let head = b"HTTP/1.1 200 OK\r\nX-Own: 1\r\nContent-Length: 5\r\nx-own: 2\r\n\r\n";
    let mut response = ResponseHead::read(head, 0, RequestSummary::for_method("GET")).unwrap().unwrap();
    response.leave_out("X-Own");
    let expected = "HTTP/1.1 200 OK\r\nContent-Length: 5\r\nX-Own: 3\r\n\r\n";
    assert_eq!(join_slices(&response.for_client_with("X-Own: 3\r\n")), expected);
}

#[test]
fn built_in_replies_are_well_formed() {
    for reply in [
        Reply::BadRequest,
        Reply::RequestTimeout,
        Reply::ContentTooLarge,
        Reply::HeadTooLarge,
        Reply::BadGateway,
        Reply::Unavailable,
        Reply::GatewayTimeout,
        Reply::VersionNotSupported,
    ] {
        let response =
            ResponseHead::read(reply.bytes(), 0, RequestSummary::for_method("GET")).unwrap().unwrap();
        assert_eq!((response.status, response.keeps_member), (reply.status(), false));
        let data = &reply.bytes()[response.head_bytes..];
        assert_eq!(response.framing, Framing::Length(data.len().try_into().unwrap()), "{reply:?}");
        assert_eq!(reply.head(), &reply.bytes()[..response.head_bytes]);
    }
}

#[test]
fn sloppy_chunks_are_transcoded_however_they_are_split() {
    let sloppy = b"2  \r\nok\r\n1 ;a=b\n\n\n0\n\n";
    for (is_chunked, expected) in [(true, "2\r\nok\r\n1\r\n\n\r\n0\r\n\r\n"), (false, "ok\n")] {
        for size in 1..=sloppy.len() {
            let mut body = fiberlb_http::Body::new(Framing::Chunked);
            let mut buffer = Vec::new();
            let mut output = Vec::new();
            for packet in sloppy.chunks(size) {
                buffer.extend_from_slice(packet);
                buffer.drain(..body.transcode(&buffer, is_chunked, &mut output).unwrap());
            }
            assert!(body.is_complete() && buffer.is_empty());
            assert_eq!(output, expected.as_bytes());
        }
    }
}
