//! A worker's request counters for one listener.
//!
//! Each worker's counters are on their own cache lines, so an increment is a plain load and store.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::{failure::Failure, transport::Traffic};

/// A counter with a single writer thread and any number of readers.
#[derive(Debug, Default)]
pub(crate) struct Count(AtomicU64);

/// The labels of the HTTP status classes.
pub(crate) const STATUS_CLASSES: [&str; 6] = ["1xx", "2xx", "3xx", "4xx", "5xx", "other"];

#[derive(Debug, Default)]
#[repr(align(128))]
pub(crate) struct Counters {
    pub(crate) connections: Count,
    pub(crate) requests: Count,
    /// Requests that were retried on another member.
    pub(crate) retries: Count,
    pub(crate) received_bytes: Count,
    pub(crate) sent_bytes: Count,
    /// Forwarded and locally generated responses, indexed like [`STATUS_CLASSES`].
    pub(crate) responses: [Count; STATUS_CLASSES.len()],
    /// Indexed like [`Failure::NAMES`].
    pub(crate) failures: [Count; Failure::NAMES.len()],
}

impl Count {
    pub(crate) fn add(&self, amount: u64) {
        self.0.store(self.0.load(Relaxed).wrapping_add(amount), Relaxed);
    }

    pub(crate) fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

impl Counters {
    pub(crate) fn record_response(&self, status: u16) {
        let class = usize::from(status / 100).clamp(1, STATUS_CLASSES.len());
        self.responses[class - 1].add(1);
    }

    pub(crate) fn record_failure(&self, failure: &Failure) {
        self.failures[failure.index()].add(1);
    }

    /// Counts bytes received from and sent to a client.
    pub(crate) fn record_traffic(&self, traffic: Traffic) {
        self.received_bytes.add(traffic.received);
        self.sent_bytes.add(traffic.sent);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_are_counted_by_status_class() {
        let counters = Counters::default();
        [101, 200, 204, 503, 600, 999].into_iter().for_each(|status| counters.record_response(status));
        assert_eq!(counters.responses.each_ref().map(Count::get), [1, 2, 0, 0, 1, 2]);
    }
}
