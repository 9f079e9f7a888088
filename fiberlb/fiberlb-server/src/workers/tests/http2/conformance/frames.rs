//! Malformed and unusual but valid frames of each type (RFC 9113 §4 to §7).

use h2::Reason;

use super::{Reaction, run_cases};
use crate::workers::tests::http2::raw::{
    ACK, CONTINUATION, DATA, ENABLE_PUSH, END_FLAGS, END_HEADERS, END_STREAM, GET, GOAWAY, HEADERS,
    INITIAL_WINDOW_SIZE, MAX_FRAME_SIZE, PADDED, PING, PRIORITY, PUSH_PROMISE, RST_STREAM, SETTINGS,
    WINDOW_UPDATE, cancel, frame, request, setting, window_update,
};

const PROTOCOL: Reaction = Reaction::ConnectionError(Reason::PROTOCOL_ERROR);
const SIZE: Reaction = Reaction::ConnectionError(Reason::FRAME_SIZE_ERROR);
const COMPRESSION: Reaction = Reaction::ConnectionError(Reason::COMPRESSION_ERROR);
const FLOW: Reaction = Reaction::ConnectionError(Reason::FLOW_CONTROL_ERROR);
/// The default maximum frame size.
const BYTES_MAX: usize = 1 << 14;
const WINDOW_MAX: u32 = (1 << 31) - 1;
const RESERVED_BIT: u32 = 1 << 31;
const UNKNOWN: u8 = 0xfa;
const HAS_PRIORITY: u8 = 0x20;

/// The headers of a POST on stream 1, without END_STREAM.
fn post() -> Vec<u8> {
    frame(HEADERS, END_HEADERS, 1, &request("POST", "/", &[]))
}

#[test]
#[rustfmt::skip]
fn frame_sizes_are_enforced_and_unknown_fields_ignored() {
    let data = |bytes| frame(DATA, END_STREAM, 1, &vec![b'a'; bytes]);
    let long_head = [GET, &b"\x00\x01a\x01b".repeat(BYTES_MAX / 5)].concat();
    run_cases(vec![
        ("4.1", "an unknown type", vec![frame(UNKNOWN, 0, 0, b"abc")], Reaction::Ignored),
        ("4.1", "an unknown type on a stream", vec![post(), frame(UNKNOWN, 0, 1, b"a"), data(1)], Reaction::Served),
        ("4.1", "unknown flags", vec![frame(HEADERS, END_FLAGS | 0xd2, 1, GET)], Reaction::Served),
        ("4.1", "the reserved bit", vec![frame(HEADERS, END_FLAGS, RESERVED_BIT | 1, GET)], Reaction::Served),
        ("4.2", "DATA of the maximum size", vec![post(), data(BYTES_MAX)], Reaction::Served),
        ("4.2", "oversized DATA", vec![post(), data(BYTES_MAX + 1)], Reaction::StreamError(Reason::FRAME_SIZE_ERROR)),
        ("4.2", "oversized HEADERS", vec![frame(HEADERS, END_FLAGS, 1, &long_head)], SIZE),
        ("4.2", "headers too short for their priority", vec![frame(HEADERS, END_FLAGS | HAS_PRIORITY, 1, b"ab")], SIZE),
        ("4.2", "truncated GOAWAY", vec![frame(GOAWAY, 0, 0, &[0; 7])], SIZE),
        ("7", "an unknown error code", vec![post(), frame(RST_STREAM, 0, 1, &[0, 0, 0, 0xff])], Reaction::Ignored),
    ]);
}

#[test]
#[rustfmt::skip]
fn header_blocks_must_be_contiguous_and_decodable() {
    let (first, rest) = GET.split_at(2);
    let start = || frame(HEADERS, END_STREAM, 1, first);
    let middle = || frame(CONTINUATION, 0, 1, b"");
    let last = || frame(CONTINUATION, END_HEADERS, 1, rest);
    let between = |other| vec![start(), other, last()];
    let head = |parts: &[&[u8]]| vec![frame(HEADERS, END_FLAGS, 1, &parts.concat())];
    run_cases(vec![
        ("6.10", "a block in three frames", between(middle()), Reaction::Served),
        ("4.3", "PRIORITY inside a block", between(frame(PRIORITY, 0, 1, &[0; 5])), PROTOCOL),
        ("4.3", "another request inside a block", between(frame(HEADERS, END_FLAGS, 3, GET)), PROTOCOL),
        ("5.5", "an unknown type inside a block", between(frame(UNKNOWN, 0, 1, b"")), PROTOCOL),
        ("6.2", "DATA inside a block", between(frame(DATA, 0, 1, b"a")), PROTOCOL),
        ("6.10", "PING after CONTINUATION", vec![start(), middle(), frame(PING, 0, 0, &[0; 8])], PROTOCOL),
        ("6.10", "CONTINUATION on another stream", vec![start(), frame(CONTINUATION, END_HEADERS, 3, rest)], PROTOCOL),
        ("6.10", "CONTINUATION on stream 0", vec![start(), frame(CONTINUATION, END_HEADERS, 0, rest)], PROTOCOL),
        ("6.10", "CONTINUATION after END_HEADERS", vec![post(), last()], PROTOCOL),
        ("6.10", "CONTINUATION after the last one", vec![frame(HEADERS, 0, 1, first), last(), last()], PROTOCOL),
        ("6.10", "CONTINUATION after DATA", vec![post(), frame(DATA, 0, 1, b"a"), last()], PROTOCOL),
        ("4.3", "a truncated block", head(&[GET, b"\x40"]), COMPRESSION),
        ("4.3", "the index 0", head(&[GET, b"\x80"]), COMPRESSION),
        ("4.3", "an index beyond the tables", head(&[GET, b"\xc6"]), COMPRESSION),
        ("4.3", "a table larger than allowed", head(&[b"\x3f\xe2\x1f", GET]), COMPRESSION),
        ("4.3", "a table size update after a field", head(&[GET, b"\x21"]), COMPRESSION),
        ("4.3", "a Huffman string padded with zeros", head(&[GET, b"\x00\x01a\x81\x18"]), COMPRESSION),
        ("4.3", "a Huffman string with EOS", head(&[GET, b"\x00\x01a\x84\xff\xff\xff\xff"]), COMPRESSION),
    ]);
}

