//! FiberLB's HTTP/1 codec. Each input is parsed as a request and as a response.

use std::net::Ipv4Addr;

use fiberlb_http::{
    Body, Forwarded, Framing, HEADERS_MAX, Part, Request, RequestSummary, ResponseHead, Scheme, Slices,
    repair_response_head,
};

use crate::input::packet_ends;

/// The most headers that forwarding adds. A message near the limit cannot be parsed a second time.
const ADDED_HEADERS_MAX: usize = 6;

pub(crate) fn check(input: &[u8]) -> bool {
    let mut is_accepted = check_request(input);
    let old_client = Request::read(b"GET / HTTP/1.0\r\n\r\n", 0).unwrap().unwrap().summary();
    let get = RequestSummary::for_method("GET");
    for summary in [get, get.upgrading(), RequestSummary::for_method("HEAD"), old_client] {
        is_accepted |= check_response(input, summary);
    }
    is_accepted
}

fn check_request(input: &[u8]) -> bool {
    let whole = Request::read(input, 0).ok().flatten();
    let split = read_in_packets(input, Request::read);
    let forwarded = Forwarded::new(Ipv4Addr::new(192, 0, 2, 7).into(), Scheme::Http, 80);
    let forward = |request: Request<'_>| (request.head_bytes, join(&request.for_member(&forwarded)));
    assert_eq!(whole.map(forward), split.map(forward), "packet boundaries have no effect");
    let Some(request) = whole else { return false };
    let (_, head) = forward(request);
    assert_unambiguous(&head);
    if request.headers().count() + ADDED_HEADERS_MAX <= HEADERS_MAX {
        let received = Request::read(&head, 0).expect("a valid request").expect("a complete request");
        assert_eq!(received.head_bytes, head.len());
        assert_eq!(received.method, request.method);
        assert_eq!(received.target, request.target);
        assert_eq!(received.host, request.host);
        assert_eq!(received.framing, request.framing);
        assert_eq!(received.upgrade, request.upgrade);
        assert!(received.persists, "the member's connection stays open");
        let mut clients = received.headers().filter(|(name, _)| name.eq_ignore_ascii_case("x-forwarded-for"));
        assert!(clients.next().is_some_and(|(_, value)| value.ends_with(b"192.0.2.7")));
        assert!(clients.next().is_none(), "a client cannot forge its address");
    }
    check_body(request.framing, &input[request.head_bytes..])
}

fn check_response(input: &[u8], summary: RequestSummary) -> bool {
    let whole = ResponseHead::read(input, 0, summary).ok().flatten();
    let split = read_in_packets(input, |buffer, scanned| ResponseHead::read(buffer, scanned, summary));
    let forward = |response: ResponseHead<'_>| (response.head_bytes, join(&response.for_client()));
    assert_eq!(whole.map(forward), split.map(forward), "packet boundaries have no effect");
    let repair = repair_response_head(input);
    let repaired = repair.as_ref().and_then(|(head, _)| ResponseHead::read(head, 0, summary).ok().flatten());
    if let Some(response) = whole {
        let repaired = repaired.expect("a valid head stays valid when it is repaired");
        assert_eq!((repaired.status, repaired.framing), (response.status, response.framing));
    }
    let Some((response, (_, head_bytes))) = whole.or(repaired).zip(repair.as_ref()) else { return false };
    let (_, head) = forward(response);
    if !head.is_empty() && response.headers().count() + ADDED_HEADERS_MAX <= HEADERS_MAX {
        assert_unambiguous(&head);
        let received =
            ResponseHead::read(&head, 0, summary).expect("a valid response").expect("a whole head");
        let framing = if response.needs_dechunking() { Framing::UntilClose } else { response.framing };
        assert_eq!((received.status, received.framing), (response.status, framing));
        assert_eq!(received.head_bytes, head.len());
    }
    check_body(response.framing, &input[*head_bytes..])
}

/// Calls `read` after each packet, as the proxy does, until it returns a head or an error.
fn read_in_packets<'a, T, E>(
    input: &'a [u8],
    read: impl Fn(&'a [u8], usize) -> Result<Option<T>, E>,
) -> Option<T> {
    let mut scanned = 0;
    for end in packet_ends(input) {
        if let Some(head) = read(&input[..end], scanned).ok()? {
            return Some(head);
        }
        scanned = end;
    }
    None
}

fn join(slices: &Slices<'_>) -> Vec<u8> {
    slices.iter().map(|slice| &**slice).collect::<Vec<&[u8]>>().concat()
}

