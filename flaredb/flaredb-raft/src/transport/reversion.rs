//! Lets a follower's log revert only while its replica is being rebuilt.
//!
//! A follower that lacks entries which it acknowledged may have forgotten votes too, so it must not count
//! again before it has rejoined (see [`crate::group::empty_replica`]). openraft can refuse a reversion only
//! by a debug assertion in the leader. So it is configured to accept all of them, and the transport hides the
//! ones that are not allowed: to openraft, such a follower is unreachable.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

/// The highest `(term, log position)` that each follower has acknowledged to this leader.
#[derive(Debug, Default)]
pub(super) struct ReversionGuard(Mutex<BTreeMap<u64, (u64, u64)>>);

impl ReversionGuard {
    pub(super) fn acknowledge(&self, peer: u64, term: u64, position: u64) {
        let mut followers = self.followers();
        let acknowledged = followers.entry(peer).or_default();
        *acknowledged = (term, position).max(*acknowledged);
    }

    /// Whether a follower may report that it lacks the entry at `position`.
    ///
    /// Earlier releases do not report `rebuilding`. Their conflicts are allowed; otherwise they could never
    /// recover from a disk replacement.
    pub(super) fn allows_conflict(
        &self,
        peer: u64,
        term: u64,
        position: u64,
        rebuilding: Option<bool>,
    ) -> bool {
        let (acknowledged_term, acknowledged) = self.followers().get(&peer).copied().unwrap_or_default();
        let has_reverted = acknowledged_term == term && position <= acknowledged;
        !has_reverted || rebuilding.unwrap_or(true)
    }

    fn followers(&self) -> MutexGuard<'_, BTreeMap<u64, (u64, u64)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rebuilding_or_legacy_follower_may_revert() {
        let guard = ReversionGuard::default();
        guard.acknowledge(2, 7, 100);
        guard.acknowledge(2, 7, 90);
        assert!(!guard.allows_conflict(2, 7, 100, Some(false)));
        assert!(guard.allows_conflict(2, 7, 100, Some(true)));
        assert!(guard.allows_conflict(2, 7, 100, None));
    }

    #[test]
    fn ordinary_conflicts_are_allowed() {
        let guard = ReversionGuard::default();
        guard.acknowledge(2, 7, 100);
        assert!(guard.allows_conflict(2, 7, 101, Some(false)), "never acknowledged");
        assert!(guard.allows_conflict(3, 7, 100, Some(false)), "another follower");
        assert!(guard.allows_conflict(2, 9, 100, Some(false)), "another leader may have truncated it");
    }
}