#[test]
#[rustfmt::skip]
fn stream_frames_are_validated() {
    let padded = |kind, flags, padding: u8, data: &[u8]| frame(kind, flags | PADDED, 1, &[&[padding], data].concat());
    let with_priority = [&[0, 0, 0, 0, 255], GET].concat();
    run_cases(vec![
        ("6.1", "DATA on stream 0", vec![frame(DATA, END_STREAM, 0, b"a")], PROTOCOL),
        ("6.1", "DATA with padding", vec![post(), padded(DATA, END_STREAM, 2, b"a\0\0")], Reaction::Served),
        ("6.1", "DATA with excess padding", vec![post(), padded(DATA, END_STREAM, 4, b"a\0\0")], PROTOCOL),
        ("6.2", "HEADERS on stream 0", vec![frame(HEADERS, END_FLAGS, 0, GET)], PROTOCOL),
        ("6.2", "HEADERS with padding", vec![padded(HEADERS, END_FLAGS, 2, &[GET, b"\0\0"].concat())], Reaction::Served),
        ("6.2", "HEADERS with excess padding", vec![padded(HEADERS, END_FLAGS, 7, GET)], PROTOCOL),
        ("6.2", "HEADERS with a priority", vec![frame(HEADERS, END_FLAGS | HAS_PRIORITY, 1, &with_priority)], Reaction::Served),
        ("6.3", "PRIORITY on stream 0", vec![frame(PRIORITY, 0, 0, &[0, 0, 0, 1, 0])], PROTOCOL),
        ("6.3", "truncated PRIORITY", vec![post(), frame(PRIORITY, 0, 1, &[0; 4])], Reaction::StreamError(Reason::FRAME_SIZE_ERROR)),
        ("6.4", "RST_STREAM on stream 0", vec![cancel(0)], PROTOCOL),
        ("6.4", "truncated RST_STREAM", vec![post(), frame(RST_STREAM, 0, 1, &[0; 3])], SIZE),
        ("8.4", "PUSH_PROMISE", vec![post(), frame(PUSH_PROMISE, END_HEADERS, 1, &[&[0, 0, 0, 2], GET].concat())], PROTOCOL),
    ]);
}

#[test]
#[rustfmt::skip]
fn connection_frames_are_validated() {
    run_cases(vec![
        ("6.5", "an acknowledgement with settings", vec![frame(SETTINGS, ACK, 0, &[0, 3, 0, 0, 0, 1])], SIZE),
        ("6.5", "SETTINGS on a stream", vec![frame(SETTINGS, 0, 1, b"")], PROTOCOL),
        ("6.5", "a truncated setting", vec![frame(SETTINGS, 0, 0, &[0, 3, 0])], SIZE),
        ("6.5.2", "invalid ENABLE_PUSH", vec![setting(ENABLE_PUSH, 2)], PROTOCOL),
        ("6.5.2", "initial window too large", vec![setting(INITIAL_WINDOW_SIZE, WINDOW_MAX + 1)], FLOW),
        ("6.5.2", "MAX_FRAME_SIZE too small", vec![setting(MAX_FRAME_SIZE, (1 << 14) - 1)], PROTOCOL),
        ("6.5.2", "MAX_FRAME_SIZE too large", vec![setting(MAX_FRAME_SIZE, 1 << 24)], PROTOCOL),
        ("6.5.2", "an unknown setting", vec![setting(0xff, 1)], Reaction::Ignored),
        ("6.7", "PING on a stream", vec![frame(PING, 0, 1, &[0; 8])], PROTOCOL),
        ("6.7", "truncated PING", vec![frame(PING, 0, 0, &[0; 6])], SIZE),
        ("6.8", "GOAWAY on a stream", vec![frame(GOAWAY, 0, 1, &[0; 8])], PROTOCOL),
    ]);
}

#[test]
#[rustfmt::skip]
fn window_updates_must_be_nonzero_and_not_overflow() {
    let full = window_update(1, WINDOW_MAX - 65_535);
    run_cases(vec![
        ("6.9", "zero increment on the connection", vec![window_update(0, 0)], PROTOCOL),
        ("6.9", "zero increment on a stream", vec![post(), window_update(1, 0)], Reaction::StreamError(Reason::PROTOCOL_ERROR)),
        ("6.9", "truncated WINDOW_UPDATE", vec![frame(WINDOW_UPDATE, 0, 0, &[0, 0, 1])], SIZE),
        ("6.9", "the reserved bit", vec![window_update(0, RESERVED_BIT | 1)], Reaction::Ignored),
        ("6.9.1", "connection window overflow", vec![window_update(0, WINDOW_MAX)], FLOW),
        ("6.9.1", "stream window overflow", vec![post(), window_update(1, WINDOW_MAX)], Reaction::StreamError(Reason::FLOW_CONTROL_ERROR)),
        ("6.9.2", "overflow through SETTINGS", vec![post(), full, setting(INITIAL_WINDOW_SIZE, 65_536)], FLOW),
    ]);
}
