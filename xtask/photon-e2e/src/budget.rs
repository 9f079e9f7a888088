//! Performance budgets: every bound on wall-clock time or CPU goes through here.
//!
//! The perf tier enforces them, alone on the machine and on a release build. Elsewhere a miss is printed, and only a time beyond a
//! generous [`deadline`] fails. Bounds on loss, isolation, ordering and memory are not budgets; they are strict everywhere.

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

/// How long to wait for something that takes at most `limit` on a quiet machine.
pub(crate) fn deadline(limit: Duration) -> Duration {
    if is_enforced() { limit } else { (limit * DEADLINE_FACTOR).max(DEADLINE_MIN) }
}

/// Checks a measured time.
///
/// # Errors
/// When it is beyond the [`deadline`] for `limit`.
pub(crate) fn time(what: &str, measured: Duration, limit: Duration) -> Result<()> {
    let miss = format!("{what} took {measured:.1?}; the budget is {limit:.1?}");
    ensure!(measured <= deadline(limit), "{miss}");
    check(measured <= limit, &miss)
}

/// Checks a rate, a ratio or a share of the CPU.
///
/// # Errors
/// With the text `miss`, when it is not met in the perf tier.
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
        let printed = String::from_utf8_lossy(&output.stdout);
        assert!(!output.status.success() && printed.contains("failover took 2.0s"), "{printed}");
    }
}
