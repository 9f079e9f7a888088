//! A watcher that rotates through the nodes. It moves on after an error and occasionally at random, and
//! resumes from its last revision.
//!
//! It records the server's raw responses, because a client library would hide duplicates.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::time::timeout;

use super::Shared;
use crate::faults::{
    check::{Revision, watch::WatchHistory},
    cluster::SLOTS,
};

/// Servers send progress twice a second.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);
const OPEN_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// The prefix of keys that are written in pairs.
pub(in crate::faults) const PAIR_PREFIX: &str = "pair/";
/// After each response, the watcher switches nodes with a probability of one in this many.
const MOVES_ONE_IN: u32 = 300;

/// The store-specific transport for watches.
pub(in crate::faults) trait Feed: Send + 'static {
    /// An open watch.
    type Stream: Send;

    /// Opens a watch on the node in `slot`, resuming after `history`. Returns `None` on failure.
    fn open(&self, slot: usize, history: &WatchHistory) -> impl Future<Output = Option<Self::Stream>> + Send;

    /// Returns the next response's revisions, or `None` when the stream ends. A revision without events is a
    /// progress notification.
    fn next(stream: &mut Self::Stream) -> impl Future<Output = Option<Vec<Revision>>> + Send;
}

/// One watch that resumes across nodes.
#[derive(Debug)]
pub(in crate::faults) struct Watcher<F> {
    feed: F,
    slot: usize,
    history: WatchHistory,
}

impl<F: Feed> Watcher<F> {
    /// Creates a watcher that starts at slot `number`. Watcher 0 watches only `filter_prefix`; the others
    /// watch all keys.
    pub(in crate::faults) fn new(feed: F, number: usize, filter_prefix: &str) -> Self {
        let prefix = if number == 0 { filter_prefix } else { "" };
        let history = WatchHistory {
            name: format!("watch {number}"),
            prefix: prefix.to_owned(),
            from: 1,
            ..WatchHistory::default()
        };
        Self { feed, slot: number, history }
    }

    /// Watches until the final revision has arrived.
    pub(in crate::faults) async fn run(mut self, shared: Arc<Shared>, seed: u64) -> WatchHistory {
        let mut rng = StdRng::seed_from_u64(seed ^ u64::try_from(self.slot).unwrap_or(0));
        while self.expects_more(&shared) {
            let result = timeout(OPEN_TIMEOUT, self.feed.open(self.slot, &self.history)).await;
            if let Some(stream) = result.ok().flatten() {
                self.follow(stream, &shared, &mut rng).await;
                self.history.resumed += 1;
            } else {
                tokio::time::sleep(RETRY_DELAY).await;
            }
            self.slot = (self.slot + 1) % SLOTS;
        }
        self.history
    }

    fn expects_more(&self, shared: &Shared) -> bool {
        self.history.next_revision() <= shared.last_revision.load(Ordering::SeqCst)
    }

    async fn follow(&mut self, mut stream: F::Stream, shared: &Shared, rng: &mut StdRng) {
        while self.expects_more(shared) {
            let Ok(Some(revisions)) = timeout(IDLE_TIMEOUT, F::next(&mut stream)).await else { return };
            self.history.delivered.extend(revisions);
            self.history.arrived_ms.resize(self.history.delivered.len(), shared.recorder.now_ms());
            if rng.random_range(0..MOVES_ONE_IN) == 0 {
                return;
            }
        }
    }
}
