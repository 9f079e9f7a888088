//! What the server has to send, and when it must not.

use http::Request;

use super::{LARGE_BYTES, site};
use crate::workers::tests::http2::{
    Answer, Client,
    raw::{
        ACK, Connection, DATA, ENABLE_PUSH, Frame, GET, HEADER_TABLE_SIZE, HEADERS, INITIAL_WINDOW_SIZE,
        PING, PREFACE, SETTINGS, WHOLE, frame, request, setting, window_update,
    },
    run,
};

/// Of the connection and of each stream, until the client says otherwise.
const FIRST_WINDOW: usize = 65_535;

fn data_bytes(frames: &[Frame]) -> usize {
    frames.iter().filter(|frame| frame.kind == DATA).map(|frame| frame.data.len()).sum()
}

/// Sends frames, after which exactly so much data has to come.
#[track_caller]
fn lets_pass(connection: &mut Connection, frames: &[Vec<u8>], bytes: usize) {
    connection.send(&frames.concat());
    let mut arrived = Vec::new();
    while data_bytes(&arrived) < bytes {
        arrived.extend(connection.until(|frame| frame.kind == DATA));
    }
    arrived.extend(connection.until_calm());
    assert_eq!(data_bytes(&arrived), bytes);
    assert!(arrived.iter().all(|frame| frame.data.len() <= 1 << 14), "§4.2: a frame is too large");
}

fn large() -> Vec<u8> {
    frame(HEADERS, WHOLE, 1, &request("GET", "/large", &[]))
}

/// §3.4, §6.5.2 and §6.5.3.
#[test]
fn settings_come_first_and_each_is_acknowledged() {
    let site = site();
    let mut connection = Connection::silent(&site);
    connection.send(&[PREFACE, &frame(SETTINGS, 0, 0, b""), &setting(ENABLE_PUSH, 0)].concat());
    let frames = connection.until_calm();
    assert_eq!((frames[0].kind, frames[0].flags, frames[0].stream), (SETTINGS, 0, 0));
    assert!(!frames[0].data.chunks(6).any(|setting| setting == [0, 2, 0, 0, 0, 1]), "push is offered");
    assert_eq!(frames.iter().filter(|frame| (frame.kind, frame.flags) == (SETTINGS, ACK)).count(), 2);
}

/// §3.4. Who does not speak HTTP/2 need not be told so by it.
#[test]
fn wrong_preface_ends_the_connection() {
    let site = site();
    for begun in
        [b"PRI * HTTP/2.0\r\n\r\nXX\r\n\r\n".to_vec(), [PREFACE, &frame(HEADERS, WHOLE, 1, GET)].concat()]
    {
        let mut connection = Connection::silent(&site);
        connection.send(&begun);
        while let Some(frame) = connection.next().unwrap() {
            assert_ne!(frame.kind, HEADERS, "a request is answered");
        }
    }
}

/// §6.7.
#[test]
fn ping_is_answered_and_its_answer_is_not() {
    let site = site();
    let mut connection = Connection::open(&site);
    connection.send(&[frame(PING, ACK, 0, b"answered"), frame(PING, 0x16, 0, b"question")].concat());
    let frames = connection.until_calm();
    let pings: Vec<_> = frames.iter().filter(|frame| frame.kind == PING).collect();
    assert!(matches!(pings[..], [ping] if ping.flags == ACK && ping.data == b"question"), "{pings:?}");
}

/// §4.3.1.
#[test]
fn table_of_headers_shrinks_when_the_client_wants_it() {
    let site = site();
    let mut connection = Connection::open(&site);
    connection.send(&[setting(HEADER_TABLE_SIZE, 0), frame(HEADERS, WHOLE, 1, GET)].concat());
    let head = connection.until(|frame| frame.kind == HEADERS).pop().unwrap();
    assert_eq!(head.data[0], 0x20, "the size 0 is not told first");
}

/// §6.5.3, §6.9.1 and §6.9.2.
#[test]
fn data_keeps_within_the_window_of_its_stream() {
    let site = site();
    let mut connection = Connection::open(&site);
    let last_counts = frame(SETTINGS, 0, 0, &[0, 4, 0, 0, 0, 100, 0, 4, 0, 0, 0, 3]);
    lets_pass(&mut connection, &[last_counts, large()], 3);
    lets_pass(&mut connection, &[setting(INITIAL_WINDOW_SIZE, 5)], 2);
    // The window is at -4 then.
    lets_pass(&mut connection, &[setting(INITIAL_WINDOW_SIZE, 1), window_update(1, 4)], 0);
    lets_pass(&mut connection, &[window_update(1, 1)], 1);
}

/// §6.9.1.
#[test]
fn data_keeps_within_the_window_of_the_connection() {
    let site = site();
    let mut connection = Connection::open(&site);
    lets_pass(&mut connection, &[setting(INITIAL_WINDOW_SIZE, 1 << 20), large()], FIRST_WINDOW);
    lets_pass(&mut connection, &[window_update(0, 1 << 20)], LARGE_BYTES - FIRST_WINDOW);
}

/// §8.2, §8.2.3 and §8.3.1. The library's client refuses capitals in names.
#[test]
fn heads_are_translated_both_ways() {
    let site = site();
    let answer = run(async {
        let mut client = Client::connect(site.address).await;
        let request = Request::get("http://a:81/").header("cookie", "a=1").header("cookie", "b=2");
        Answer::read(client.requests.send_request(request.body(()).unwrap(), true).unwrap().0).await
    });
    let names: Vec<_> = answer.headers.keys().map(http::HeaderName::as_str).collect();
    assert_eq!(names, ["x-upper", "content-length"]);
    let expected = site.forwarded("GET / HTTP/1.1\r\nhost: a:81\r\ncookie: a=1; b=2\r\n");
    assert_eq!(String::from_utf8(answer.data).unwrap(), expected);
}
