//! What becomes of packets, and the rows by which the kernel does the same, by examples.
#![expect(clippy::unwrap_used, reason = "tests")]

mod answers;
mod fixture;
mod frames;
mod groups;
mod routes;
mod rows;
