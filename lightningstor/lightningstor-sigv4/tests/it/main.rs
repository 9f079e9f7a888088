//! Tests the public API against AWS's own signer, its published examples, and tampered requests.
#![expect(clippy::panic, clippy::unwrap_used, reason = "a failing test panics")]

mod aws;
mod examples;
mod forms;
mod payloads;
mod random;
mod sent;
mod uncovered;
mod whole;
