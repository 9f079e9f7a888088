//! The crate through its public face: what is refused, what passes and in which form, and that packets make no difference.
#![expect(clippy::unwrap_used, reason = "a failing test panics")]

mod answers;
mod random;
mod requests;

use std::io::Write as _;

use fiberlb_http::{Forwarded, Scheme, Slices};

/// What [`forwarded`] adds to a request, and the empty line.
const ADDED: &str = "X-Forwarded-For: 192.0.2.7\r\nX-Forwarded-Proto: http\r\nX-Forwarded-Port: 80\r\n\r\n";

fn forwarded() -> Forwarded {
    Forwarded::new("192.0.2.7".parse().unwrap(), Scheme::Http, 80)
}

fn written(pieces: &Slices<'_>) -> String {
    let mut written = Vec::new();
    let bytes = written.write_vectored(pieces).unwrap();
    assert_eq!(bytes, written.len());
    String::from_utf8_lossy(&written).into_owned()
}
