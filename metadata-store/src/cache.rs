//! The list-watch cache: a local copy of the records under a prefix, kept in sync with the store.
//!
//! [`Follow`] feeds the cache. Readers take a [`Snapshot`], an immutable view of one revision; new revisions
//! are swapped in atomically. While the store is unreachable or a relist is in progress, readers keep using
//! the last snapshot, and [`Cache::staleness`] reports its age. Only the watch updates the cache, so a writer
//! that needs to read its own write waits for its version ([`Cache::wait_for`]).
//!
//! Memory is bounded: if the records exceed [`CacheLimits`], the cache keeps the last snapshot that fit and
//! reports that it is full.

mod snapshot;

use std::{
    error::Error,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use arc_swap::ArcSwap;
use futures::FutureExt as _;
use tokio::{sync::watch, task::JoinSet, time::timeout};

pub use self::snapshot::{CacheLimits, Snapshot};
use self::snapshot::{LimitExceeded, SnapshotBuilder};
use crate::{Follow, MetadataStore, Page, Update, Version, error::error_chain};

/// Maximum number of pending updates that are batched into one snapshot.
const UPDATES_MAX: usize = 256;

/// A local copy of the records under a prefix. It follows the store until it is dropped.
#[derive(Debug)]
pub struct Cache {
    shared: Arc<Shared>,
    /// The updater task, aborted on drop.
    _task: JoinSet<()>,
}

#[derive(Debug)]
struct Shared {
    snapshot: ArcSwap<Snapshot>,
    version: watch::Sender<Version>,
    staleness: Mutex<Staleness>,
    /// True while the records exceed the cache's limits.
    is_full: AtomicBool,
}

/// How far the cache may lag behind the store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Staleness {
    /// When the cache was last known to be up to date, or `None` before the first sync.
    pub fresh_at: Option<Instant>,
    /// The error that currently prevents updates, if any.
    pub problem: Option<String>,
}

impl Cache {
    /// Starts mirroring the records under `prefix`. Requires a tokio runtime.
    pub fn start(store: Arc<dyn MetadataStore>, prefix: impl Into<String>, limits: CacheLimits) -> Cache {
        let shared = Arc::new(Shared {
            snapshot: ArcSwap::default(),
            version: watch::Sender::new(Version::ABSENT),
            staleness: Mutex::default(),
            is_full: AtomicBool::new(false),
        });
        let follow = Follow::new(store, prefix.into());
        let mut task = JoinSet::new();
        task.spawn(Updater::new(follow, limits, Arc::clone(&shared)).run());
        Cache { shared, _task: task }
    }

    /// Returns the latest snapshot. It is empty, at version 0, until the initial list completes.
    pub fn snapshot(&self) -> Arc<Snapshot> {
        self.shared.snapshot.load_full()
    }

    /// The version of the snapshot.
    pub fn version(&self) -> Version {
        *self.shared.version.borrow()
    }

    /// Subscribes to version changes. Each version is sent after its snapshot is published.
    pub fn versions(&self) -> watch::Receiver<Version> {
        self.shared.version.subscribe()
    }

    /// Waits up to `limit` for the cache to reach `version`. Returns false on timeout.
    pub async fn wait_for(&self, version: Version, limit: Duration) -> bool {
        let mut versions = self.versions();
        let reached = versions.wait_for(|current| *current >= version && *current > Version::ABSENT);
        matches!(timeout(limit, reached).await, Ok(Ok(_)))
    }

    /// True while the records exceed the cache's limits. The snapshot is frozen meanwhile, so a caller that
    /// must not miss an update or a deletion has to read from the store.
    pub fn is_full(&self) -> bool {
        self.shared.is_full.load(Ordering::Relaxed)
    }

    /// Reports how far the cache may lag behind the store.
    pub fn staleness(&self) -> Staleness {
        self.shared.lock_staleness().clone()
    }
}

impl Shared {
    fn lock_staleness(&self) -> MutexGuard<'_, Staleness> {
        // Every update under the lock is a single assignment, so a poisoned value is still consistent.
        self.staleness.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stores the snapshot before announcing its version, so a reader that sees the version also sees the
    /// snapshot.
    fn publish(&self, snapshot: Snapshot) {
        let version = snapshot.version();
        self.snapshot.store(Arc::new(snapshot));
        self.is_full.store(false, Ordering::Relaxed);
        self.version.send_replace(version);
        *self.lock_staleness() = Staleness { fresh_at: Some(Instant::now()), problem: None };
    }
}

/// The background task that applies updates to the cache.
struct Updater {
    follow: Follow,
    limits: CacheLimits,
    shared: Arc<Shared>,
    /// The pages of the list in progress.
    listing: SnapshotBuilder,
    /// The contents of the next snapshot.
    builder: SnapshotBuilder,
    /// True if `builder` has changes that are not yet published.
    is_dirty: bool,
}

impl Updater {
    fn new(follow: Follow, limits: CacheLimits, shared: Arc<Shared>) -> Updater {
        let builder = || SnapshotBuilder::new(limits);
        Updater { follow, limits, shared, listing: builder(), builder: builder(), is_dirty: false }
    }

    async fn run(mut self) {
        loop {
            let first = self.follow.next().await;
            self.apply_update(first);
            for _ in 1..UPDATES_MAX {
                let Some(update) = self.follow.next().now_or_never() else { break };
                self.apply_update(update);
            }
            self.publish();
        }
    }

    fn apply_update(&mut self, update: Update) {
        let result = match update {
            Update::Page(page) => self.apply_page(page),
            Update::Revision(revision) => {
                self.is_dirty = true;
                self.builder.apply(revision)
            }
            Update::Lost(lost) => {
                self.publish();
                return self.mark_stale(&lost);
            }
        };
        if let Err(full) = result {
            // The builder may hold part of the oversized change, so it must not be published.
            self.is_dirty = false;
            self.shared.is_full.store(true, Ordering::Relaxed);
            self.follow.relist();
            self.mark_stale(&full);
        }
    }

    fn apply_page(&mut self, page: Page) -> Result<(), LimitExceeded> {
        self.listing.add_page(page.records, page.revision)?;
        if page.next.is_none() {
            self.builder = std::mem::replace(&mut self.listing, SnapshotBuilder::new(self.limits));
            self.is_dirty = true;
        }
        Ok(())
    }

    fn publish(&mut self) {
        if std::mem::take(&mut self.is_dirty) {
            self.shared.publish(self.builder.snapshot());
        }
    }

    /// Discards any partial list and records `problem` until the next successful update.
    fn mark_stale(&mut self, problem: &(dyn Error + 'static)) {
        self.listing = SnapshotBuilder::new(self.limits);
        let problem = error_chain(problem);
        let prefix = self.follow.prefix();
        match self.shared.snapshot.load().version() {
            // Expected at every startup, until the store is open.
            Version::ABSENT => tracing::info!(prefix, problem, "metadata is not available yet"),
            _ => tracing::warn!(prefix, problem, "cannot watch metadata; the cache is stale"),
        }
        self.shared.lock_staleness().problem = Some(problem);
    }
}
