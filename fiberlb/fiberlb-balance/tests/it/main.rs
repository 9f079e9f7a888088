//! Tests pools through the API that workers and the health check thread use.
#![expect(
    clippy::unwrap_used,
    clippy::cast_possible_truncation,
    reason = "a failing test panics; the numbers are small"
)]

mod addresses;
mod checks;
mod ejections;
mod pools;
mod random;
mod round_robin;
mod sessions;
mod states;
