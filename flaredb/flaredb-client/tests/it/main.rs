//! Tests the client's requests, routing, retries and response handling against scripted mock nodes.
//!
//! Another crate tests it against real servers. Mocks let a test decide exactly when a node redirects, hangs,
//! breaks a stream or returns a wrong response.

#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod calls;
mod node;
mod reads;
mod streams;
mod tls;
mod writes;
