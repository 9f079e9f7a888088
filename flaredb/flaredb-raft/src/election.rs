//! Gives a running election time to finish before the next one starts.
//!
//! An election takes two consecutive syncs: the candidate's vote and a voter's. openraft's election timer
//! keeps running during both, so on slow disks each election would be interrupted by the next. Every timed
//! election starts with a pre-vote, and this module withholds those:
//!
//! - After it saves a vote or hears of a leadership transfer, a replica neither requests nor grants pre-votes
//!   for a while. The pause grows with the sync latency, and doubles with each term that ends without a
//!   leader.
//! - A candidate requests no pre-vote from a peer whose vote it still awaits. A dead peer delays none of the
//!   others.
//!
//! To Raft these are lost messages, which are always safe. The first election after a leader fails is not
//! delayed.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::Instant;

use crate::{config::Timing, types::Vote};

/// The maximum number of times that the pause and the vote timeout double.
const DOUBLINGS_MAX: u32 = 3;
/// The longest pause, however slow the disk is.
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// The initial vote timeout, as a multiple of the maximum election timeout.
const VOTE_TIMEOUT_FACTOR: u32 = 4;
/// Syncs until the target of a transfer requests votes: a running one, its last entries, its vote, and one to
/// spare.
const TRANSFER_SYNCS: u32 = 4;

/// The election back-off of one replica.
#[derive(Debug, Default)]
pub(crate) struct ElectionBackoff(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    last_vote: Option<Vote>,
    /// Consecutive terms that ended without a leader.
    failed_terms: u32,
    paused_at: Option<Instant>,
    /// The part of the pause that allows for syncs.
    sync_allowance: Duration,
    /// Keyed by peer ID. Each outstanding vote request holds a clone.
    pending_votes: BTreeMap<u64, Arc<()>>,
}

/// Marks a vote request as unanswered until it is dropped.
#[derive(Debug)]
pub(crate) struct PendingVote {
    _request: Arc<()>,
}

impl State {
    fn factor(&self) -> u32 {
        1 << self.failed_terms.min(DOUBLINGS_MAX)
    }
}

impl ElectionBackoff {
    /// Records a vote that took `latency` to save.
    pub(crate) fn vote_saved(&self, vote: Vote, latency: Duration, now: Instant) {
        let mut state = self.state();
        let previous = state.last_vote.replace(vote);
        if vote.committed {
            state.failed_terms = 0;
            state.pending_votes.clear();
        } else if previous.is_some_and(|last| !last.committed && last.leader_id.term < vote.leader_id.term) {
            state.failed_terms = state.failed_terms.saturating_add(1);
        }
        state.paused_at = Some(now);
        state.sync_allowance = latency;
    }

    /// Leaves the next election to the target of a leadership transfer.
    pub(crate) fn transfer_started(&self, sync_latency: Duration, now: Instant) {
        let mut state = self.state();
        state.paused_at = Some(now);
        state.sync_allowance = TRANSFER_SYNCS * sync_latency;
    }

    /// Whether this replica withholds all pre-votes.
    pub(crate) fn is_paused(&self, timing: &Timing, now: Instant) -> bool {
        let state = self.state();
        let pause = state.sync_allowance + state.factor() * timing.election_min;
        state.paused_at.is_some_and(|start| now < start + pause.min(PAUSE_MAX))
    }

    /// How long a candidate with a fast disk waits for a vote.
    pub(crate) fn vote_timeout(&self, timing: &Timing) -> Duration {
        self.state().factor() * VOTE_TIMEOUT_FACTOR * timing.election_max
    }

    pub(crate) fn vote_requested(&self, peer: u64) -> PendingVote {
        PendingVote { _request: Arc::clone(self.state().pending_votes.entry(peer).or_default()) }
    }

    pub(crate) fn awaits_vote(&self, peer: u64) -> bool {
        self.state().pending_votes.get(&peer).is_some_and(|requests| Arc::strong_count(requests) > 1)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pause_ms_after(backoff: &ElectionBackoff, vote: Vote, sync_ms: u64) -> u64 {
        let now = Instant::now();
        backoff.vote_saved(vote, Duration::from_millis(sync_ms), now);
        let has_ended = |ms: &u64| !backoff.is_paused(&Timing::default(), now + Duration::from_millis(*ms));
        (0..10_000).step_by(100).find(has_ended).unwrap()
    }

    #[test]
    fn backoff_doubles_with_each_failed_term_and_resets_under_a_leader() {
        let backoff = ElectionBackoff::default();
        let timing = Timing::default();
        assert!(!backoff.is_paused(&timing, Instant::now()));

        let pauses = [1, 1, 2, 3, 4, 5].map(|term| pause_ms_after(&backoff, Vote::new(term, 1), 0));
        assert_eq!(pauses, [200, 200, 400, 800, 1_600, 1_600]);
        assert_eq!(backoff.vote_timeout(&timing).as_millis(), 12_800);

        assert_eq!(pause_ms_after(&backoff, Vote::new_committed(5, 1), 0), 200);
        assert_eq!(pause_ms_after(&backoff, Vote::new(6, 1), 0), 200);
        assert_eq!(backoff.vote_timeout(&timing).as_millis(), 1_600);
    }

    #[test]
    fn pause_grows_with_sync_latency_up_to_a_limit() {
        let backoff = ElectionBackoff::default();
        assert_eq!(pause_ms_after(&backoff, Vote::new(1, 1), 500), 700);
        assert_eq!(pause_ms_after(&backoff, Vote::new(1, 2), 60_000), 5_000);
    }

    #[test]
    fn pending_vote_is_tracked_per_peer_until_dropped() {
        let backoff = ElectionBackoff::default();
        let pending = backoff.vote_requested(2);
        assert!(backoff.awaits_vote(2));
        assert!(!backoff.awaits_vote(3));
        drop(pending);
        assert!(!backoff.awaits_vote(2));
    }
}
