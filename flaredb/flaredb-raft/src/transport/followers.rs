//! Tracks when followers last confirmed this leader, which it must know to serve a read.
//!
//! openraft keeps such times as well, but may credit an answer to a later request than the one that it answers: a request
//! without entries ends where the append before it ends, and the answer to that append then counts for both
//! (`replication/inflight_append_queue.rs`, `drain_acked`). A leader that was stopped for a while could take an answer
//! from before for one to what it sent after. Here each answer counts for the very request that it answers, and reads
//! wait for both.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{sync::watch, time::Instant};

/// For each peer, when the newest request was sent that it has answered as a follower.
#[derive(Debug, Default)]
pub(crate) struct Followers(watch::Sender<BTreeMap<u64, Instant>>);

impl Followers {
    /// A peer followed this node when it got a request, which was sent after `sent`.
    pub(crate) fn note(&self, peer: u64, sent: Instant) {
        self.0.send_modify(|followed| {
            let newest = followed.entry(peer).or_insert(sent);
            *newest = sent.max(*newest);
        });
    }

    /// Waits until a majority of each of `configs` (sets of voters, with `own` among them) is known to have followed after
    /// `since`; false if that does not come true in time.
    pub(crate) async fn majority_since(
        &self,
        since: Instant,
        own: u64,
        configs: &[BTreeSet<u64>],
        timeout: Duration,
    ) -> bool {
        let mut followed = self.0.subscribe();
        let majority = followed.wait_for(|followed| {
            is_majority(configs, |peer| peer == own || followed.get(&peer).is_some_and(|sent| *sent >= since))
        });
        tokio::time::timeout(timeout, majority).await.is_ok_and(|followed| followed.is_ok())
    }
}

/// Whether more than half of each set of voters count.
pub(super) fn is_majority(configs: &[BTreeSet<u64>], counts: impl Fn(u64) -> bool) -> bool {
    configs.iter().all(|voters| 2 * voters.iter().filter(|voter| counts(**voter)).count() > voters.len())
}

/// When the requests of one stream were sent that have no answer yet. Answers come in the order of the requests.
#[derive(Clone, Debug, Default)]
pub(crate) struct Unanswered(Arc<Mutex<VecDeque<Instant>>>);

impl Unanswered {
    /// A request is about to be sent.
    pub(crate) fn sent(&self, now: Instant) {
        self.times().push_back(now);
    }

    /// An answer came: when its request was sent.
    pub(crate) fn answered(&self) -> Option<Instant> {
        self.times().pop_front()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.times().is_empty()
    }

    fn times(&self) -> MutexGuard<'_, VecDeque<Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The requests of a leader to one follower: an append, and after a pause a request without entries that ends where
    /// the append does. Both are on their way when the read begins.
    #[tokio::test]
    async fn answer_to_an_append_does_not_count_for_the_request_without_entries_after_it() {
        let (followers, unanswered) = (Followers::default(), Unanswered::default());
        let voters = [BTreeSet::from([1, 2, 3])];
        let read = Instant::now();
        unanswered.sent(read - Duration::from_secs(2));
        unanswered.sent(read);
        followers.note(2, unanswered.answered().unwrap());
        assert!(
            !followers.majority_since(read, 1, &voters, Duration::ZERO).await,
            "the answer is an old one"
        );
        followers.note(2, unanswered.answered().unwrap());
        assert!(followers.majority_since(read, 1, &voters, Duration::ZERO).await);
        assert!(unanswered.is_empty());
    }

    #[tokio::test]
    async fn majority_is_one_of_each_set_of_voters() {
        let (followers, read) = (Followers::default(), Instant::now());
        assert!(followers.majority_since(read, 1, &[BTreeSet::from([1])], Duration::ZERO).await);
        let joint = [BTreeSet::from([1, 2, 3]), BTreeSet::from([3, 4, 5])];
        followers.note(2, read);
        followers.note(4, read);
        assert!(!followers.majority_since(read, 1, &joint, Duration::ZERO).await);
        followers.note(5, read);
        assert!(followers.majority_since(read, 1, &joint, Duration::ZERO).await);
    }
}
