//! Throttles heartbeats to peers that reads do not need for a quorum.
//!
//! openraft sends every peer a heartbeat for each read index round, although the fastest majority completes
//! the round. It sends a peer's next heartbeat only after the previous response. So briefly delaying the
//! response of an unneeded peer makes that peer skip the rounds in between. To Raft this is a late response,
//! which is always safe. If a needed peer fails, reads wait out that delay once.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::Instant;

use super::followers::is_majority;

/// A peer is paused for the heartbeat timeout divided by this number.
const PAUSE_DIVISOR: u32 = 10;

/// When each peer last responded to a heartbeat, and whether it is paused.
#[derive(Debug, Default)]
pub(super) struct OptionalPeers(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The voter sets; there are two during a membership change.
    configs: Vec<BTreeSet<u64>>,
    peers: BTreeMap<u64, LastResponse>,
}

#[derive(Clone, Copy, Debug)]
struct LastResponse {
    received_at: Instant,
    paused_until: Option<Instant>,
}

/// A heartbeat that a peer has acknowledged.
#[derive(Clone, Copy, Debug)]
pub(super) struct Heartbeat {
    pub(super) from: u64,
    pub(super) to: u64,
    pub(super) sent_at: Instant,
    /// How long openraft waits for the response.
    pub(super) timeout: Duration,
}

impl OptionalPeers {
    pub(super) fn set_voters(&self, configs: &[BTreeSet<u64>]) {
        self.state().configs = configs.to_vec();
    }

    /// Records a heartbeat response, and returns the end of the peer's pause if it gets one. A peer is paused
    /// if a majority of other, unpaused voters responded while its heartbeat was in flight.
    pub(super) fn record_response(&self, heartbeat: Heartbeat, now: Instant) -> Option<Instant> {
        let Heartbeat { from, to, sent_at, timeout } = heartbeat;
        let mut state = self.state();
        let responded_first = |other: &LastResponse| {
            other.received_at >= sent_at && other.paused_until.is_none_or(|until| until <= now)
        };
        let has_confirmed =
            |id| id == from || (id != to && state.peers.get(&id).is_some_and(responded_first));
        let is_optional = !state.configs.is_empty() && is_majority(&state.configs, has_confirmed);
        let paused_until =
            Some(sent_at + timeout / PAUSE_DIVISOR).filter(|until| is_optional && *until > now);
        state.peers.insert(to, LastResponse { received_at: now, paused_until });
        paused_until
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Node 1 as the leader. Times are in milliseconds since its creation.
    struct Leader(OptionalPeers, Instant);

    impl Leader {
        fn with_voters(configs: &[&[u64]]) -> Self {
            let configs: Vec<_> = configs.iter().map(|voters| voters.iter().copied().collect()).collect();
            let optional_peers = OptionalPeers::default();
            optional_peers.set_voters(&configs);
            Self(optional_peers, Instant::now())
        }

        fn pause_end(&self, to: u64, sent_ms: u64, responded_ms: u64) -> Option<u128> {
            let at = |ms| self.1 + Duration::from_millis(ms);
            let heartbeat =
                Heartbeat { from: 1, to, sent_at: at(sent_ms), timeout: Duration::from_millis(100) };
            self.0.record_response(heartbeat, at(responded_ms)).map(|until| (until - self.1).as_millis())
        }
    }

    #[test]
    fn only_slower_peer_is_paused() {
        let leader = Leader::with_voters(&[&[1, 2, 3]]);
        assert_eq!(leader.pause_end(2, 0, 1), None);
        assert_eq!(leader.pause_end(3, 0, 2), Some(10));
        assert_eq!(leader.pause_end(2, 1, 3), None, "node 3 responded first, but is paused");
    }

    #[test]
    fn peer_is_not_paused_after_other_peer_fails() {
        let leader = Leader::with_voters(&[&[1, 2, 3]]);
        leader.pause_end(2, 0, 1);
        assert_eq!(leader.pause_end(3, 0, 2), Some(10));
        assert_eq!(leader.pause_end(3, 10, 11), None);
    }

    #[test]
    fn fast_peer_replaces_slow_peer() {
        let leader = Leader::with_voters(&[&[1, 2, 3]]);
        leader.pause_end(2, 0, 1);
        leader.pause_end(3, 0, 2);
        assert_eq!(leader.pause_end(3, 10, 11), None);
        assert_eq!(leader.pause_end(2, 8, 15), Some(18));
    }

    #[test]
    fn late_response_is_not_delayed() {
        let leader = Leader::with_voters(&[&[1, 2, 3]]);
        leader.pause_end(2, 0, 1);
        assert_eq!(leader.pause_end(3, 0, 95), None);
    }

    #[test]
    fn pause_requires_joint_majority_excluding_learners() {
        let leader = Leader::with_voters(&[&[1, 2, 3], &[3, 4, 5]]);
        let pauses = [6, 2, 4, 5, 3].map(|peer| leader.pause_end(peer, 0, 1));
        assert_eq!(pauses, [None, None, None, None, Some(10)]);
    }

    #[test]
    fn no_peer_is_paused_before_voters_are_known() {
        let leader = Leader::with_voters(&[]);
        assert_eq!([2, 3].map(|peer| leader.pause_end(peer, 0, 1)), [None, None]);
    }
}
