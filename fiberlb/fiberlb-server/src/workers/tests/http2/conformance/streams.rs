//! Frames received in each stream state (RFC 9113 §5.1).

use h2::Reason;

use super::{Reaction, run_cases, site};
use crate::workers::tests::http2::raw::{
    CONTINUATION, Connection, DATA, END_FLAGS, END_HEADERS, END_STREAM, GET, HEADERS, PRIORITY, block,
    cancel, frame, request, window_update,
};

const PROTOCOL: Reaction = Reaction::ConnectionError(Reason::PROTOCOL_ERROR);
const CLOSED: Reaction = Reaction::StreamError(Reason::STREAM_CLOSED);
/// Exceeds the concurrent stream limit.
const EXCESS_STREAMS: u32 = 200;

/// A complete request to which the member never responds.
fn stalled(stream: u32) -> Vec<u8> {
    frame(HEADERS, END_FLAGS, stream, &request("GET", "/never", &[]))
}

fn priority(stream: u32) -> Vec<u8> {
    frame(PRIORITY, 0, stream, &[0; 5])
}

#[test]
#[rustfmt::skip]
fn frames_are_validated_against_stream_state() {
    let data = || frame(DATA, END_STREAM, 1, b"a");
    let get = || frame(HEADERS, END_FLAGS, 1, GET);
    let trailers = frame(HEADERS, END_FLAGS, 1, &block(&[("a", "b")]));
    let open = frame(HEADERS, END_HEADERS, 1, &request("POST", "/", &[]));
    run_cases(vec![
        ("5.1", "DATA while idle", vec![data()], PROTOCOL),
        ("5.1", "RST_STREAM while idle", vec![cancel(1)], PROTOCOL),
        ("5.1", "WINDOW_UPDATE while idle", vec![window_update(1, 1)], PROTOCOL),
        ("5.1", "CONTINUATION while idle", vec![frame(CONTINUATION, END_HEADERS, 1, GET)], PROTOCOL),
        ("5.1", "PRIORITY while idle", vec![priority(3), get()], Reaction::Served),
        ("5.1", "DATA after END_STREAM", vec![stalled(1), data()], CLOSED),
        ("5.1", "HEADERS after END_STREAM", vec![stalled(1), trailers], CLOSED),
        ("5.1", "PRIORITY after END_STREAM", vec![get(), priority(1)], Reaction::Served),
        ("6.9", "WINDOW_UPDATE after END_STREAM", vec![get(), window_update(1, 1)], Reaction::Served),
        ("5.4.2", "RST_STREAM after END_STREAM", vec![stalled(1), cancel(1)], Reaction::Ignored),
        ("6.1", "DATA after RST_STREAM", vec![open, cancel(1), data()], CLOSED),
        ("5.1.1", "an even stream ID", vec![frame(HEADERS, END_FLAGS, 2, GET)], PROTOCOL),
        ("5.1.1", "a lower stream ID", vec![stalled(5), stalled(3)], PROTOCOL),
        ("5.1.2", "too many streams", (0..EXCESS_STREAMS).map(|number| stalled(number * 2 + 1)).collect(), Reaction::StreamError(Reason::REFUSED_STREAM)),
    ]);
}

#[test]
fn closed_stream_ignores_only_late_control_frames() {
    let site = site();
    for (late, expected) in [
        (window_update(1, 1), Reaction::Ignored),
        (cancel(1), Reaction::Ignored),
        (priority(1), Reaction::Ignored),
        (frame(DATA, END_STREAM, 1, b"a"), CLOSED),
        (frame(HEADERS, END_FLAGS, 1, GET), CLOSED),
    ] {
        let mut connection = Connection::open(&site);
        connection.send(&frame(HEADERS, END_FLAGS, 1, GET));
        Reaction::Served.verify(&mut connection).unwrap();
        connection.send(&late);
        assert_eq!(expected.verify(&mut connection), Ok(()), "{late:?}");
    }
}
