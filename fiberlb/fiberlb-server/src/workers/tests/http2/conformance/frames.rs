//! Frames of each type that are wrong in themselves, or only odd (RFC 9113 §4 to §7).

use h2::Reason;

use super::{Then, hold};
use crate::workers::tests::http2::raw::{
    ACK, CONTINUATION, DATA, ENABLE_PUSH, END_HEADERS, END_STREAM, GET, GOAWAY, HEADERS, INITIAL_WINDOW_SIZE,
    MAX_FRAME_SIZE, PADDED, PING, PRIORITY, PUSH_PROMISE, RST_STREAM, SETTINGS, WHOLE, WINDOW_UPDATE, cancel,
    frame, request, setting, window_update,
};

const PROTOCOL: Then = Then::ConnectionError(Reason::PROTOCOL_ERROR);
const SIZE: Then = Then::ConnectionError(Reason::FRAME_SIZE_ERROR);
const COMPRESSION: Then = Then::ConnectionError(Reason::COMPRESSION_ERROR);
const FLOW: Then = Then::ConnectionError(Reason::FLOW_CONTROL_ERROR);
/// Of a frame, unless the receiver allows more.
const BYTES_MAX: usize = 1 << 14;
const WINDOW_MAX: u32 = (1 << 31) - 1;
const RESERVED_BIT: u32 = 1 << 31;
const UNKNOWN: u8 = 0xfa;
const HAS_PRIORITY: u8 = 0x20;

/// A request on stream 1 whose data is still to come.
fn post() -> Vec<u8> {
    frame(HEADERS, END_HEADERS, 1, &request("POST", "/", &[]))
}

#[test]
#[rustfmt::skip]
fn frames_have_a_size_and_what_is_unknown_of_them_is_ignored() {
    let data = |bytes| frame(DATA, END_STREAM, 1, &vec![b'a'; bytes]);
    let long_head = [GET, &b"\x00\x01a\x01b".repeat(BYTES_MAX / 5)].concat();
    hold(vec![
        ("4.1", "an unknown type", vec![frame(UNKNOWN, 0, 0, b"abc")], Then::Nothing),
        ("4.1", "an unknown type on a stream", vec![post(), frame(UNKNOWN, 0, 1, b"a"), data(1)], Then::Served),
        ("4.1", "unknown flags", vec![frame(HEADERS, WHOLE | 0xd2, 1, GET)], Then::Served),
        ("4.1", "the reserved bit", vec![frame(HEADERS, WHOLE, RESERVED_BIT | 1, GET)], Then::Served),
        ("4.2", "as much data as a frame may have", vec![post(), data(BYTES_MAX)], Then::Served),
        ("4.2", "a byte more", vec![post(), data(BYTES_MAX + 1)], Then::StreamError(Reason::FRAME_SIZE_ERROR)),
        ("4.2", "too long a frame of headers", vec![frame(HEADERS, WHOLE, 1, &long_head)], SIZE),
        ("4.2", "headers too short for their priority", vec![frame(HEADERS, WHOLE | HAS_PRIORITY, 1, b"ab")], SIZE),
        ("4.2", "too short a GOAWAY", vec![frame(GOAWAY, 0, 0, &[0; 7])], SIZE),
        ("7", "an unknown error code", vec![post(), frame(RST_STREAM, 0, 1, &[0, 0, 0, 0xff])], Then::Nothing),
    ]);
}

#[test]
#[rustfmt::skip]
fn blocks_of_headers_come_in_one_piece_and_can_be_decoded() {
    let (first, rest) = GET.split_at(2);
    let begun = || frame(HEADERS, END_STREAM, 1, first);
    let (more, last) = (|| frame(CONTINUATION, 0, 1, b""), || frame(CONTINUATION, END_HEADERS, 1, rest));
    let between = |other| vec![begun(), other, last()];
    let head = |parts: &[&[u8]]| vec![frame(HEADERS, WHOLE, 1, &parts.concat())];
    hold(vec![
        ("6.10", "a block in three frames", between(more()), Then::Served),
        ("4.3", "PRIORITY within it", between(frame(PRIORITY, 0, 1, &[0; 5])), PROTOCOL),
        ("4.3", "another request within it", between(frame(HEADERS, WHOLE, 3, GET)), PROTOCOL),
        ("5.5", "an unknown type within it", between(frame(UNKNOWN, 0, 1, b"")), PROTOCOL),
        ("6.2", "DATA within it", between(frame(DATA, 0, 1, b"a")), PROTOCOL),
        ("6.10", "PING behind CONTINUATION", vec![begun(), more(), frame(PING, 0, 0, &[0; 8])], PROTOCOL),
        ("6.10", "its end on another stream", vec![begun(), frame(CONTINUATION, END_HEADERS, 3, rest)], PROTOCOL),
        ("6.10", "its end on stream 0", vec![begun(), frame(CONTINUATION, END_HEADERS, 0, rest)], PROTOCOL),
        ("6.10", "CONTINUATION behind whole headers", vec![post(), last()], PROTOCOL),
        ("6.10", "CONTINUATION behind the last one", vec![frame(HEADERS, 0, 1, first), last(), last()], PROTOCOL),
        ("6.10", "CONTINUATION behind DATA", vec![post(), frame(DATA, 0, 1, b"a"), last()], PROTOCOL),
        ("4.3", "a block that is cut off", head(&[GET, b"\x40"]), COMPRESSION),
        ("4.3", "the index 0", head(&[GET, b"\x80"]), COMPRESSION),
        ("4.3", "an index behind the tables", head(&[GET, b"\xc6"]), COMPRESSION),
        ("4.3", "a table larger than allowed", head(&[b"\x3f\xe2\x1f", GET]), COMPRESSION),
        ("4.3", "a new size of the table behind a header", head(&[GET, b"\x21"]), COMPRESSION),
        ("4.3", "Huffman's code padded with zeros", head(&[GET, b"\x00\x01a\x81\x18"]), COMPRESSION),
        ("4.3", "Huffman's code with its end in it", head(&[GET, b"\x00\x01a\x84\xff\xff\xff\xff"]), COMPRESSION),
    ]);
}

