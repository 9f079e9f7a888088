//! Selects the peers that a read does not need.
//!
//! openraft sends every peer a heartbeat for each round of reads, although the quickest majority settles it. It sends a peer
//! the next one only when it has the answer to the last. So the answer of a peer that was not needed is held back for a moment,
//! and that peer skips the rounds in between. To Raft this is a late answer, which is always safe. If a needed peer stops, reads
//! wait for that moment, once.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::Instant;

use super::followers::is_majority;

/// A rest ends after this part of the time that openraft waits for an answer.
const RESTS_IN_A_HEARTBEAT: u32 = 10;

/// When each peer answered its last heartbeat, and whether it rests.
#[derive(Debug, Default)]
pub(super) struct OptionalPeers(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    /// The sets of voters; two while the members change.
    configs: Vec<BTreeSet<u64>>,
    peers: BTreeMap<u64, Answered>,
}

#[derive(Clone, Copy, Debug)]
struct Answered {
    at: Instant,
    rests_until: Option<Instant>,
}

/// A heartbeat that a peer has answered as a follower.
#[derive(Clone, Copy, Debug)]
pub(super) struct Heartbeat {
    pub(super) from: u64,
    pub(super) to: u64,
    pub(super) sent: Instant,
    /// How long openraft waits for the answer.
    pub(super) timeout: Duration,
}

impl OptionalPeers {
    pub(super) fn learn(&self, configs: &[BTreeSet<u64>]) {
        self.known().configs = configs.to_vec();
    }

    /// Until when the peer rests, if it may: a majority that does not rest has answered while its heartbeat was under way.
    pub(super) fn answered(&self, heartbeat: Heartbeat, now: Instant) -> Option<Instant> {
        let Heartbeat { from, to, sent, timeout } = heartbeat;
        let mut known = self.known();
        let was_quicker =
            |other: &Answered| other.at >= sent && other.rests_until.is_none_or(|until| until <= now);
        let stands_in = |id| id == from || (id != to && known.peers.get(&id).is_some_and(was_quicker));
        let is_spare = !known.configs.is_empty() && is_majority(&known.configs, stands_in);
        let rests_until =
            Some(sent + timeout / RESTS_IN_A_HEARTBEAT).filter(|until| is_spare && *until > now);
        known.peers.insert(to, Answered { at: now, rests_until });
        rests_until
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Node 1 leads. Times are milliseconds since it began.
    struct Leader(OptionalPeers, Instant);

    impl Leader {
        fn of(configs: &[&[u64]]) -> Self {
            let configs: Vec<_> = configs.iter().map(|voters| voters.iter().copied().collect()).collect();
            let spares = OptionalPeers::default();
            spares.learn(&configs);
            Self(spares, Instant::now())
        }

        fn rest(&self, to: u64, sent: u64, answered: u64) -> Option<u128> {
            let at = |ms| self.1 + Duration::from_millis(ms);
            let heartbeat = Heartbeat { from: 1, to, sent: at(sent), timeout: Duration::from_millis(100) };
            self.0.answered(heartbeat, at(answered)).map(|until| (until - self.1).as_millis())
        }
    }

    #[test]
    fn slower_of_two_peers_rests_and_the_other_one_does_not() {
        let leader = Leader::of(&[&[1, 2, 3]]);
        assert_eq!(leader.rest(2, 0, 1), None);
        assert_eq!(leader.rest(3, 0, 2), Some(10));
        assert_eq!(leader.rest(2, 1, 3), None, "node 3 has answered meanwhile, but it rests");
    }

    #[test]
    fn peer_does_not_rest_again_when_the_other_one_has_stopped() {
        let leader = Leader::of(&[&[1, 2, 3]]);
        leader.rest(2, 0, 1);
        assert_eq!(leader.rest(3, 0, 2), Some(10));
        assert_eq!(leader.rest(3, 10, 11), None);
    }

    #[test]
    fn quick_peer_takes_the_place_of_a_slow_one() {
        let leader = Leader::of(&[&[1, 2, 3]]);
        leader.rest(2, 0, 1);
        leader.rest(3, 0, 2);
        assert_eq!(leader.rest(3, 10, 11), None);
        assert_eq!(leader.rest(2, 8, 15), Some(18));
    }

    #[test]
    fn late_answer_is_not_held_back_any_longer() {
        let leader = Leader::of(&[&[1, 2, 3]]);
        leader.rest(2, 0, 1);
        assert_eq!(leader.rest(3, 0, 95), None);
    }

    #[test]
    fn majority_of_each_set_of_voters_stays_awake_and_learners_do_not_count() {
        let leader = Leader::of(&[&[1, 2, 3], &[3, 4, 5]]);
        let rests = [6, 2, 4, 5, 3].map(|peer| leader.rest(peer, 0, 1));
        assert_eq!(rests, [None, None, None, None, Some(10)]);
    }

    #[test]
    fn nobody_rests_before_the_voters_are_known() {
        let leader = Leader::of(&[]);
        assert_eq!([2, 3].map(|peer| leader.rest(peer, 0, 1)), [None, None]);
    }
}
