//! The node's disk space check.
//!
//! A node is short of space if the embedding server reports that the disk is nearly full
//! ([`Space::set_short`]), or if a log write has hit a full disk. In the second case the writer waits and
//! retries: such a write has no effect, so unlike a failed sync it is safe to repeat. Meanwhile the write is
//! not acknowledged and new proposals are rejected.
//!
//! A follower reports the shortage in every heartbeat response, so that the leader knows whether a quorum can
//! still store its proposals.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

/// Delay before retrying a write that hit a full disk.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// A node's disk space state. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub struct Space(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    nearly_full: AtomicBool,
    log_blocked: AtomicBool,
    shutting_down: AtomicBool,
}

impl Space {
    /// Sets whether the disk is nearly full.
    pub fn set_short(&self, short: bool) {
        self.0.nearly_full.store(short, Ordering::Relaxed);
    }

    /// Whether this node has too little space to accept new writes.
    pub fn is_short(&self) -> bool {
        self.0.nearly_full.load(Ordering::Relaxed) || self.log_waits()
    }

    /// Whether the log writer is blocked on a full disk.
    pub fn log_waits(&self) -> bool {
        self.0.log_blocked.load(Ordering::Relaxed)
    }

    /// Marks the log as blocked on a full disk and sleeps for the retry delay. Returns false if the node is
    /// shutting down and the write should be abandoned.
    pub(crate) fn wait_before_retry(&self) -> bool {
        if !self.0.log_blocked.swap(true, Ordering::Relaxed) {
            tracing::warn!("the disk of the Raft log is full; nothing is acknowledged until space is freed");
        }
        std::thread::sleep(RETRY_DELAY);
        !self.0.shutting_down.load(Ordering::Relaxed)
    }

    /// Clears the blocked state after a log write.
    pub(crate) fn mark_unblocked(&self) {
        if self.0.log_blocked.load(Ordering::Relaxed) {
            self.0.log_blocked.store(false, Ordering::Relaxed);
            tracing::info!("the Raft log is writable again");
        }
    }

    /// Fails any write that is waiting for disk space.
    pub(crate) fn cancel_waits(&self) {
        self.0.shutting_down.store(true, Ordering::Relaxed);
    }
}
