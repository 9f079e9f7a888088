//! Performance budgets. Every bound on wall-clock or CPU time is checked through this module.
//!
//! The perf tier enforces them, with a release build on an otherwise idle host. Other tiers only print a
//! miss, and fail if a time exceeds the generous [`deadline`]. Bounds on loss, isolation, ordering and memory
//! are not budgets and are enforced in every tier.

use std::{
    env,
    sync::{
        LazyLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{Result, ensure};
use xtask::selection::TIER_VARIABLE;

const DEADLINE_FACTOR: u32 = 3;
const DEADLINE_MIN: Duration = Duration::from_secs(15);

static WAS_USED: AtomicBool = AtomicBool::new(false);

/// Whether this is the perf tier.
pub(crate) fn is_enforced() -> bool {
    static IS_PERF: LazyLock<bool> =
        LazyLock::new(|| env::var_os(TIER_VARIABLE).is_some_and(|tier| tier == "perf"));
    *IS_PERF
}

/// Whether this process has checked a budget.
pub(crate) fn was_used() -> bool {
    WAS_USED.load(Ordering::Relaxed)
}

/// Returns the timeout for an operation that takes at most `limit` on an idle host.
pub(crate) fn deadline(limit: Duration) -> Duration {
    if is_enforced() { limit } else { (limit * DEADLINE_FACTOR).max(DEADLINE_MIN) }
}

/// Checks a measured time against its budget. Fails if it exceeds the [`deadline`] for `limit`.
pub(crate) fn time(operation: &str, measured: Duration, limit: Duration) -> Result<()> {
    let miss = format!("{operation} took {measured:.1?}; the budget is {limit:.1?}");
    ensure!(measured <= deadline(limit), "{miss}");
    check(measured <= limit, &miss)
}

/// Checks a budget on a rate, a ratio or CPU use. A miss fails with the message `miss` in the perf tier, and
/// is only printed otherwise.
#[expect(clippy::print_stdout, reason = "the report is this command's result")]
pub(crate) fn check(is_met: bool, miss: &str) -> Result<()> {
    WAS_USED.store(true, Ordering::Relaxed);
    if !is_met {
        ensure!(!is_enforced(), "{miss}");
        println!("       over budget, which only --tier perf enforces: {miss}");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn miss_passes_unless_it_is_a_hang() {
        let limit = Duration::from_millis(100);
        time("failover", limit * 20, limit).unwrap();
        time("failover", DEADLINE_MIN * 2, limit).unwrap_err();
        assert!(was_used());
    }

    #[test]
    fn miss_fails_in_the_perf_tier() {
        let mut test = Command::new(env::current_exe().unwrap());
        let output = test.arg("miss_passes_unless_it_is_a_hang").env(TIER_VARIABLE, "perf").output().unwrap();
        let stdout = String::from_utf8_lossy(&output.stdout);
        assert!(!output.status.success() && stdout.contains("failover took 2.0s"), "{stdout}");
    }
}
