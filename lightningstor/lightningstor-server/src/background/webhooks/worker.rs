//! Empties the queue of one webhook.
//!
//! A pass sends the queue from its oldest event. If the receiver is unavailable, the pass ends and the worker
//! backs off. An event that the receiver rejects waits by itself, so that it does not block those behind it.
//! All delays are monotonic and in memory: a new worker retries at once.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use metadata_store::{Compare, MetadataStore as _, Record, Scan, Version, Write};
use photon_runtime::errors::chain;
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout_at},
};

use super::{DeliveryError, message, sender::Sender, supervisor::Shared, tls_config};
use crate::{
    commits::Change,
    metadata::{
        keys,
        webhooks::{EventRecord, WebhookFailureRecord, WebhookRecord, WebhookSecrets},
    },
    objects::events,
};

/// The number of concurrent requests to a receiver.
const CONCURRENCY: usize = 16;
const PAGE_SIZE: usize = 256;
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);
/// After this time, the host is resolved and its addresses are checked again.
const DESTINATION_TTL: Duration = Duration::from_secs(10);
/// A receiver that rejects this many new events in a row counts as unavailable.
const REJECTIONS_MAX: usize = 8;
const ERROR_CHARS_MAX: usize = 300;

/// A delay that doubles with each failure.
#[derive(Debug, Clone, Copy)]
struct Backoff {
    delay: Duration,
    retry_at: Instant,
}

impl Backoff {
    fn after(previous: Option<Self>) -> Self {
        let delay = previous.map_or(RETRY_MIN, |previous| RETRY_MAX.min(previous.delay * 2));
        Self { delay, retry_at: Instant::now() + delay }
    }
}

pub(super) struct Worker {
    shared: Arc<Shared>,
    webhook: WebhookRecord,
    sender: Option<(Instant, Arc<Sender>)>,
    /// The record keys of the events that the receiver has rejected.
    rejected: HashMap<String, Backoff>,
    last_rejection: String,
    /// The number of events that were rejected for the first time since the last success.
    new_rejections: usize,
    /// Set while the receiver is unavailable.
    outage: Option<Backoff>,
    /// The stored failure, which is empty if there is none. `None`: not known yet.
    reported_error: Option<String>,
}

impl Worker {
    pub(super) fn new(shared: Arc<Shared>, webhook: WebhookRecord) -> Self {
        Self {
            shared,
            webhook,
            sender: None,
            rejected: HashMap::new(),
            last_rejection: String::new(),
            new_rejections: 0,
            outage: None,
            reported_error: None,
        }
    }

    /// Runs until it is aborted, which is safe at any point. `wake` signals new events.
    pub(super) async fn run(mut self, wake: Arc<Notify>) {
        loop {
            let start = Instant::now();
            if let Err(error) = Box::pin(self.pass()).await {
                let outage = Backoff::after(self.outage);
                self.outage = Some(outage);
                self.report(describe(&error)).await;
                sleep(outage.delay).await;
                continue;
            }
            self.outage = None;
            let retry_at = self.rejected.values().map(|backoff| backoff.retry_at).min();
            let error = retry_at
                .map(|_| format!("{} events are rejected: {}", self.rejected.len(), self.last_rejection));
            if !self.report(error.unwrap_or_default()).await {
                sleep(RETRY_MIN).await;
            } else if let Some(retry_at) = retry_at {
                // Each pass reads the rejected events again, which must not keep the store busy.
                sleep(start.elapsed().min(RETRY_MIN)).await;
                timeout_at(retry_at, wake.notified()).await.ok();
            } else {
                wake.notified().await;
            }
        }
    }

    async fn pass(&mut self) -> Result<(), DeliveryError> {
        let mut scan = Scan { limit: PAGE_SIZE, ..Scan::under(keys::events(self.webhook.id)) };
        let mut absent: HashSet<String> = self.rejected.keys().cloned().collect();
        self.new_rejections = 0;
        loop {
            // No page token: its revision could be compacted while the receiver is slow.
            let page = self.shared.objects.store.page(&scan, None).await?;
            let mut batch: Vec<(Record, EventRecord)> = Vec::new();
            for record in page.records {
                absent.remove(&record.key);
                if self.rejected.get(&record.key).is_some_and(|backoff| backoff.retry_at > Instant::now()) {
                    continue;
                }
                let event: EventRecord = record.decode()?;
                // Events of the same object are not sent concurrently.
                let is_same_object = |(_, other): &(Record, EventRecord)| {
                    other.key == event.key && other.bucket == event.bucket
                };
                if batch.len() == CONCURRENCY || batch.iter().any(is_same_object) {
                    self.deliver(std::mem::take(&mut batch)).await?;
                }
                batch.push((record, event));
            }
            self.deliver(batch).await?;
            let Some(next) = page.next else { break };
            scan.from = next.start().to_vec().into();
        }
        self.rejected.retain(|key, _| !absent.contains(key));
        Ok(())
    }

