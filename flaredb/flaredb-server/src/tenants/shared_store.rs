//! The cloud's shared records, read from this node's replica for the cache of projects and tokens.
//!
//! It needs no connection, certificate or watch permit, so no client's load can delay a revocation. It supports
//! only the calls of that cache: it is read-only, and lists a prefix in a single page.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use flaredb_engine::{EventLimits, NamespaceId, PrefixSubscription, ReadError, RevisionEvents, ScanRange};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use metadata_store::{
    Commit, Event, MetadataStore, Page, Record, Revision, Scan, StoreError, Token, Version, Watch, prefix_end,
};
use photon_projects::NAMESPACE;
use photon_runtime::next_tick;
use tokio::{sync::Notify, time::timeout};

use crate::{region::Region, service::spawn_blocking_read, status::RequestError};

/// How often a list checks whether the namespace has been created.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The same while the replica catches up after a start.
const STARTUP_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The cache reopens a watch that is silent for much longer.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
const LIMITS: EventLimits = EventLimits { revisions_max: 256, bytes_max: 1 << 20 };

/// The reference is weak, so that the cache's task never keeps the data directory open.
#[derive(Clone)]
pub(super) struct SharedStore(pub(super) Weak<Region>);

struct Watcher {
    store: SharedStore,
    namespace: NamespaceId,
    prefix: String,
    next: u64,
    subscription: PrefixSubscription,
    changed: Arc<Notify>,
}

/// Reads a shared record linearizably.
pub(crate) async fn read_shared_record(region: &Region, key: &str) -> Result<Option<Record>, RequestError> {
    region.read_index().await?;
    let Some(namespace) = region.state.namespace(NAMESPACE.name) else { return Ok(None) };
    let result = flaredb_node::reads::lookup(|| region.state.get(namespace.id, key.as_bytes())).await;
    let (found, _) = result.map_err(|error| RequestError::from_read_error(NAMESPACE.name, error))?;
    Ok(found.map(|found| record(key.as_bytes(), found.value, found.version)))
}

impl SharedStore {
    fn region(&self) -> Result<Arc<Region>, StoreError> {
        self.0.upgrade().ok_or_else(|| StoreError::unavailable("this node has stopped"))
    }

    /// Waits until the namespace exists. A replica that has just started may still hold revoked tokens, so it
    /// must catch up first.
    async fn namespace(&self) -> Result<NamespaceId, StoreError> {
        while self.region()?.hub.confirmed().is_none() {
            next_tick(STARTUP_POLL_INTERVAL).await;
        }
        loop {
            if let Some(namespace) = self.region()?.state.namespace(NAMESPACE.name) {
                return Ok(namespace.id);
            }
            next_tick(POLL_INTERVAL).await;
        }
    }

    async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&flaredb_engine::Region) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let state = self.region()?.state.clone();
        spawn_blocking_read(NAMESPACE.name, move || read(&state)).await.map_err(store_error)
    }
}

#[tonic::async_trait]
impl MetadataStore for SharedStore {
    async fn get(&self, key: &str, _at_least: Version) -> Result<Option<Record>, StoreError> {
        let region = self.region()?;
        read_shared_record(&region, key).await.map_err(store_error)
    }

    async fn page(&self, scan: &Scan, token: Option<&Token>) -> Result<Page, StoreError> {
        if token.is_some() || *scan != Scan::under(&scan.prefix) {
            return Err(StoreError::invalid("scan", "a part of a prefix", "a whole prefix"));
        }
        let namespace = self.namespace().await?;
        let prefix = Bytes::from(scan.prefix.clone());
        self.read(move |state| list(state, namespace, prefix)).await
    }

    async fn commit(&self, _commit: Commit) -> Result<Version, StoreError> {
        Err(StoreError::Denied { what: "the replica's view of the shared records is read-only".to_owned() })
    }

    async fn watch(&self, prefix: &str, from: Version) -> Result<Watch, StoreError> {
        let namespace = self.namespace().await?;
        let changed = Arc::new(Notify::new());
        let notifier = Arc::clone(&changed);
        let subscription =
            self.region()?.state.subscribe(namespace, prefix.as_bytes(), move || notifier.notify_one());
        let prefix = prefix.to_owned();
        let watcher = Watcher { store: self.clone(), namespace, prefix, next: from.0, subscription, changed };
        let batches = stream::try_unfold(watcher, Watcher::step);
        Ok(batches.map_ok(|revisions| stream::iter(revisions).map(Ok)).try_flatten().boxed())
    }
}

impl Watcher {
    async fn step(mut self) -> Result<Option<(Vec<Revision>, Self)>, StoreError> {
        while !self.subscription.advance(&mut self.next) {
            if timeout(PROGRESS_INTERVAL, self.changed.notified()).await.is_err() {
                let progress = Revision { version: Version(self.next.saturating_sub(1)), events: Vec::new() };
                return Ok(Some((vec![progress], self)));
            }
        }
        let Self { namespace, next, .. } = self;
        let prefix = self.prefix.clone();
        let batch =
            self.store.read(move |state| state.events(namespace, prefix.as_bytes(), next, LIMITS)).await?;
        self.next = next.max(batch.next);
        Ok(Some((batch.revisions.into_iter().map(revision).collect(), self)))
    }
}

fn list(state: &flaredb_engine::Region, namespace: NamespaceId, prefix: Bytes) -> Result<Page, ReadError> {
    let end = prefix_end(&prefix).map(Bytes::from);
    let mut range = ScanRange { start: prefix, end, ..ScanRange::default() };
    let mut records = Vec::new();
    loop {
        let page = state.scan(namespace, range.clone())?;
        records.extend(page.records.into_iter().map(|found| record(&found.key, found.value, found.version)));
        let Some(next) = page.next else {
            return Ok(Page { records, folded: Vec::new(), revision: Version(page.revision), next: None });
        };
        range.start = next;
        range.revision = Some(page.revision);
    }
}

fn record(key: &[u8], value: Bytes, version: u64) -> Record {
    Record { key: String::from_utf8_lossy(key).into_owned(), value, version: Version(version) }
}

fn revision(revision: RevisionEvents) -> Revision {
    let events = revision.events.into_iter().map(|event| Event {
        key: String::from_utf8_lossy(&event.key).into_owned(),
        value: event.value,
        previous: Version(event.previous_version),
    });
    Revision { version: Version(revision.revision), events: events.collect() }
}

/// The first two errors make the cache list again.
fn store_error(error: RequestError) -> StoreError {
    match error {
        RequestError::NoNamespace(key) => StoreError::NotFound { key },
        RequestError::TooOld { requested, oldest } => {
            StoreError::TooOld { requested: Version(requested), oldest: Version(oldest) }
        }
        error => StoreError::unavailable(error),
    }
}
