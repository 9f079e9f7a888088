//! Tracks when each follower last confirmed this node's leadership, which is required to serve a read.
//!
//! openraft tracks this too, but can attribute a response to a later request. An empty request has the same
//! last log ID as the preceding append, so the response to that append acknowledges both
//! (`replication/inflight_append_queue.rs`, `drain_acked`). A leader that was paused could then mistake an
//! old response for a fresh confirmation. This module matches each response to its own request, and reads
//! wait for both this check and openraft's.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{sync::watch, time::Instant};

/// For each peer, the send time of the latest request that it acknowledged as a follower.
#[derive(Debug, Default)]
pub(crate) struct Followers(watch::Sender<BTreeMap<u64, Instant>>);

impl Followers {
    /// Records that `peer` acknowledged a request that was sent no earlier than `sent_at`.
    pub(crate) fn record_ack(&self, peer: u64, sent_at: Instant) {
        self.0.send_modify(|acks| {
            let newest = acks.entry(peer).or_insert(sent_at);
            *newest = sent_at.max(*newest);
        });
    }

    /// Waits until a majority of each voter set in `configs` has acknowledged a request sent at or after
    /// `since`. The local node always counts. Returns false on timeout.
    pub(crate) async fn wait_for_majority_since(
        &self,
        since: Instant,
        local_id: u64,
        configs: &[BTreeSet<u64>],
        timeout: Duration,
    ) -> bool {
        let mut acks = self.0.subscribe();
        let majority = acks.wait_for(|acks| {
            is_majority(configs, |peer| {
                peer == local_id || acks.get(&peer).is_some_and(|sent_at| *sent_at >= since)
            })
        });
        tokio::time::timeout(timeout, majority).await.is_ok_and(|result| result.is_ok())
    }
}

/// Whether the predicate holds for a majority of each voter set.
pub(super) fn is_majority(configs: &[BTreeSet<u64>], is_counted: impl Fn(u64) -> bool) -> bool {
    configs.iter().all(|voters| 2 * voters.iter().filter(|voter| is_counted(**voter)).count() > voters.len())
}

/// The send times of one stream's in-flight requests. Responses arrive in request order.
#[derive(Clone, Debug, Default)]
pub(crate) struct InFlightRequests(Arc<Mutex<VecDeque<Instant>>>);

impl InFlightRequests {
    /// Records a request that is about to be sent.
    pub(crate) fn push(&self, now: Instant) {
        self.times().push_back(now);
    }

    /// Removes the oldest request when its response arrives, and returns its send time.
    pub(crate) fn pop_oldest(&self) -> Option<Instant> {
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

    /// The leader sends an append and, after a pause, an empty request with the same last log ID. Both are in
    /// flight when the read starts.
    #[tokio::test]
    async fn append_response_does_not_acknowledge_later_empty_request() {
        let followers = Followers::default();
        let in_flight = InFlightRequests::default();
        let voters = [BTreeSet::from([1, 2, 3])];
        let read_start = Instant::now();
        in_flight.push(read_start - Duration::from_secs(2));
        in_flight.push(read_start);
        followers.record_ack(2, in_flight.pop_oldest().unwrap());
        assert!(
            !followers.wait_for_majority_since(read_start, 1, &voters, Duration::ZERO).await,
            "the response is to a request sent before the read"
        );
        followers.record_ack(2, in_flight.pop_oldest().unwrap());
        assert!(followers.wait_for_majority_since(read_start, 1, &voters, Duration::ZERO).await);
        assert!(in_flight.is_empty());
    }

    #[tokio::test]
    async fn joint_config_requires_both_majorities() {
        let followers = Followers::default();
        let read_start = Instant::now();
        assert!(
            followers.wait_for_majority_since(read_start, 1, &[BTreeSet::from([1])], Duration::ZERO).await
        );
        let joint = [BTreeSet::from([1, 2, 3]), BTreeSet::from([3, 4, 5])];
        followers.record_ack(2, read_start);
        followers.record_ack(4, read_start);
        assert!(!followers.wait_for_majority_since(read_start, 1, &joint, Duration::ZERO).await);
        followers.record_ack(5, read_start);
        assert!(followers.wait_for_majority_since(read_start, 1, &joint, Duration::ZERO).await);
    }
}
