//! Frames that come when their stream is in another state than they need (RFC 9113 §5.1).

use h2::Reason;

use super::{Then, hold, site};
use crate::workers::tests::http2::raw::{
    CONTINUATION, Connection, DATA, END_HEADERS, END_STREAM, GET, HEADERS, PRIORITY, WHOLE, block, cancel,
    frame, request, window_update,
};

const PROTOCOL: Then = Then::ConnectionError(Reason::PROTOCOL_ERROR);
const CLOSED: Then = Then::StreamError(Reason::STREAM_CLOSED);
/// More than clients are allowed at once.
const MANY: u32 = 200;

/// A request that is whole, and never answered.
fn waiting(stream: u32) -> Vec<u8> {
    frame(HEADERS, WHOLE, stream, &request("GET", "/never", &[]))
}

fn priority(stream: u32) -> Vec<u8> {
    frame(PRIORITY, 0, stream, &[0; 5])
}

#[test]
#[rustfmt::skip]
fn streams_take_only_the_frames_of_their_state() {
    let (data, get) = (|| frame(DATA, END_STREAM, 1, b"a"), || frame(HEADERS, WHOLE, 1, GET));
    let trailers = frame(HEADERS, WHOLE, 1, &block(&[("a", "b")]));
    let open = frame(HEADERS, END_HEADERS, 1, &request("POST", "/", &[]));
    hold(vec![
        ("5.1", "DATA while idle", vec![data()], PROTOCOL),
        ("5.1", "RST_STREAM while idle", vec![cancel(1)], PROTOCOL),
        ("5.1", "WINDOW_UPDATE while idle", vec![window_update(1, 1)], PROTOCOL),
        ("5.1", "CONTINUATION while idle", vec![frame(CONTINUATION, END_HEADERS, 1, GET)], PROTOCOL),
        ("5.1", "PRIORITY while idle", vec![priority(3), get()], Then::Served),
        ("5.1", "DATA behind the end", vec![waiting(1), data()], CLOSED),
        ("5.1", "HEADERS behind the end", vec![waiting(1), trailers], CLOSED),
        ("5.1", "PRIORITY behind the end", vec![get(), priority(1)], Then::Served),
        ("6.9", "WINDOW_UPDATE behind the end", vec![get(), window_update(1, 1)], Then::Served),
        ("5.4.2", "RST_STREAM behind the end", vec![waiting(1), cancel(1)], Then::Nothing),
        ("6.1", "DATA behind RST_STREAM", vec![open, cancel(1), data()], CLOSED),
        ("5.1.1", "an even number", vec![frame(HEADERS, WHOLE, 2, GET)], PROTOCOL),
        ("5.1.1", "a smaller number", vec![waiting(5), waiting(3)], PROTOCOL),
        ("5.1.2", "too many", (0..MANY).map(|number| waiting(number * 2 + 1)).collect(), Then::StreamError(Reason::REFUSED_STREAM)),
    ]);
}

#[test]
fn stream_that_is_over_takes_what_may_have_been_on_its_way() {
    let site = site();
    for (late, then) in [
        (window_update(1, 1), Then::Nothing),
        (cancel(1), Then::Nothing),
        (priority(1), Then::Nothing),
        (frame(DATA, END_STREAM, 1, b"a"), CLOSED),
        (frame(HEADERS, WHOLE, 1, GET), CLOSED),
    ] {
        let mut connection = Connection::open(&site);
        connection.send(&frame(HEADERS, WHOLE, 1, GET));
        Then::Served.follows(&mut connection).unwrap();
        connection.send(&late);
        assert_eq!(then.follows(&mut connection), Ok(()), "{late:?}");
    }
}
