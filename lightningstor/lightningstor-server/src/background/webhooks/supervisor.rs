//! Runs one worker per webhook on the leader, and reports those that fail. Every node reports the read events
//! that it drops.

use std::{
    collections::{BTreeMap, HashMap},
    convert::Infallible,
    sync::Arc,
    time::Duration,
};

use futures::{StreamExt as _, future::join};
use metadata_store::{MetadataStore as _, StoreError};
use parking_lot::Mutex;
use photon_projects::Projects;
use photon_runtime::{
    errors::chain,
    health::{Condition, Health},
};
use prometheus_client::{
    metrics::{counter::Counter, gauge::Gauge},
    registry::Registry,
};
use tokio::{
    sync::{Notify, watch},
    task::{AbortHandle, JoinSet},
    time::sleep,
};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::{Destinations, worker::Worker};
use crate::{
    metadata::{keys, webhooks::WebhookRecord},
    objects::Objects,
};

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Dropped events are logged once per interval, and reported until a whole one passes without any.
const DROP_REPORT_INTERVAL: Duration = Duration::from_secs(60);
/// The number of failing webhooks that the health notice names.
const NAMED_MAX: usize = 3;

/// What all workers use.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) objects: Objects,
    pub(super) destinations: Destinations,
    pub(super) region: String,
    pub(super) deliveries: Counter,
    pub(super) failures: Counter,
    projects: Projects,
    /// A description of each failing webhook.
    failing: Mutex<BTreeMap<Uuid, String>>,
    failing_count: Gauge,
    /// Describes a read event that this process has dropped recently.
    recent_drop: Mutex<Option<String>>,
    notice: Condition,
}

impl Shared {
    /// Records why a webhook fails, or that it works if `error` is empty.
    pub(super) fn set_failure(&self, webhook: &WebhookRecord, error: &str) {
        let project = self.projects.name(&webhook.project);
        let description = format!("webhook {} of project {project} is failing: {error}", webhook.name);
        self.update_failing(|failing| match error.is_empty() {
            true => drop(failing.remove(&webhook.id)),
            false => drop(failing.insert(webhook.id, description)),
        });
    }

    async fn report_drops(&self) {
        let read_events = &self.objects.budgets.read_events;
        let mut drops = read_events.last_drop.subscribe();
        if read_events.dropped.get() > 0 {
            drops.mark_changed();
        }
        while drops.changed().await.is_ok() {
            let description = drops.borrow_and_update().clone();
            tracing::warn!(total = read_events.dropped.get(), "{description}");
            self.set_recent_drop(Some(description));
            sleep(DROP_REPORT_INTERVAL).await;
            if !drops.has_changed().unwrap_or_default() {
                self.set_recent_drop(None);
            }
        }
    }

    fn set_recent_drop(&self, description: Option<String>) {
        self.update_failing(|_| *self.recent_drop.lock() = description);
    }

    fn update_failing(&self, update: impl FnOnce(&mut BTreeMap<Uuid, String>)) {
        let mut failing = self.failing.lock();
        update(&mut failing);
        self.failing_count.set(i64::try_from(failing.len()).unwrap_or(i64::MAX));
        let mut named: Vec<_> = failing.values().take(NAMED_MAX).cloned().collect();
        named.extend((failing.len() > NAMED_MAX).then(|| format!("{} more fail", failing.len() - NAMED_MAX)));
        named.extend(self.recent_drop.lock().clone());
        if named.is_empty() {
            return self.notice.ok();
        }
        self.notice.warn(named.join("; "), "check the receiver; see: photon storage webhook list");
    }
}

#[derive(Debug)]
struct RunningWorker {
    webhook: WebhookRecord,
    wake: Arc<Notify>,
    task: AbortHandle,
}

#[derive(Debug)]
pub(crate) struct Supervisor {
    shared: Arc<Shared>,
    tasks: JoinSet<()>,
    workers: HashMap<Uuid, RunningWorker>,
}

impl Supervisor {
    pub(crate) fn new(
        objects: Objects,
        projects: Projects,
        destinations: Destinations,
        region: String,
        health: &Health,
    ) -> Self {
        let shared = Shared {
            objects,
            destinations,
            region,
            deliveries: Counter::default(),
            failures: Counter::default(),
            projects,
            failing: Mutex::default(),
            failing_count: Gauge::default(),
            recent_drop: Mutex::default(),
            notice: health.notice("webhook-failing"),
        };
        Self { shared: Arc::new(shared), tasks: JoinSet::new(), workers: HashMap::new() }
    }

