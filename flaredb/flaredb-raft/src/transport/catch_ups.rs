//! Tracks followers that are receiving a snapshot, or still lack the log after one.
//!
//! That log must not be purged meanwhile: where a snapshot takes longer than the log reaches back, the peer would need
//! another one, and then another, for as long as anybody writes. A peer that no longer takes anything holds nothing up,
//! and neither does one that is waited for until the log has become too long.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::time::Instant;

/// The peers of one region that catch up.
#[derive(Clone, Debug, Default)]
pub(crate) struct CatchUps(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    peers: Mutex<BTreeMap<u64, CatchUp>>,
    /// Whoever has the log only up to a position before this one is not waited for.
    left_behind: AtomicU64,
}

#[derive(Clone, Copy, Debug)]
struct CatchUp {
    /// Whether a snapshot is on its way.
    sending: bool,
    /// Where the peer was last seen.
    position: Option<u64>,
    /// When it last took something: a part of the snapshot, or entries of the log.
    advanced: Instant,
}

/// A snapshot is on its way while this lives.
#[derive(Debug)]
pub(crate) struct Sending {
    all: CatchUps,
    peer: u64,
}

impl Sending {
    /// The peer has taken a part of the snapshot, or is still installing it.
    pub(crate) fn advanced(&self, now: Instant) {
        if let Some(catch_up) = self.all.peers().get_mut(&self.peer) {
            catch_up.advanced = now;
        }
    }
}

impl Drop for Sending {
    fn drop(&mut self) {
        if let Some(catch_up) = self.all.peers().get_mut(&self.peer) {
            catch_up.sending = false;
        }
    }
}

impl CatchUps {
    /// A peer is sent a snapshot. To be tried again is no progress: one that is dead is tried for ever.
    pub(crate) fn begin(&self, peer: u64, now: Instant) -> Sending {
        let new = CatchUp { sending: true, position: None, advanced: now };
        self.peers().entry(peer).or_insert(new).sending = true;
        Sending { all: self.clone(), peer }
    }

    /// Whether somebody still needs entries before `end` and has taken something within `patience`. `position` says up
    /// to where a peer has the log; `None` if it is no member, or this node does not lead.
    pub(crate) fn need(
        &self,
        end: u64,
        now: Instant,
        patience: Duration,
        position: impl Fn(u64) -> Option<u64>,
    ) -> bool {
        let mut needed = false;
        self.peers().retain(|&peer, catch_up| {
            let position = position(peer);
            if catch_up.position.is_some() && position > catch_up.position {
                catch_up.advanced = now;
            }
            catch_up.position = position.max(catch_up.position);
            let behind = catch_up.sending || position.is_some_and(|position| position < end);
            needed |= behind && now.duration_since(catch_up.advanced) < patience;
            // One that is not waited for stays known, lest its next try be taken for its first.
            behind
        });
        needed
    }

    /// From now on, nobody who has the log only up to a position before `end` is waited for.
    pub(crate) fn leave_behind(&self, end: u64) {
        self.0.left_behind.store(end, Ordering::Relaxed);
    }

    /// Whether the log after this position is not kept for a peer.
    pub(crate) fn has_left_behind(&self, position: u64) -> bool {
        position < self.0.left_behind.load(Ordering::Relaxed)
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
    fn log_is_needed_from_the_snapshot_until_the_peer_has_caught_up() {
        let (all, mut now) = (CatchUps::default(), Instant::now());
        let need = |end, now, position| all.need(end, now, TIMEOUT, |_| Some(position));
        assert!(!need(100, now, 0));
        let sending = all.begin(7, now);
        assert!(need(100, now, 0));
        for _chunk in 0..9 {
            now += TIMEOUT * 3 / 4;
            assert!(need(500, now, 0), "the snapshot takes its time");
            sending.advanced(now);
        }
        drop(sending);
        assert!(need(900, now, 100), "it is there, and the log after it is not");
        assert!(need(1000, now, 800));
        assert!(!need(1100, now, 1100));
        assert!(!need(2000, now, 1200), "from then on it is a follower like any other");
    }

    #[test]
    fn peer_that_takes_nothing_is_not_waited_for_however_often_it_is_tried() {
        let (all, mut now) = (CatchUps::default(), Instant::now());
        let need = |now| all.need(900, now, TIMEOUT, |_| Some(100));
        drop(all.begin(7, now));
        assert!(need(now));
        for tries in 1..=9 {
            now += TIMEOUT / 8;
            let sending = all.begin(7, now);
            assert_eq!(need(now), tries < 8, "after {tries} tries");
            drop(sending);
            assert_eq!(need(now), tries < 8, "after {tries} tries, between two");
        }
        all.begin(7, now).advanced(now);
        assert!(need(now), "it is back");
    }

    #[test]
    fn peer_that_has_not_advanced_for_long_or_is_no_member_needs_nothing() {
        let (all, begun) = (CatchUps::default(), Instant::now());
        let need = |after, position| all.need(900, begun + after, TIMEOUT, |_| position);
        drop(all.begin(7, begun));
        assert!(need(Duration::ZERO, Some(100)));
        assert!(need(TIMEOUT / 2, Some(101)));
        assert!(need(TIMEOUT * 5 / 4, Some(101)));
        assert!(!need(TIMEOUT * 3 / 2, Some(101)));
        drop(all.begin(8, begun));
        assert!(!need(Duration::ZERO, None));
    }

    #[test]
    fn peers_behind_a_log_that_has_become_too_long_are_left_there() {
        let all = CatchUps::default();
        assert!(!all.has_left_behind(0));
        all.leave_behind(500);
        assert!(all.has_left_behind(499) && !all.has_left_behind(500));
        all.leave_behind(0);
        assert!(!all.has_left_behind(499));
    }
}
