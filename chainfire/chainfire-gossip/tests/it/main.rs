//! Tests the public API with simulated clusters and with real ones on loopback.

#![expect(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod cluster;
mod sim;
