//! Tracks how long the log's syncs take, so that deadlines grow with them, and reports a slow disk.
//!
//! A node knows only its own disk and assumes that its peers have similar ones. Where they are slower,
//! [`crate::election`] backs off.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::Instant;

/// A sync that takes at least this long is reported.
const SLOW_SYNC: Duration = Duration::from_millis(150);
const REPORT_INTERVAL: Duration = Duration::from_secs(30);
/// Longer syncs count as this long, so that one stall does not suspend all deadlines.
const LATENCY_MAX: Duration = Duration::from_secs(5);
/// Consecutive syncs in the longest exchange, a leadership transfer: the target's last entries, its own vote
/// and a peer's vote, each of which may wait for a running sync.
const SYNCS_PER_DEADLINE: u32 = 6;

/// The sync latency of a node's log.
#[derive(Debug, Default)]
pub(crate) struct SyncLatency(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    latest: Duration,
    reported_at: Option<Instant>,
}

impl SyncLatency {
    pub(crate) fn record(&self, latency: Duration) {
        let mut state = self.state();
        state.latest = latency.min(LATENCY_MAX);
        if latency < SLOW_SYNC
            || state.reported_at.is_some_and(|reported_at| reported_at.elapsed() < REPORT_INTERVAL)
        {
            return;
        }
        state.reported_at = Some(Instant::now());
        drop(state);
        tracing::warn!(sync = ?latency, "slow disk: writes and elections wait for syncs of the Raft log");
    }

    pub(crate) fn latest(&self) -> Duration {
        self.state().latest
    }

    /// Extends a timeout that was chosen for fast disks.
    pub(crate) fn extend(&self, timeout: Duration) -> Duration {
        timeout.saturating_add(SYNCS_PER_DEADLINE * self.latest())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_follows_the_latest_sync_up_to_a_limit() {
        let latency = SyncLatency::default();
        for (sync_ms, timeout_ms) in [(500, 4_000), (3_600_000, 31_000), (1, 1_006)] {
            latency.record(Duration::from_millis(sync_ms));
            assert_eq!(latency.extend(Duration::from_secs(1)).as_millis(), timeout_ms);
        }
    }
}
