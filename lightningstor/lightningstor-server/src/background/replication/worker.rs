//! Brings single keys of one replicated bucket up to date at the target, and records the progress.

use std::{collections::HashMap, sync::Arc};

use lightningstor_client::S3;
use metadata_store::{Compare, MetadataStore as _, Record, StoreError, Version, Write};
use parking_lot::Mutex;
use photon_runtime::errors::chain;
use tokio::sync::Semaphore;
use uuid::Uuid;

use super::{
    ReplicationError, ReplicationRecord, Target, load,
    queue::BATCH_MAX,
    source::LocalObject,
    target::{self, is_returned},
    via,
};
use crate::{
    catalog::Bucket,
    clock,
    commits::Change,
    metadata::{
        encode_replacement,
        head::{Head, HeadSummary},
        keys,
    },
    objects::{
        Listing, Objects, Start,
        outbox::{Entry, Failure, Retained, enqueue},
    },
};

/// Larger objects have their own lane.
const SMALL_BYTES_MAX: u64 = 16 << 20;
/// A failed object waits as long as it has been queued, within these bounds.
const RETRY_MS_MIN: u64 = 2_000;
pub(super) const RETRY_MS_MAX: u64 = 300_000;
const ERROR_CHARS_MAX: usize = 300;

/// Limits the transfers of all workers together.
#[derive(Debug)]
pub(super) struct Slots {
    small: Semaphore,
    large: Semaphore,
}

impl Default for Slots {
    fn default() -> Self {
        Self { small: Semaphore::new(32), large: Semaphore::new(16) }
    }
}

pub(super) struct Worker {
    pub(super) objects: Objects,
    pub(super) id: Uuid,
    pub(super) bucket: Bucket,
    pub(super) target: Target,
    pub(super) slots: Arc<Slots>,
    /// The queue keys being transferred, with the times of their changes.
    pub(super) in_flight: Mutex<HashMap<String, u64>>,
}

impl Worker {
    pub(super) fn oldest_in_flight(&self) -> Option<u64> {
        self.in_flight.lock().values().copied().min()
    }

    /// Queues the next batch of the initial copy. Returns false if that is finished.
    pub(super) async fn queue_existing(&self) -> Result<bool, ReplicationError> {
        let Some(after) = load(&self.objects.store, self.id).await?.and_then(|(_, record)| record.scan_after)
        else {
            return Ok(false);
        };
        let listing = Listing { start: Start::After(after.clone()), limit: BATCH_MAX, ..Listing::default() };
        let page = self.objects.list(&self.bucket, &listing).await?;
        let writes = page.objects.iter().map(|(key, _)| enqueue(self.id, key)).collect::<Result<_, _>>()?;
        let last = page.objects.last().map_or(&after, |(key, _)| key).clone();
        let advance = |record: &mut ReplicationRecord| {
            // The scan may have been restarted meanwhile.
            if record.scan_after == Some(after) {
                record.scan_after = page.next.map(|_| last);
            }
        };
        self.update(writes, advance).await?;
        Ok(true)
    }

    /// Replicates one key, or moves it to the large lane. If only this object fails, records the failure in
    /// its entry.
    pub(super) async fn attempt(
        &self,
        client: &S3,
        queue_key: &str,
        is_large_lane: bool,
    ) -> Result<(), ReplicationError> {
        let slots = if is_large_lane { &self.slots.large } else { &self.slots.small };
        let _permit = slots.acquire().await;
        let Objects { store, commits, .. } = &self.objects;
        let Some(queued) = store.get(queue_key, Version::ABSENT).await? else { return Ok(()) };
        let mut entry: Entry = queued.decode()?;
        let key = &queue_key[keys::replication_queue(self.id).len()..];
        let path = keys::object(self.bucket.record.id, key);
        let current = store.get(&path, Version::ABSENT).await?;
        // The supervisor replaces a reconfigured worker only later. Read after the object, this keeps newer
        // changes from the old target.
        if load(store, self.id).await?.is_none_or(|(_, record)| record.target != self.target) {
            return Err(ReplicationError::Reconfigured);
        }
        let summary = current.as_ref().and_then(|record| HeadSummary::decode_from(&record.value).ok());
        entry.is_large = summary.is_some_and(|summary| summary.bytes > SMALL_BYTES_MAX);
        let dequeue = Write::Delete { key: queue_key.to_owned() };
        let requeue = |entry: &Entry| {
            metadata_store::encode(entry).map(|value| Write::Put { key: queue_key.to_owned(), value })
        };
        if entry.is_large && !is_large_lane {
            return self.settle(&queued, vec![requeue(&entry)?]).await.map(drop);
        }
        let sender = client.with_headers(via::headers(self.id, &entry.via));
        let writes = match Box::pin(self.transfer(&sender, key, current.as_ref())).await {
            Ok(release) => release.into_iter().chain([dequeue]).collect(),
            Err(ReplicationError::Target(error)) if is_returned(&error) && !entry.via.is_empty() => {
                return self.settle(&queued, vec![dequeue]).await.map(drop);
            }
            Err(error) => {
                if target::probe(&self.target, client).await.is_err() {
                    return Err(error);
                }
                let now = clock::unix_ms();
                let retry_unix_ms = now + now.saturating_sub(entry.unix_ms).clamp(RETRY_MS_MIN, RETRY_MS_MAX);
                entry.failure = Some(Failure { error: describe(&error), retry_unix_ms });
                vec![requeue(&entry)?]
            }
        };
        // This may have overwritten a newer state at the target: one that another worker has sent during a
        // failover, or one that the target has sent here. So the current state is sent as a local change.
        if !self.settle(&queued, writes).await? && store.get(&path, Version::ABSENT).await? != current {
            let latest = store.get(queue_key, Version::ABSENT).await?;
            let latest = latest.map(|record| record.decode::<Entry>()).transpose()?;
            if latest.is_none_or(|latest| latest.via != entry.via) {
                commits.commit(Change { writes: vec![enqueue(self.id, key)?], ..Change::default() }).await?;
            }
        }
        Ok(())
    }

