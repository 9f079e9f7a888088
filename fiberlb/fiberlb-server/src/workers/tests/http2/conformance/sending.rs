//! Requirements on the frames that the server sends.

use http::Request;

use super::{LARGE_BYTES, site};
use crate::workers::tests::http2::{
    Client, FullResponse,
    raw::{
        ACK, Connection, DATA, ENABLE_PUSH, END_FLAGS, Frame, GET, HEADER_TABLE_SIZE, HEADERS,
        INITIAL_WINDOW_SIZE, PING, PREFACE, SETTINGS, frame, request, setting, window_update,
    },
    run,
};

/// The default flow control window of the connection and of each stream.
const DEFAULT_WINDOW: usize = 65_535;

fn data_bytes(frames: &[Frame]) -> usize {
    frames.iter().filter(|frame| frame.kind == DATA).map(|frame| frame.data.len()).sum()
}

/// Sends `frames` and asserts that exactly `bytes` of DATA arrive.
#[track_caller]
fn assert_releases(connection: &mut Connection, frames: &[Vec<u8>], bytes: usize) {
    connection.send(&frames.concat());
    let mut received = Vec::new();
    while data_bytes(&received) < bytes {
        received.extend(connection.read_until(|frame| frame.kind == DATA));
    }
    received.extend(connection.read_pending());
    assert_eq!(data_bytes(&received), bytes);
    assert!(received.iter().all(|frame| frame.data.len() <= 1 << 14), "§4.2: a frame is too large");
}

fn large_request() -> Vec<u8> {
    frame(HEADERS, END_FLAGS, 1, &request("GET", "/large", &[]))
}

/// §3.4, §6.5.2 and §6.5.3.
#[test]
fn settings_come_first_and_each_is_acknowledged() {
    let site = site();
    let mut connection = Connection::without_preface(&site);
    connection.send(&[PREFACE, &frame(SETTINGS, 0, 0, b""), &setting(ENABLE_PUSH, 0)].concat());
    let frames = connection.read_pending();
    assert_eq!((frames[0].kind, frames[0].flags, frames[0].stream), (SETTINGS, 0, 0));
    assert!(!frames[0].data.chunks(6).any(|setting| setting == [0, 2, 0, 0, 0, 1]), "push is offered");
    assert_eq!(frames.iter().filter(|frame| (frame.kind, frame.flags) == (SETTINGS, ACK)).count(), 2);
}

/// §3.4. GOAWAY is optional here, because the peer may not be using HTTP/2.
#[test]
fn invalid_preface_closes_connection() {
    let site = site();
    for preface in
        [b"PRI * HTTP/2.0\r\n\r\nXX\r\n\r\n".to_vec(), [PREFACE, &frame(HEADERS, END_FLAGS, 1, GET)].concat()]
    {
        let mut connection = Connection::without_preface(&site);
        connection.send(&preface);
        while let Some(frame) = connection.next().unwrap() {
            assert_ne!(frame.kind, HEADERS, "the request must not be served");
        }
    }
}

/// §6.7.
#[test]
fn ping_is_acknowledged_but_ping_ack_is_not() {
    let site = site();
    let mut connection = Connection::open(&site);
    connection.send(&[frame(PING, ACK, 0, b"answered"), frame(PING, 0x16, 0, b"question")].concat());
    let frames = connection.read_pending();
    let pings: Vec<_> = frames.iter().filter(|frame| frame.kind == PING).collect();
    assert!(matches!(pings[..], [ping] if ping.flags == ACK && ping.data == b"question"), "{pings:?}");
}

/// §4.3.1.
#[test]
fn header_table_size_setting_is_applied() {
    let site = site();
    let mut connection = Connection::open(&site);
    connection.send(&[setting(HEADER_TABLE_SIZE, 0), frame(HEADERS, END_FLAGS, 1, GET)].concat());
    let head = connection.read_until(|frame| frame.kind == HEADERS).pop().unwrap();
    assert_eq!(head.data[0], 0x20, "the block must start with a table size update to 0");
}

/// §6.5.3, §6.9.1 and §6.9.2.
#[test]
fn data_respects_stream_window() {
    let site = site();
    let mut connection = Connection::open(&site);
    let last_value_wins = frame(SETTINGS, 0, 0, &[0, 4, 0, 0, 0, 100, 0, 4, 0, 0, 0, 3]);
    assert_releases(&mut connection, &[last_value_wins, large_request()], 3);
    assert_releases(&mut connection, &[setting(INITIAL_WINDOW_SIZE, 5)], 2);
    // The new setting makes the window -4.
    assert_releases(&mut connection, &[setting(INITIAL_WINDOW_SIZE, 1), window_update(1, 4)], 0);
    assert_releases(&mut connection, &[window_update(1, 1)], 1);
}

/// §6.9.1.
#[test]
fn data_respects_connection_window() {
    let site = site();
    let mut connection = Connection::open(&site);
    assert_releases(
        &mut connection,
        &[setting(INITIAL_WINDOW_SIZE, 1 << 20), large_request()],
        DEFAULT_WINDOW,
    );
    assert_releases(&mut connection, &[window_update(0, 1 << 20)], LARGE_BYTES - DEFAULT_WINDOW);
}

/// §8.2, §8.2.3 and §8.3.1. The `h2` client rejects upper-case header names, so this also checks lowercasing.
#[test]
fn heads_are_translated_both_ways() {
    let site = site();
    let response = run(async {
        let mut client = Client::connect(site.address).await;
        let request = Request::get("http://a:81/").header("cookie", "a=1").header("cookie", "b=2");
        let response = client.sender.send_request(request.body(()).unwrap(), true).unwrap().0;
        FullResponse::read(response).await
    });
    let names: Vec<_> = response.headers.keys().map(http::HeaderName::as_str).collect();
    assert_eq!(names, ["x-upper", "content-length"]);
    let expected = site.forwarded("GET / HTTP/1.1\r\nhost: a:81\r\ncookie: a=1; b=2\r\n");
    assert_eq!(String::from_utf8(response.body).unwrap(), expected);
}
