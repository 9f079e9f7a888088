//! Clients that send requests and watch continuously during faults, and record the outcomes. The workload is
//! the same for every store; only the transport differs.
//!
//! Each register key is retired after a fixed number of requests, which keeps its history small enough for
//! the linearizability check.

pub(super) mod strong;
pub(super) mod watchers;

use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::Duration,
};

use anyhow::{Context as _, Result};
use parking_lot::Mutex;
use rand::{RngExt as _, rngs::StdRng};
use tokio::{
    task::JoinSet,
    time::{Instant, timeout_at},
};

use super::{check::watch::WatchHistory, history::Recorder};

/// The number of register clients. Some faults add a few readers per key.
pub(super) const STRONG_CLIENTS: u32 = 8;
pub(super) const WATCHERS: usize = 3;
/// The interval between a client's requests, which keeps the host from becoming the bottleneck.
pub(super) const PACE: Duration = Duration::from_millis(12);
/// The request timeout.
pub(super) const TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout for requests that are pinned to one node.
pub(super) const NODE_TIMEOUT: Duration = Duration::from_secs(1);
/// The longest wait for the next revision while the history is read back.
pub(super) const HISTORY_IDLE_TIMEOUT: Duration = Duration::from_secs(20);

/// The time allowed for every watch to receive the final write.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);

/// State shared by all clients.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) recorder: Recorder,
    /// The interval between a client's requests.
    pub(super) pace: Duration,
    stop: AtomicBool,
    /// Requests to register keys so far.
    tickets: AtomicU64,
    /// The final revision, or `u64::MAX` until the clients have stopped.
    last_revision: AtomicU64,
    /// The slots of the current cluster members.
    members: Mutex<Vec<usize>>,
}

impl Shared {
    /// Creates the state for clients that read from the slots in `members` and send one request per `pace`.
    pub(super) fn new(members: Vec<usize>, pace: Duration) -> Self {
        Self {
            recorder: Recorder::new(),
            pace,
            stop: AtomicBool::new(false),
            tickets: AtomicU64::new(0),
            last_revision: AtomicU64::new(u64::MAX),
            members: Mutex::new(members),
        }
    }

    pub(super) fn is_running(&self) -> bool {
        !self.stop.load(Ordering::SeqCst)
    }

    /// Stops the clients, and waits for them.
    pub(super) async fn stop(&self, clients: &mut JoinSet<()>) -> Result<()> {
        self.stop.store(true, Ordering::SeqCst);
        while let Some(result) = clients.join_next().await {
            result?;
        }
        Ok(())
    }

    /// Announces the final revision and waits until every watcher has received it.
    pub(super) async fn finish_watches(
        &self,
        last: u64,
        watchers: &mut JoinSet<WatchHistory>,
    ) -> Result<Vec<WatchHistory>> {
        self.last_revision.store(last, Ordering::SeqCst);
        let mut histories = Vec::new();
        let deadline = Instant::now() + DELIVERY_TIMEOUT;
        while let Some(result) = timeout_at(deadline, watchers.join_next()).await.with_context(|| {
            format!("{} watches did not receive the final revision {last}", watchers.len())
        })? {
            histories.push(result?);
        }
        Ok(histories)
    }

    /// Sets the slots that reads are sent to.
    pub(super) fn set_members(&self, members: Vec<usize>) {
        *self.members.lock() = members;
    }

    pub(super) fn random_slot(&self, rng: &mut StdRng) -> usize {
        let members = self.members.lock();
        members.get(rng.random_range(0..members.len().max(1))).copied().unwrap_or(0)
    }
}
