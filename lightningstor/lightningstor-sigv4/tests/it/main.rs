//! Tests the public API against AWS's own signer, its published examples, and tampered requests.
#![expect(clippy::panic, clippy::unwrap_used, reason = "a failing test panics")]

mod aws;
mod determinism;
mod ec2;
mod examples;
mod forms;
mod helpers;
mod payloads;
mod random;
mod tampering;
mod version_2;
