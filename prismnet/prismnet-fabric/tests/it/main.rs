//! Example-based tests of the forwarding model and the compiled rows.
#![expect(clippy::unwrap_used, reason = "tests")]

mod fixture;
mod frames;
mod groups;
mod replies;
mod routes;
mod rows;
