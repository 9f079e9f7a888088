//! Tests of the guarantees that span all services.

#![expect(clippy::unwrap_used, reason = "tests fail by panicking")]

mod dry_runs;
mod new_methods;
mod released_server;
