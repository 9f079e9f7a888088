//! Clients that send what costs us something and them nothing. Their connections end, and nobody else notices.

use h2::Reason;

use super::raw::{CONTINUATION, Connection, GET, GOAWAY, HEADERS, PING, SETTINGS, WHOLE, cancel, frame};
use crate::workers::tests::site::{Member, Site};

/// Sends frames until the connection ends, and returns why the other side has ended it.
fn flood(site: &Site, frames: &[u8]) -> Option<Reason> {
    let mut connection = Connection::open(site);
    connection.send(frames);
    connection.until(|frame| frame.kind == GOAWAY).pop()?.reason()
}

#[test]
fn who_floods_is_cut_off_and_others_are_served() {
    let member = Member::new();
    let mut site = Site::new(&[&member]);
    let streams = (0..1_000).map(|number| number * 2 + 1);
    let resets = streams.flat_map(|stream| [frame(HEADERS, WHOLE, stream, GET), cancel(stream)].concat());
    // A header of 4,000 bytes that the table keeps, and then 12,000 times its index: 48 MB in one frame.
    let bomb = [GET, b"\x40\x01a\x7f\xa1\x1e", &[b'a'; 4_000], &[0xbe; 12_000]].concat();
    // A head without end, in which a name of 1 GiB begins.
    let endless = [&b"\x00\x7f\x80\xff\xff\xff\x03"[..], &[b'a'; 16_000]].concat();
    let more = frame(CONTINUATION, 0, 1, &[b'a'; 16_000]).repeat(50);
    let floods = [
        ("requests that are taken back", resets.collect()),
        ("PING", frame(PING, 0, 0, b"12345678").repeat(3_000)),
        ("SETTINGS", frame(SETTINGS, 0, 0, b"").repeat(3_000)),
        (
            "small parts of a head",
            [frame(HEADERS, 0, 1, GET), frame(CONTINUATION, 0, 1, b"").repeat(3_000)].concat(),
        ),
        ("a head that HPACK makes large", frame(HEADERS, WHOLE, 1, &bomb)),
    ];
    for (what, frames) in floods {
        assert_eq!(flood(&site, &frames), Some(Reason::ENHANCE_YOUR_CALM), "{what}");
    }
    assert!(flood(&site, &[frame(HEADERS, 0, 1, &endless), more].concat()).is_some());

    // Some requests may have reached the first member before they were taken back.
    let member = Member::new();
    site.serve(&[&member]);
    let mut client = site.client();
    client.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n");
    let mut there = member.accept();
    there.expect(site.forwarded("GET / HTTP/1.1\r\nHost: a\r\n"));
    there.send("HTTP/1.1 204 No Content\r\n\r\n");
    client.expect("HTTP/1.1 204 No Content\r\n\r\n");
}