    pub(crate) fn register(&self, registry: &mut Registry) {
        let Shared { deliveries, failures, failing_count, .. } = &*self.shared;
        registry.register(
            "webhook_deliveries",
            "Events that a receiver has acknowledged",
            deliveries.clone(),
        );
        registry.register("webhook_failures", "Failed requests to the receivers of events", failures.clone());
        registry.register(
            "webhook_dropped_read_events",
            "Events of reads that could not be queued",
            self.shared.objects.budgets.read_events.dropped.clone(),
        );
        registry.register(
            "webhooks_failing",
            "Webhooks with events that cannot be delivered",
            failing_count.clone(),
        );
    }

    pub(crate) async fn run(mut self, leadership: watch::Receiver<bool>, stop: CancellationToken) {
        let shared = Arc::clone(&self.shared);
        let work = join(self.follow_leadership(leadership), shared.report_drops());
        stop.run_until_cancelled(work).await;
    }

    async fn follow_leadership(&mut self, mut leadership: watch::Receiver<bool>) {
        while leadership.wait_for(|is_leader| *is_leader).await.is_ok() {
            let lost = async { leadership.wait_for(|is_leader| !*is_leader).await.map(drop) };
            tokio::select! {
                never = self.lead() => match never {},
                _ = lost => {}
            }
            self.tasks.shutdown().await;
            self.workers.clear();
            self.shared.update_failing(BTreeMap::clear);
        }
        // The channel closes only at shutdown.
        std::future::pending().await
    }

    async fn lead(&mut self) -> Infallible {
        loop {
            if let Err(error) = self.watch_queues().await {
                tracing::debug!(error = %chain(&error), "could not watch the webhooks");
                sleep(RETRY_INTERVAL).await;
            }
        }
    }

    /// Starts a worker for each webhook, and wakes it for each new event.
    async fn watch_queues(&mut self) -> Result<(), StoreError> {
        let store = self.shared.objects.store.clone();
        let mut webhooks = HashMap::new();
        let mut token = None;
        let revision = loop {
            let page = store.scan(keys::WEBHOOKS, 0, token.as_ref()).await?;
            for record in &page.records {
                webhooks.insert(record.key.clone(), record.decode::<WebhookRecord>()?);
            }
            token = page.next;
            if token.is_none() {
                break page.revision;
            }
        };
        let mut revisions = store.watch(keys::NOTIFICATIONS, revision.next()).await?;
        self.reconcile(&webhooks);
        self.workers.values().for_each(|worker| worker.wake.notify_one());
        while let Some(revision) = revisions.next().await {
            for event in revision?.events {
                if event.key.starts_with(keys::WEBHOOKS) {
                    match event.value {
                        Some(value) => {
                            let webhook = metadata_store::decode(&event.key, &value)?;
                            webhooks.insert(event.key, webhook)
                        }
                        None => webhooks.remove(&event.key),
                    };
                    self.reconcile(&webhooks);
                } else if event.value.is_some()
                    && let Some(worker) =
                        keys::webhook_of_event(&event.key).and_then(|id| self.workers.get(&id))
                {
                    worker.wake.notify_one();
                }
            }
        }
        Err(StoreError::unavailable("the watch stream closed"))
    }

    /// Makes the workers match the webhooks. A worker with changed settings is replaced.
    fn reconcile(&mut self, webhooks: &HashMap<String, WebhookRecord>) {
        let mut previous = std::mem::take(&mut self.workers);
        for webhook in webhooks.values() {
            let worker = match previous.remove(&webhook.id) {
                Some(worker) if worker.webhook == *webhook && !worker.task.is_finished() => worker,
                outdated => {
                    if let Some(worker) = outdated {
                        worker.task.abort();
                    }
                    let wake = Arc::new(Notify::new());
                    let worker = Worker::new(Arc::clone(&self.shared), webhook.clone());
                    let task = self.tasks.spawn(worker.run(Arc::clone(&wake)));
                    RunningWorker { webhook: webhook.clone(), wake, task }
                }
            };
            self.workers.insert(webhook.id, worker);
        }
        previous.values().for_each(|worker| worker.task.abort());
        while self.tasks.try_join_next().is_some() {}
        self.shared.update_failing(|failing| failing.retain(|id, _| self.workers.contains_key(id)));
    }
}