#[test]
#[rustfmt::skip]
fn frames_of_streams_are_on_a_stream_and_have_their_form() {
    let padded = |kind, flags, padding: u8, data: &[u8]| frame(kind, flags | PADDED, 1, &[&[padding], data].concat());
    let with_priority = [&[0, 0, 0, 0, 255], GET].concat();
    hold(vec![
        ("6.1", "DATA on stream 0", vec![frame(DATA, END_STREAM, 0, b"a")], PROTOCOL),
        ("6.1", "DATA with padding", vec![post(), padded(DATA, END_STREAM, 2, b"a\0\0")], Then::Served),
        ("6.1", "more padding than DATA has", vec![post(), padded(DATA, END_STREAM, 4, b"a\0\0")], PROTOCOL),
        ("6.2", "HEADERS on stream 0", vec![frame(HEADERS, WHOLE, 0, GET)], PROTOCOL),
        ("6.2", "HEADERS with padding", vec![padded(HEADERS, WHOLE, 2, &[GET, b"\0\0"].concat())], Then::Served),
        ("6.2", "more padding than HEADERS has", vec![padded(HEADERS, WHOLE, 7, GET)], PROTOCOL),
        ("6.2", "HEADERS with a priority", vec![frame(HEADERS, WHOLE | HAS_PRIORITY, 1, &with_priority)], Then::Served),
        ("6.3", "PRIORITY on stream 0", vec![frame(PRIORITY, 0, 0, &[0, 0, 0, 1, 0])], PROTOCOL),
        ("6.3", "too short a PRIORITY", vec![post(), frame(PRIORITY, 0, 1, &[0; 4])], Then::StreamError(Reason::FRAME_SIZE_ERROR)),
        ("6.4", "RST_STREAM on stream 0", vec![cancel(0)], PROTOCOL),
        ("6.4", "too short a RST_STREAM", vec![post(), frame(RST_STREAM, 0, 1, &[0; 3])], SIZE),
        ("8.4", "PUSH_PROMISE", vec![post(), frame(PUSH_PROMISE, END_HEADERS, 1, &[&[0, 0, 0, 2], GET].concat())], PROTOCOL),
    ]);
}

#[test]
#[rustfmt::skip]
fn frames_of_the_connection_are_on_stream_0_and_have_their_form() {
    hold(vec![
        ("6.5", "an acknowledgement with settings", vec![frame(SETTINGS, ACK, 0, &[0, 3, 0, 0, 0, 1])], SIZE),
        ("6.5", "SETTINGS on a stream", vec![frame(SETTINGS, 0, 1, b"")], PROTOCOL),
        ("6.5", "half a setting", vec![frame(SETTINGS, 0, 0, &[0, 3, 0])], SIZE),
        ("6.5.2", "a push that is neither on nor off", vec![setting(ENABLE_PUSH, 2)], PROTOCOL),
        ("6.5.2", "too large a first window", vec![setting(INITIAL_WINDOW_SIZE, WINDOW_MAX + 1)], FLOW),
        ("6.5.2", "too small frames", vec![setting(MAX_FRAME_SIZE, (1 << 14) - 1)], PROTOCOL),
        ("6.5.2", "too large frames", vec![setting(MAX_FRAME_SIZE, 1 << 24)], PROTOCOL),
        ("6.5.2", "an unknown setting", vec![setting(0xff, 1)], Then::Nothing),
        ("6.7", "PING on a stream", vec![frame(PING, 0, 1, &[0; 8])], PROTOCOL),
        ("6.7", "too short a PING", vec![frame(PING, 0, 0, &[0; 6])], SIZE),
        ("6.8", "GOAWAY on a stream", vec![frame(GOAWAY, 0, 1, &[0; 8])], PROTOCOL),
    ]);
}

#[test]
#[rustfmt::skip]
fn windows_grow_by_something_and_not_beyond_their_limit() {
    let full = window_update(1, WINDOW_MAX - 65_535);
    hold(vec![
        ("6.9", "nothing more for the connection", vec![window_update(0, 0)], PROTOCOL),
        ("6.9", "nothing more for a stream", vec![post(), window_update(1, 0)], Then::StreamError(Reason::PROTOCOL_ERROR)),
        ("6.9", "too short a WINDOW_UPDATE", vec![frame(WINDOW_UPDATE, 0, 0, &[0, 0, 1])], SIZE),
        ("6.9", "its reserved bit", vec![window_update(0, RESERVED_BIT | 1)], Then::Nothing),
        ("6.9.1", "too much for the connection", vec![window_update(0, WINDOW_MAX)], FLOW),
        ("6.9.1", "too much for a stream", vec![post(), window_update(1, WINDOW_MAX)], Then::StreamError(Reason::FLOW_CONTROL_ERROR)),
        ("6.9.2", "too much by a setting", vec![post(), full, setting(INITIAL_WINDOW_SIZE, 65_536)], FLOW),
    ]);
}
