//! Tests the public API: which messages are rejected, how the others are forwarded, and that packet
//! boundaries have no effect.
#![expect(clippy::unwrap_used, reason = "a failing test panics")]

mod random;
mod requests;
mod responses;

use std::io::Write as _;

use fiberlb_http::{Forwarded, Scheme, Slices};

/// The headers that [`forwarded`] adds to a request, and the final empty line.
const ADDED: &str = "X-Forwarded-For: 192.0.2.7\r\nX-Forwarded-Proto: http\r\nX-Forwarded-Port: 80\r\n\r\n";

fn forwarded() -> Forwarded {
    Forwarded::new("192.0.2.7".parse().unwrap(), Scheme::Http, 80)
}

fn join_slices(slices: &Slices<'_>) -> String {
    let mut output = Vec::new();
    let bytes = output.write_vectored(slices).unwrap();
    assert_eq!(bytes, output.len());
    String::from_utf8_lossy(&output).into_owned()
}