    /// Commits the result of an attempt. Returns false if the key has been queued again meanwhile.
    async fn settle(&self, queued: &Record, writes: Vec<Write>) -> Result<bool, ReplicationError> {
        let compares = vec![Compare { key: queued.key.clone(), version: queued.version }];
        let change = Change { compares, writes, ..Change::default() };
        Ok(self.objects.commits.try_commit(change).await?.is_some())
    }

    /// Sends the state of a key. Returns the deletion of its [`Retained`] record, if that is now obsolete.
    async fn transfer(
        &self,
        client: &S3,
        key: &str,
        current: Option<&Record>,
    ) -> Result<Option<Write>, ReplicationError> {
        let retained_key = keys::replication_retained(self.id) + key;
        let retained = self.objects.store.get(&retained_key, Version::ABSENT).await?;
        let retained = retained.map(|record| record.decode::<Retained>()).transpose()?;
        let Some(current) = current else {
            if retained.is_some() {
                tracing::warn!(
                    bucket = self.bucket.name,
                    key,
                    "a lost object was deleted; its replica stays"
                );
            } else {
                target::delete(&self.target, client, key).await?;
            }
            return Ok(None);
        };
        let head = Head::decode(&current.value).map_err(StoreError::from)?;
        if retained.as_ref().is_some_and(|retained| retained.is_newer_than(&head.summary)) {
            return Err(ReplicationError::LastCopy);
        }
        let object = LocalObject::new(&self.objects, head)?;
        target::put(&self.target, client, key, &object).await?;
        Ok(retained.map(|_| Write::Delete { key: retained_key }))
    }

    /// Commits progress together with `writes`, unless the replication was reconfigured.
    pub(super) async fn update(
        &self,
        mut writes: Vec<Write>,
        change: impl FnOnce(&mut ReplicationRecord),
    ) -> Result<(), ReplicationError> {
        let store = &self.objects.store;
        let key = keys::replication(self.id);
        let Some((version, previous)) = load(store, self.id).await? else { return Ok(()) };
        let mut record = previous.clone();
        change(&mut record);
        if record.target == self.target && record != previous {
            writes.push(Write::Put {
                key: key.clone(),
                value: encode_replacement(store, &key, &record).await?,
            });
            self.objects
                .commits
                .try_commit(Change { compares: vec![Compare { key, version }], writes, ..Change::default() })
                .await?;
        }
        Ok(())
    }
}

/// An error as one short line. Part of it comes from the target.
pub(super) fn describe(error: &ReplicationError) -> String {
    chain(error).to_string().replace(char::is_control, " ").chars().take(ERROR_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        background::replication::{SEALING_PURPOSE, start},
        storage::placement::ErasureCode,
        test_cluster::TestCluster,
    };

    const BUCKET: &str = "data";

    #[tokio::test(flavor = "multi_thread")]
    async fn worker_with_outdated_settings_leaves_the_queue_alone() {
        let cluster = TestCluster::new(1, ErasureCode::Copies).await;
        let objects = cluster.objects();
        objects.create_bucket("shop", BUCKET, false).await.unwrap();
        let bucket = async || objects.catalog.fetch_bucket(BUCKET).await.unwrap().unwrap();
        // With `keeps_deleted`, a deletion is dequeued without contacting the target.
        let target = Target {
            endpoint: "http://target.invalid".to_owned(),
            region: "us-east-1".to_owned(),
            bucket: "offsite".to_owned(),
            prefix: String::new(),
            access_key: "key".to_owned(),
            sealed_secret_key: objects.catalog.sealing().seal(SEALING_PURPOSE, "secret").unwrap(),
            ca_pem: String::new(),
            keeps_deleted: true,
        };
        start(&objects, &bucket().await, Target { keeps_deleted: false, ..target.clone() }).await.unwrap();
        let bucket = bucket().await;
        let id = bucket.record.replication.unwrap();
        let writes = vec![enqueue(id, "deleted").unwrap()];
        objects.commits.commit(Change { writes, ..Change::default() }).await.unwrap();

        let client = target::connect(&target, objects.catalog.sealing()).unwrap();
        let worker =
            Worker { objects, id, bucket, target, slots: Arc::default(), in_flight: Mutex::default() };
        let result = worker.attempt(&client, &(keys::replication_queue(id) + "deleted"), false).await;
        assert!(matches!(result, Err(ReplicationError::Reconfigured)));
        let queue = cluster.store.scan(&keys::replication_queue(id), 0, None).await.unwrap();
        assert_eq!(queue.records.len(), 1);
    }
}
