//! Time budgets of crate tests. A test that has one is listed under `timed` in its crate's
//! `[package.metadata.tests]`.

use std::{env, time::Duration};

/// Outside the perf tier, only a hang fails.
const LIVENESS_LIMIT: Duration = Duration::from_secs(60);

/// Prints a measured time, and enforces `limit` under `cargo xtask test --tier perf`.
#[track_caller]
#[allow(clippy::print_stdout, reason = "the perf tier shows the figure")]
pub fn time(label: &str, measured: Duration, limit: Duration) {
    println!("{label}: {measured:.1?} (budget {limit:?})");
    let is_enforced = env::var_os("TEST_TIER").is_some_and(|tier| tier == "perf");
    let limit = if is_enforced { limit } else { limit.max(LIVENESS_LIMIT) };
    assert!(measured < limit, "{label} took {measured:?}; the limit is {limit:?}");
}