    /// Sends events concurrently, and removes the acknowledged ones from the queue.
    async fn deliver(&mut self, batch: Vec<(Record, EventRecord)>) -> Result<(), DeliveryError> {
        if batch.is_empty() {
            return Ok(());
        }
        let sender = self.sender().await?;
        let mut requests = Vec::new();
        for (record, event) in &batch {
            let body = message::render(event, record.version, &self.webhook.account, &self.shared.region);
            requests.push(sender.send(record.key.rsplit('/').next().unwrap_or_default(), body.to_string()));
        }
        let results = join_all(requests).await;
        let mut delivered = Vec::new();
        let mut failure = None;
        for ((record, _), result) in batch.iter().zip(results) {
            let Err(error) = result else {
                self.rejected.remove(&record.key);
                self.new_rejections = 0;
                delivered.push(record);
                continue;
            };
            self.shared.failures.inc();
            if error.is_event_specific() {
                let previous = self.rejected.get(&record.key).copied();
                self.rejected.insert(record.key.clone(), Backoff::after(previous));
                self.last_rejection = describe(&error);
                self.new_rejections += usize::from(previous.is_none());
            }
            if !error.is_event_specific() || self.new_rejections >= REJECTIONS_MAX {
                failure = Some(error);
            }
        }
        if !delivered.is_empty() {
            self.outage = None;
            self.shared.deliveries.inc_by(delivered.len() as u64);
            self.shared.objects.commits.commit(events::dequeue(self.webhook.id, delivered)).await?;
            if failure.is_none() && self.rejected.is_empty() {
                self.report(String::new()).await;
            }
        }
        failure.map_or(Ok(()), Err)
    }

    /// Returns a client for addresses that were recently checked. A new one shares no connection with the last.
    async fn sender(&mut self) -> Result<Arc<Sender>, DeliveryError> {
        if let Some((checked_at, sender)) = &self.sender
            && checked_at.elapsed() < DESTINATION_TTL
        {
            return Ok(Arc::clone(sender));
        }
        self.sender = None;
        let WebhookRecord { id, project, sealed_secrets, ca_pem, is_unrestricted, .. } = &self.webhook;
        let secrets =
            self.shared.objects.catalog.sealing().open(&WebhookRecord::sealing_purpose(*id), sealed_secrets);
        let secrets = secrets.map_err(invalid_settings)?;
        let secrets: WebhookSecrets = serde_json::from_str(secrets.expose())
            .map_err(|_quotes_secret| invalid_settings("unknown format"))?;
        let url = secrets.url.parse().map_err(invalid_settings)?;
        let limited_project = (!is_unrestricted).then_some(project.as_str());
        let addresses = self.shared.destinations.resolve(&url, limited_project).await?;
        let sender = Arc::new(Sender::new(secrets, addresses, tls_config(ca_pem).map_err(invalid_settings)?));
        self.sender = Some((Instant::now(), Arc::clone(&sender)));
        Ok(sender)
    }

    /// Shows a failure, or its end for an empty `error`, to the operator and the project. Returns false if it
    /// could not be stored.
    async fn report(&mut self, error: String) -> bool {
        if self.reported_error.as_ref() == Some(&error) {
            return true;
        }
        if !error.is_empty() {
            tracing::warn!(
                project = self.webhook.project,
                webhook = self.webhook.name,
                error,
                "events are not delivered"
            );
        }
        self.shared.set_failure(&self.webhook, &error);
        let result = self.store_failure(&error).await;
        self.reported_error = result.is_ok().then_some(error);
        result.is_ok()
    }

    async fn store_failure(&self, error: &str) -> Result<(), DeliveryError> {
        let objects = &self.shared.objects;
        let key = keys::webhook_failure(self.webhook.id);
        let mut change = Change::default();
        if error.is_empty() {
            if objects.store.get(&key, Version::ABSENT).await?.is_none() {
                return Ok(());
            }
            change.writes.push(Write::Delete { key });
        } else {
            // The record must not outlive its webhook.
            let owner =
                objects.store.fetch(&keys::webhook(&self.webhook.project, &self.webhook.name)).await?;
            if owner.decode::<WebhookRecord>()?.id != self.webhook.id {
                return Ok(());
            }
            change.compares.push(Compare { key: owner.key, version: owner.version });
            let value = metadata_store::encode(&WebhookFailureRecord { error: error.to_owned() })?;
            change.writes.push(Write::Put { key, value });
        }
        Ok(objects.commits.commit(change).await.map(drop)?)
    }
}

fn invalid_settings(reason: impl ToString) -> DeliveryError {
    DeliveryError::Settings(reason.to_string())
}

/// An error as one short line.
fn describe(error: &DeliveryError) -> String {
    chain(error).to_string().replace(char::is_control, " ").chars().take(ERROR_CHARS_MAX).collect()
}
