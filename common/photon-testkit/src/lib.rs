//! Helpers for crate tests: polling, time budgets, free ports, a test CA, a small disk, an API fixture, and
//! checks that apply to every server.

#![expect(clippy::unwrap_used, clippy::panic, reason = "a helper fails its test by panicking")]

pub mod api;
pub mod authority;
pub mod budget;
pub mod disk;
pub mod members;
pub mod monitoring;
mod ports;
pub mod program;
mod tier;
mod wait;

pub use ports::free_address;
pub use tier::cases;
pub use wait::{TIMEOUT, wait_for, wait_until};
