//! Watches of the embedded store. They read from the engine's history when a write under their prefix wakes
//! them.
//!
//! A watch buffers at most one bounded batch. A slow watch catches up from history, and fails if the
//! revisions it needs have been compacted.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use flaredb_engine::{EventBatch, EventLimits, EventRecord, PrefixSubscription, RevisionEvents, ScanRange};
use futures::{StreamExt as _, stream};
use tokio::{
    sync::{Notify, watch::Receiver},
    time::{Instant, timeout_at},
};

use super::Inner;
use crate::{Event, Revision, StoreError, Version, Watch, check, wire};

/// The limits of one history read.
const LIMITS: EventLimits = EventLimits { revisions_max: 1_024, bytes_max: 4 << 20 };

/// How often an idle watch sends a progress notification.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

struct WatchState {
    store: Arc<Inner>,
    prefix: String,
    /// The first revision that was not read.
    next: u64,
    newest: Receiver<Version>,
    subscription: PrefixSubscription,
    changed: Arc<Notify>,
    batch: VecDeque<RevisionEvents>,
    /// When to send the next progress notification, once the watch has caught up.
    progress_at: Instant,
}

/// Opens a watch on an already validated `prefix`. The first read happens here, so that a compacted revision
/// is rejected before the stream is returned.
pub(super) async fn open(store: Arc<Inner>, prefix: String, from: Version) -> Result<Watch, StoreError> {
    let newest = store.writer.newest();
    let next = if from == Version(0) { newest.borrow().next().0 } else { from.0 };
    let is_published = next <= newest.borrow().next().0;
    let changed = Arc::new(Notify::new());
    let notifier = Arc::clone(&changed);
    let subscription = store.region.subscribe(store.id, prefix.as_bytes(), move || notifier.notify_one());
    let batch = VecDeque::new();
    let mut state =
        WatchState { store, prefix, next, newest, subscription, changed, batch, progress_at: Instant::now() };
    if !is_published {
        check::watch_start(from, state.engine_revision().await?)?;
    }
    state.read().await?;
    Ok(stream::try_unfold(state, WatchState::step).boxed())
}

impl WatchState {
    async fn step(mut self) -> Result<Option<(Revision, WatchState)>, StoreError> {
        loop {
            if let Some(revision) = self.batch.pop_front() {
                self.progress_at = Instant::now() + PROGRESS_INTERVAL;
                return Ok(Some((convert_revision(revision)?, self)));
            }
            if self.subscription.advance(&mut self.next) {
                self.read().await?;
            } else if self.progress_at <= Instant::now() {
                self.progress_at = Instant::now() + PROGRESS_INTERVAL;
                // The channel closes if the writer thread has died.
                self.newest.has_changed().map_err(StoreError::unavailable)?;
                let version = Version(self.next.saturating_sub(1));
                return Ok(Some((Revision { version, events: Vec::new() }, self)));
            } else {
                let _elapsed = timeout_at(self.progress_at, self.changed.notified()).await;
            }
        }
    }

    /// The engine's newest revision. A watch may have read it before the writer has published it.
    async fn engine_revision(&self) -> Result<Version, StoreError> {
        let store = Arc::clone(&self.store);
        let range = ScanRange { limit: 1, value_bytes_max: 0, ..ScanRange::default() };
        let page = self.store.reads.run(move || store.region.scan(store.id, range)).await?;
        Ok(Version(page.revision))
    }

    async fn read(&mut self) -> Result<(), StoreError> {
        let store = Arc::clone(&self.store);
        let prefix = self.prefix.clone();
        let from = self.next;
        let read = move || store.region.events(store.id, prefix.as_bytes(), from, LIMITS);
        let EventBatch { revisions, next } = self.store.reads.run(read).await?;
        self.batch.extend(revisions);
        self.next = self.next.max(next);
        Ok(())
    }
}

fn convert_revision(revision: RevisionEvents) -> Result<Revision, StoreError> {
    let events = revision.events.into_iter().map(convert_event).collect::<Result<_, _>>()?;
    Ok(Revision { version: Version(revision.revision), events })
}

fn convert_event(event: EventRecord) -> Result<Event, StoreError> {
    let EventRecord { key, value, previous_version } = event;
    Ok(Event { key: wire::decode_key(&key)?, value, previous: Version(previous_version) })
}
