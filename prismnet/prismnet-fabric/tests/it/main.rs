//! Example-based tests of the forwarding model and the compiled rows.
#![expect(clippy::unwrap_used, reason = "tests")]

mod answers;
mod fixture;
mod frames;
mod groups;
mod routes;
mod rows;
