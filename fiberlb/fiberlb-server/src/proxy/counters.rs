//! A worker's request counters for one listener.
//!
//! Each worker has counters of its own, on cache lines that no other one writes. So to count costs a load and a store.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::{failure::Failure, transport::Traffic};

/// A number that one thread adds to, and others read.
#[derive(Debug, Default)]
pub(crate) struct Count(AtomicU64);

/// By the hundreds of their status.
pub(crate) const CLASSES: [&str; 6] = ["1xx", "2xx", "3xx", "4xx", "5xx", "other"];

#[derive(Debug, Default)]
#[repr(align(128))]
pub(crate) struct Counters {
    pub(crate) connections: Count,
    pub(crate) requests: Count,
    /// Requests that were sent to one more member.
    pub(crate) retries: Count,
    pub(crate) received_bytes: Count,
    pub(crate) sent_bytes: Count,
    /// Of members and our own, by [`CLASSES`].
    pub(crate) answers: [Count; CLASSES.len()],
    /// By [`Failure::NAMES`].
    pub(crate) failures: [Count; Failure::NAMES.len()],
}

impl Count {
    pub(crate) fn add(&self, more: u64) {
        self.0.store(self.0.load(Relaxed).wrapping_add(more), Relaxed);
    }

    pub(crate) fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

impl Counters {
    /// A client gets an answer.
    pub(crate) fn answered(&self, status: u16) {
        let class = usize::from(status / 100).clamp(1, CLASSES.len());
        self.answers[class - 1].add(1);
    }

    /// A client or a member has failed a request.
    pub(crate) fn failed(&self, failure: &Failure) {
        self.failures[failure.index()].add(1);
    }

    /// Something has passed between a client and us.
    pub(crate) fn passed(&self, traffic: Traffic) {
        self.received_bytes.add(traffic.received);
        self.sent_bytes.add(traffic.sent);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_are_counted_by_their_hundreds() {
        let counters = Counters::default();
        [101, 200, 204, 503, 600, 999].into_iter().for_each(|status| counters.answered(status));
        assert_eq!(counters.answers.each_ref().map(Count::get), [1, 2, 0, 0, 1, 2]);
    }
}
