//! A client-side cache of a service's instances, loaded once and then updated by watches.

use std::{sync::Arc, time::Duration};

use futures::StreamExt as _;
use photon_dial::pause;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use super::{Catalog, Registry, instance::Instance, keys, registration::is_permanent};
use crate::{Error, Revision, Watch, WatchRequest};

/// A snapshot of a service's available instances.
#[derive(Debug, Clone)]
pub struct Resolved {
    /// The instances, sorted by ID.
    pub instances: Arc<[Instance]>,
    /// The store revision of the snapshot.
    pub revision: i64,
    synced_at: Instant,
}

impl Resolved {
    /// Time since the last response from the store, which bounds how outdated the instances are. Below three
    /// seconds while [`Resolver::keep`] is awaited and the store is reachable.
    pub fn staleness(&self) -> Duration {
        self.synced_at.elapsed()
    }
}

/// Tracks the instances of one service. Clones share the same cache.
#[derive(Debug, Clone)]
pub struct Resolver {
    registry: Registry,
    service: String,
    snapshot: watch::Sender<Option<Resolved>>,
}

impl Resolver {
    pub(super) fn new(registry: Registry, service: String) -> Result<Self, Error> {
        keys::check_name("service", &service)?;
        Ok(Self { registry, service, snapshot: watch::Sender::new(None) })
    }

    /// The latest snapshot, however stale. `None` until [`Resolver::keep`] has loaded the first one.
    pub fn latest(&self) -> Option<Resolved> {
        self.snapshot.borrow().clone()
    }

    /// Subscribes to snapshots. A new one is published on every change or progress notification.
    pub fn subscribe(&self) -> watch::Receiver<Option<Resolved>> {
        self.snapshot.subscribe()
    }

    /// Keeps the snapshot current, retrying transient failures. During an outage the last snapshot stays
    /// available and its staleness grows. Returns only on a permanent error.
    pub async fn keep(&self) -> Error {
        let mut failures = 0;
        loop {
            let started_at = Instant::now();
            let error = match self.load_and_watch().await {
                Ok(never) => match never {},
                Err(error) if is_permanent(&error) => return error,
                Err(error) => error,
            };
            if started_at.elapsed() > Duration::from_secs(60) {
                failures = 0;
            }
            tracing::warn!(%error, service = self.service, "reloading a service's instances");
            sleep(pause(failures, rand::random())).await;
            failures = failures.saturating_add(1);
        }
    }

    async fn load_and_watch(&self) -> Result<std::convert::Infallible, Error> {
        let (mut catalog, mut revision) = self.registry.of_service(&self.service).await?;
        self.publish(&catalog, revision, Instant::now());
        let mut instances = self.watch(keys::service_range(&self.service), revision).await?;
        let mut verdicts = self.watch(keys::verdicts(), revision).await?;
        // Track each watch separately: activity on one does not prove that the other is alive.
        let mut instances_synced_at = Instant::now();
        let mut verdicts_synced_at = Instant::now();
        loop {
            let (update, synced_at) = tokio::select! {
                update = instances.next() => (update, &mut instances_synced_at),
                update = verdicts.next() => (update, &mut verdicts_synced_at),
            };
            let Revision { revision: update_revision, events } =
                update.unwrap_or_else(|| Err(watch_closed_error()))?;
            *synced_at = Instant::now();
            revision = revision.max(update_revision);
            events.iter().try_for_each(|event| catalog.apply(event))?;
            self.publish(&catalog, revision, instances_synced_at.min(verdicts_synced_at));
        }
    }

    async fn watch(&self, range: chainfire_proto::KeyRange, read_revision: i64) -> Result<Watch, Error> {
        self.registry.client.watch(WatchRequest { range, from: read_revision + 1, prev_kv: false }).await
    }

    fn publish(&self, catalog: &Catalog, revision: i64, synced_at: Instant) {
        let instances = catalog.available().cloned().collect();
        self.snapshot.send_replace(Some(Resolved { instances, revision, synced_at }));
    }
}

fn watch_closed_error() -> Error {
    Error::NotNow { message: "the watch stream closed".to_owned() }
}