/// Checks without `httparse` that a lenient parser would find the same lines and the same framing.
fn assert_unambiguous(head: &[u8]) {
    let text = String::from_utf8_lossy(head).to_ascii_lowercase();
    let lines = text.strip_suffix("\r\n\r\n").expect("a final empty line");
    let mut framing_headers = 0;
    for line in lines.split("\r\n") {
        assert!(!line.is_empty() && !line.starts_with([' ', '\t']), "{text:?}");
        assert!(!line.contains(['\r', '\n', '\0']), "{text:?}");
        let name = line.split(':').next().unwrap_or_default().trim();
        framing_headers += usize::from(matches!(name, "content-length" | "transfer-encoding"));
    }
    assert!(framing_headers <= 1, "{text:?}");
}

/// Returns whether the body is valid and complete.
fn check_body(framing: Framing, input: &[u8]) -> bool {
    let mut body = Body::new(framing);
    let whole = body.take(input).ok().map(|bytes| (bytes, body.is_complete()));
    let mut split_body = Body::new(framing);
    let split =
        packet_ends(input).try_fold(0, |start, end| Some(start + split_body.take(&input[start..end]).ok()?));
    assert_eq!(
        whole,
        split.map(|bytes| (bytes, split_body.is_complete())),
        "packet boundaries have no effect"
    );
    if framing == Framing::Chunked {
        check_chunks(input);
    }
    whole.is_some() && body.may_end_here()
}

/// The lenient decoder agrees with the strict one, and its output passes the strict one.
fn check_chunks(input: &[u8]) {
    let transcode = |is_chunked| {
        let mut body = Body::new(Framing::Chunked);
        let mut output = Vec::new();
        body.transcode(input, is_chunked, &mut output).ok()?;
        body.is_complete().then_some(output)
    };
    let data = transcode(false);
    if let Some(strict) = dechunk(input) {
        assert_eq!(data, Some(strict));
    }
    assert_eq!(transcode(true).and_then(|canonical| dechunk(&canonical)), data);
}

/// Returns the data of a valid and complete chunked body. Each size is compared with `httparse`'s.
fn dechunk(mut input: &[u8]) -> Option<Vec<u8>> {
    let mut body = Body::new(Framing::Chunked);
    let mut data = Vec::new();
    let mut expected_bytes = 0;
    while let Some((part, bytes)) = body.take_part(input).ok()? {
        let segment = input.split_off(..bytes)?;
        match part {
            Part::Data => data.extend(segment),
            Part::Framing if segment != b"\r\n" => {
                // httparse reads at most 16 digits, even if they are leading zeros.
                let zeros = segment.iter().take_while(|byte| **byte == b'0').count();
                let line = &segment[zeros.saturating_sub(1)..];
                let line = line.strip_prefix(b"0").filter(|rest| rest[0].is_ascii_hexdigit()).unwrap_or(line);
                let (length, size) = httparse::parse_chunk_size(line).expect("a chunk size").unwrap();
                assert_eq!(length, line.len());
                expected_bytes += size;
            }
            Part::Framing => assert_eq!(data.len() as u64, expected_bytes),
            Part::Trailers => assert!(Body::trailers(segment).all(|(name, _)| Body::may_trail(name))),
        }
    }
    body.is_complete().then_some(data)
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let messages = [
        "GET /a?b=c HTTP/1.1\r\nHost: example.com:8080\r\nX-Forwarded-For: 10.0.0.1\r\nTE: trailers\r\n\r\n",
        "\r\nOPTIONS * HTTP/1.0\r\nConnection: keep-alive, x-private\r\nX-Private: 1\r\nForwarded: for=a\r\n\r\n",
        "PUT http://[::1]:80/a HTTP/1.1\r\nHost: b\r\nExpect: 100-continue\r\nContent-Length: 2\r\n\r\nhi",
        "GET / HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: websocket\r\nContent_Length: 1\r\n\r\n",
        "POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n3;a=b\r\nabc\r\n0\r\nX-Sum: 1\r\n\r\n",
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nConnection: close\r\n\r\nA\r\n0123456789\r\n0\r\n\r\n",
        "HTTP/1.0 404 Not Found\r\nContent-Length: 1\r\nKeep-Alive: timeout=5\r\n\r\nx",
        "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n",
        "HTTP/1.1 426 Upgrade Required\nContent-Length: 1, 1\nUpgrade: h2c\n\nx",
    ];
    messages.map(Vec::from).into()
}
