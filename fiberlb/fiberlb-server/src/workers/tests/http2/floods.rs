//! Tests that HTTP/2 floods close the offending connection without affecting other clients.

use h2::Reason;

use super::raw::{CONTINUATION, Connection, END_FLAGS, GET, GOAWAY, HEADERS, PING, SETTINGS, cancel, frame};
use crate::workers::tests::fixture::{Member, Site};

/// Sends `frames` on a new connection, and returns the error code of the resulting GOAWAY.
fn flood(site: &Site, frames: &[u8]) -> Option<Reason> {
    let mut connection = Connection::open(site);
    connection.send(frames);
    connection.read_until(|frame| frame.kind == GOAWAY).pop()?.reason()
}

#[test]
fn flooding_client_is_disconnected_and_others_are_served() {
    let member = Member::new();
    let mut site = Site::new(&[&member]);
    let streams = (0..1_000).map(|number| number * 2 + 1);
    let resets = streams.flat_map(|stream| [frame(HEADERS, END_FLAGS, stream, GET), cancel(stream)].concat());
    // A 4,000-byte header added to the dynamic table and referenced 12,000 times: 48 MB in one frame.
    let bomb = [GET, b"\x40\x01a\x7f\xa1\x1e", &[b'a'; 4_000], &[0xbe; 12_000]].concat();
    // An unterminated header block that announces a 1 GiB name.
    let endless = [&b"\x00\x7f\x80\xff\xff\xff\x03"[..], &[b'a'; 16_000]].concat();
    let continuations = frame(CONTINUATION, 0, 1, &[b'a'; 16_000]).repeat(50);
    let floods = [
        ("rapid reset", resets.collect()),
        ("PING", frame(PING, 0, 0, b"12345678").repeat(3_000)),
        ("SETTINGS", frame(SETTINGS, 0, 0, b"").repeat(3_000)),
        (
            "empty CONTINUATION",
            [frame(HEADERS, 0, 1, GET), frame(CONTINUATION, 0, 1, b"").repeat(3_000)].concat(),
        ),
        ("HPACK bomb", frame(HEADERS, END_FLAGS, 1, &bomb)),
    ];
    for (attack, frames) in floods {
        assert_eq!(flood(&site, &frames), Some(Reason::ENHANCE_YOUR_CALM), "{attack}");
    }
    assert!(flood(&site, &[frame(HEADERS, 0, 1, &endless), continuations].concat()).is_some());

    // Use a new member, because some requests may have reached the first before they were reset.
    let member = Member::new();
    site.set_members(&[&member]);
    let mut client = site.client();
    client.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n");
    let mut upstream = member.accept();
    upstream.expect(site.forwarded("GET / HTTP/1.1\r\nHost: a\r\n"));
    upstream.send("HTTP/1.1 204 No Content\r\n\r\n");
    client.expect("HTTP/1.1 204 No Content\r\n\r\n");
}
