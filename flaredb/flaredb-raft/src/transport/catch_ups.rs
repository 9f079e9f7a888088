//! Tracks followers that are receiving a snapshot or the log entries that follow it.
//!
//! Those entries must not be purged yet. Otherwise, if a transfer outlasts the log's retention, the peer
//! needs one snapshot after another for as long as writes continue. A peer stops delaying the purge when it
//! makes no progress or when the log grows too long.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::time::Instant;

/// The peers of one region that are catching up.
#[derive(Clone, Debug, Default)]
pub(crate) struct CatchUps(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    peers: Mutex<BTreeMap<u64, CatchUp>>,
    /// The log is not retained for peers whose position is below this one.
    cutoff: AtomicU64,
}

#[derive(Clone, Copy, Debug)]
struct CatchUp {
    /// Whether a snapshot transfer is in progress.
    sending: bool,
    /// The peer's highest known log position.
    position: Option<u64>,
    /// When the peer last accepted a snapshot chunk or log entries.
    last_progress: Instant,
}

/// Marks a snapshot transfer as in progress until it is dropped.
#[derive(Debug)]
pub(crate) struct TransferGuard {
    catch_ups: CatchUps,
    peer: u64,
}

impl TransferGuard {
    /// Records that the peer has accepted a chunk or is still installing the snapshot.
    pub(crate) fn record_progress(&self, now: Instant) {
        if let Some(catch_up) = self.catch_ups.peers().get_mut(&self.peer) {
            catch_up.last_progress = now;
        }
    }
}

impl Drop for TransferGuard {
    fn drop(&mut self) {
        if let Some(catch_up) = self.catch_ups.peers().get_mut(&self.peer) {
            catch_up.sending = false;
        }
    }
}

impl CatchUps {
    /// Registers a snapshot transfer to a peer. A retry does not count as progress, because a dead peer is
    /// retried indefinitely.
    pub(crate) fn begin_transfer(&self, peer: u64, now: Instant) -> TransferGuard {
        let catch_up = CatchUp { sending: true, position: None, last_progress: now };
        self.peers().entry(peer).or_insert(catch_up).sending = true;
        TransferGuard { catch_ups: self.clone(), peer }
    }

    /// Whether any peer still needs entries before `end` and has made progress within `stall_timeout`.
    /// `position` returns a peer's log position, or `None` if the peer is not a member or this node is not
    /// the leader.
    pub(crate) fn needs_log_before(
        &self,
        end: u64,
        now: Instant,
        stall_timeout: Duration,
        position: impl Fn(u64) -> Option<u64>,
    ) -> bool {
        let mut needed = false;
        self.peers().retain(|&peer, catch_up| {
            let position = position(peer);
            if catch_up.position.is_some() && position > catch_up.position {
                catch_up.last_progress = now;
            }
            catch_up.position = position.max(catch_up.position);
            let is_lagging = catch_up.sending || position.is_some_and(|position| position < end);
            needed |= is_lagging && now.duration_since(catch_up.last_progress) < stall_timeout;
            // Keep tracking a stalled peer, so that its next retry is not mistaken for a first attempt.
            is_lagging
        });
        needed
    }

    /// Stops retaining the log for peers whose position is below `end`.
    pub(crate) fn set_cutoff(&self, end: u64) {
        self.0.cutoff.store(end, Ordering::Relaxed);
    }

    /// Whether a peer at `position` is too far behind for the log to be retained.
    pub(crate) fn is_below_cutoff(&self, position: u64) -> bool {
        position < self.0.cutoff.load(Ordering::Relaxed)
    }

    fn peers(&self) -> MutexGuard<'_, BTreeMap<u64, CatchUp>> {
        self.0.peers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(20);

    #[test]
    fn log_is_retained_until_peer_catches_up() {
        let catch_ups = CatchUps::default();
        let mut now = Instant::now();
        let needs_log =
            |end, now, position| catch_ups.needs_log_before(end, now, TIMEOUT, |_| Some(position));
        assert!(!needs_log(100, now, 0));
        let guard = catch_ups.begin_transfer(7, now);
        assert!(needs_log(100, now, 0));
        for _chunk in 0..9 {
            now += TIMEOUT * 3 / 4;
            assert!(needs_log(500, now, 0), "the transfer is slow but progressing");
            guard.record_progress(now);
        }
        drop(guard);
        assert!(needs_log(900, now, 100), "the peer still lacks the entries after the snapshot");
        assert!(needs_log(1000, now, 800));
        assert!(!needs_log(1100, now, 1100));
        assert!(!needs_log(2000, now, 1200), "a caught-up peer is no longer tracked");
    }

    #[test]
    fn retries_do_not_count_as_progress() {
        let catch_ups = CatchUps::default();
        let mut now = Instant::now();
        let needs_log = |now| catch_ups.needs_log_before(900, now, TIMEOUT, |_| Some(100));
        drop(catch_ups.begin_transfer(7, now));
        assert!(needs_log(now));
        for tries in 1..=9 {
            now += TIMEOUT / 8;
            let guard = catch_ups.begin_transfer(7, now);
            assert_eq!(needs_log(now), tries < 8, "after {tries} tries");
            drop(guard);
            assert_eq!(needs_log(now), tries < 8, "after {tries} tries, between transfers");
        }
        catch_ups.begin_transfer(7, now).record_progress(now);
        assert!(needs_log(now), "the peer is progressing again");
    }

    #[test]
    fn log_is_not_retained_for_stalled_or_removed_peer() {
        let catch_ups = CatchUps::default();
        let start = Instant::now();
        let needs_log =
            |elapsed, position| catch_ups.needs_log_before(900, start + elapsed, TIMEOUT, |_| position);
        drop(catch_ups.begin_transfer(7, start));
        assert!(needs_log(Duration::ZERO, Some(100)));
        assert!(needs_log(TIMEOUT / 2, Some(101)));
        assert!(needs_log(TIMEOUT * 5 / 4, Some(101)));
        assert!(!needs_log(TIMEOUT * 3 / 2, Some(101)));
        drop(catch_ups.begin_transfer(8, start));
        assert!(!needs_log(Duration::ZERO, None));
    }

    #[test]
    fn cutoff_excludes_lower_positions() {
        let catch_ups = CatchUps::default();
        assert!(!catch_ups.is_below_cutoff(0));
        catch_ups.set_cutoff(500);
        assert!(catch_ups.is_below_cutoff(499) && !catch_ups.is_below_cutoff(500));
        catch_ups.set_cutoff(0);
        assert!(!catch_ups.is_below_cutoff(499));
    }
}
