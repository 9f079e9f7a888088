//! Answers of members and what clients get of them, and our own.

use fiberlb_http::{Fault, Framing, Refusal, Reply, Request, RequestSummary, ResponseHead};

use crate::written;

/// Requests to which the answers below belong, by their first letter.
const ASKED: [(char, &str); 5] = [
    ('G', "GET / HTTP/1.1\r\nHost: a\r\n\r\n"),
    ('H', "HEAD / HTTP/1.1\r\nHost: a\r\n\r\n"),
    ('U', "GET / HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n"),
    ('L', "GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n"),
    ('0', "GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n"),
];

/// What was asked, what a member answers and the client gets as it is, and where the data ends.
const UNCHANGED: &[(char, &str, Framing)] = &[
    ('G', "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n", Framing::Length(5)),
    ('G', "HTTP/1.1 200\r\nTransfer-Encoding: Chunked\r\n\r\n", Framing::Chunked),
    ('G', "HTTP/1.1 999 \r\nContent-Length: 0\r\n\r\n", Framing::Length(0)),
    // No data follows, whatever the headers say.
    ('G', "HTTP/1.1 304 Not Modified\r\nContent-Length: 5\r\n\r\n", Framing::Length(0)),
    ('H', "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n", Framing::Length(0)),
    ('H', "HTTP/1.1 200 OK\r\n\r\n", Framing::Length(0)),
    // Headers of requests mean nothing here.
    ('G', "HTTP/1.1 204 No Content\r\nHost: a\r\nHost: b\r\nX-Forwarded-For: c\r\n\r\n", Framing::Length(0)),
    // An upgrade that was declined.
    ('U', "HTTP/1.1 400 Bad Request\r\nContent-Length: 5\r\n\r\n", Framing::Length(5)),
];

/// What was asked, what a member answers, what the client gets instead, and where the data ends.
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
    // Without a length, the data ends with the connection, and so does the client's.
    ('G', "HTTP/1.1 200 OK\r\n\r\n", "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n", Framing::UntilClose),
    // Where no data can follow, no length is passed that would promise some.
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
    // Other protocols.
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
    // What the client has to know of its connection.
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

/// What was asked, and answers that nobody can be given.
const REFUSED: &[(char, &str, Fault)] = &[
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

fn asked(by: char) -> RequestSummary {
    let (_, request) = ASKED.iter().find(|(name, _)| *name == by).unwrap();
    Request::read(request.as_bytes(), 0).unwrap().unwrap().asked()
}

#[test]
fn an_answer_passes_as_the_client_can_read_it() {
    let unchanged = UNCHANGED.iter().map(|(by, head, framing)| (by, head, head, framing));
    let changed = CHANGED.iter().map(|(by, arrived, expected, framing)| (by, arrived, expected, framing));
    for (by, arrived, expected, framing) in unchanged.chain(changed) {
        let answer = ResponseHead::read(arrived.as_bytes(), 0, asked(*by)).unwrap().unwrap();
        assert_eq!(written(&answer.for_client()), *expected, "{by} {arrived:?}");
        assert_eq!((answer.framing, answer.head_bytes), (*framing, arrived.len()), "{by} {arrived:?}");
    }
}

#[test]
fn an_answer_with_two_readings_is_refused() {
    for (by, arrived, fault) in REFUSED {
        let refusal = Refusal { fault: *fault, reply: Reply::BadGateway };
        assert_eq!(
            ResponseHead::read(arrived.as_bytes(), 0, asked(*by)).unwrap_err(),
            refusal,
            "{by} {arrived:?}"
        );
    }
}

#[test]
fn connections_go_on_where_both_sides_know_where_the_answer_ends() {
    let keeps = |by, head: &str| {
        let answer = ResponseHead::read(head.as_bytes(), 0, asked(by)).unwrap().unwrap();
        (answer.keeps_member, answer.keeps_client)
    };
    assert_eq!(keeps('G', "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n"), (true, true));
    assert_eq!(keeps('L', "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n"), (true, false));
    assert_eq!(
        keeps('G', "HTTP/1.1 200 OK\r\nContent-Length: 5\r\nConnection: close\r\n\r\n"),
        (false, true)
    );
    assert_eq!(keeps('G', "HTTP/1.0 200 OK\r\nContent-Length: 5\r\n\r\n"), (false, true));
    assert_eq!(
        keeps('0', "HTTP/1.0 200 OK\r\nContent-Length: 5\r\nConnection: Keep-Alive\r\n\r\n"),
        (true, true)
    );
    assert_eq!(keeps('G', "HTTP/1.1 200 OK\r\n\r\n"), (false, false));
}

#[test]
fn who_ends_a_connection_says_so() {
    let head = b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n";
    let mut answer = ResponseHead::read(head, 0, RequestSummary::by("GET")).unwrap().unwrap();
    assert_eq!(answer.for_client().len(), 1);
    answer.keeps_client = false;
    assert!(written(&answer.for_client()).ends_with("\r\nConnection: close\r\n\r\n"));
}

#[test]
fn headers_of_ours_stand_behind_those_of_the_member() {
    for (by, end) in [('G', ""), ('L', "Connection: close\r\n"), ('0', "Connection: keep-alive\r\n")] {
        let head = "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n";
        let arrived = format!("{head}\r\n");
        let answer = ResponseHead::read(arrived.as_bytes(), 0, asked(by)).unwrap().unwrap();
        let added = written(&answer.for_client_with("X-Own: 1\r\n"));
        assert_eq!(added, format!("{head}X-Own: 1\r\n{end}\r\n"));
    }
}

#[test]
fn header_of_ours_takes_the_place_of_the_members() {
    let head = b"HTTP/1.1 200 OK\r\nX-Own: 1\r\nContent-Length: 5\r\nx-own: 2\r\n\r\n";
    let mut answer = ResponseHead::read(head, 0, RequestSummary::by("GET")).unwrap().unwrap();
    answer.leave_out("X-Own");
    let expected = "HTTP/1.1 200 OK\r\nContent-Length: 5\r\nX-Own: 3\r\n\r\n";
    assert_eq!(written(&answer.for_client_with("X-Own: 3\r\n")), expected);
}

#[test]
fn our_own_answers_are_whole() {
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
        let answer = ResponseHead::read(reply.bytes(), 0, RequestSummary::by("GET")).unwrap().unwrap();
        assert_eq!((answer.status, answer.keeps_member), (reply.status(), false));
        let data = &reply.bytes()[answer.head_bytes..];
        assert_eq!(answer.framing, Framing::Length(data.len().try_into().unwrap()), "{reply:?}");
        assert_eq!(reply.head(), &reply.bytes()[..answer.head_bytes]);
    }
}

#[test]
fn sloppy_chunks_are_transcoded_however_they_are_split() {
    let sloppy = b"2  \r\nok\r\n1 ;a=b\n\n\n0\n\n";
    for (is_chunked, expected) in [(true, "2\r\nok\r\n1\r\n\n\r\n0\r\n\r\n"), (false, "ok\n")] {
        for size in 1..=sloppy.len() {
            let (mut body, mut buffer, mut output) =
                (fiberlb_http::Body::new(Framing::Chunked), Vec::new(), Vec::new());
            for packet in sloppy.chunks(size) {
                buffer.extend_from_slice(packet);
                buffer.drain(..body.transcode(&buffer, is_chunked, &mut output).unwrap());
            }
            assert!(body.is_complete() && buffer.is_empty());
            assert_eq!(output, expected.as_bytes());
        }
    }
}
