//! Drains the queue of one replicated bucket, in passes from its first key to its last.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use lightningstor_client::S3;
use metadata_store::{Compare, MetadataStore as _, Record, Scan, StoreError, Version, Write};
use photon_runtime::errors::chain;
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep},
};
use uuid::Uuid;

use super::{ReplicationError, ReplicationRecord, Target, load, queue::BATCH_MAX, source::LocalObject};
use crate::{
    catalog::Bucket,
    clock,
    commits::Change,
    metadata::{encode_replacement, head::Head, keys},
    objects::{
        Listing, Objects, Start,
        outbox::{Entry, Failure, enqueue},
    },
};

const OBJECT_CONCURRENCY: usize = 8;
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The retry delay while the target is unavailable.
const BACKOFF: Duration = Duration::from_secs(3);
/// A failed object waits as long as it has been queued, within these bounds.
const RETRY_MS_MIN: u64 = 2_000;
const RETRY_MS_MAX: u64 = 300_000;
const ERROR_CHARS_MAX: usize = 300;

pub(super) struct Worker {
    pub(super) objects: Objects,
    pub(super) id: Uuid,
    pub(super) bucket: Bucket,
    pub(super) target: Target,
    /// Limits the transfers of all workers together.
    pub(super) transfers: Arc<Semaphore>,
}

impl Worker {
    /// Runs until it is aborted, which is safe at any point.
    pub(super) async fn run(self) {
        let mut last_error = String::new();
        loop {
            let Err(error) = self.replicate().await;
            let error = describe(&error);
            if error != last_error {
                tracing::warn!(bucket = self.bucket.name, error, "replication failed; retrying");
                last_error.clone_from(&error);
            }
            // If this fails too, the lag still shows the problem.
            drop(self.update(Vec::new(), |record| record.error = Some(error)).await);
            sleep(BACKOFF).await;
        }
    }

    async fn replicate(&self) -> Result<std::convert::Infallible, ReplicationError> {
        let client = self.target.connect(self.objects.catalog.sealing())?;
        self.target.probe(&client).await?;
        self.update(Vec::new(), |record| record.error = None).await?;
        loop {
            let is_scanning = self.queue_existing().await?;
            let pass_start = Instant::now();
            if !self.pass(&client).await? && !is_scanning {
                // A long queue of failed objects must not keep the metadata store busy.
                sleep(POLL_INTERVAL + pass_start.elapsed() * 4).await;
            }
        }
    }

    /// Queues the next batch of the initial copy. Returns false if that is finished.
    async fn queue_existing(&self) -> Result<bool, ReplicationError> {
        let Some(after) = load(&self.objects.store, self.id).await?.and_then(|(_, record)| record.scan_after)
        else {
            return Ok(false);
        };
        let listing = Listing { start: Start::After(after.clone()), limit: BATCH_MAX, ..Listing::default() };
        let page = self.objects.list(&self.bucket, &listing).await?;
        let writes = page.objects.iter().map(|(key, _)| enqueue(self.id, key)).collect::<Result<_, _>>()?;
        let last = page.objects.last().map_or(after, |(key, _)| key.clone());
        self.update(writes, |record| record.scan_after = page.next.map(|_| last)).await?;
        Ok(true)
    }

    /// Tries each entry that is due once. Returns whether there were any.
    async fn pass(&self, client: &S3) -> Result<bool, ReplicationError> {
        let pass_start = clock::unix_ms();
        let mut scan = Scan { limit: BATCH_MAX, ..Scan::under(keys::replication_queue(self.id)) };
        let mut behind_since = None::<u64>;
        let mut has_worked = false;
        loop {
            // No page token: its revision could be compacted during a long transfer.
            let page = self.objects.store.page(&scan, None).await?;
            let mut due = Vec::new();
            let mut oldest = pass_start;
            for queue_record in page.records {
                let entry: Entry = queue_record.decode()?;
                oldest = oldest.min(entry.unix_ms);
                if entry.failure.as_ref().is_some_and(|failure| failure.retry_unix_ms > pass_start) {
                    behind_since = Some(behind_since.unwrap_or(pass_start).min(entry.unix_ms));
                } else {
                    due.push((queue_record, entry));
                }
            }
            if !due.is_empty() && !has_worked {
                has_worked = true;
                self.update(Vec::new(), |record| {
                    record.behind_since_unix_ms = record.behind_since_unix_ms.or(Some(oldest))
                })
                .await?;
            }
            let mut attempts = stream::iter(due)
                .map(|(queue_record, entry)| self.attempt(client, queue_record, entry))
                .buffer_unordered(OBJECT_CONCURRENCY)
                .boxed();
            while let Some(failed_since) = attempts.try_next().await? {
                behind_since =
                    Some(behind_since.unwrap_or(pass_start).min(failed_since.unwrap_or(pass_start)));
            }
            let Some(next) = page.next else { break };
            scan.from = next.start().to_vec().into();
        }
        self.update(Vec::new(), |record| {
            if record.scan_after.is_none() {
                record.behind_since_unix_ms = behind_since;
            }
        })
        .await?;
        Ok(has_worked)
    }

    /// Replicates one key. If only this object fails, records the failure in its entry and returns the time
    /// it was queued.
    async fn attempt(
        &self,
        client: &S3,
        queue_record: Record,
        mut entry: Entry,
    ) -> Result<Option<u64>, ReplicationError> {
        let _permit = self.transfers.acquire().await;
        let Objects { store, commits, .. } = &self.objects;
        let key = &queue_record.key[keys::replication_queue(self.id).len()..];
        let path = keys::object(self.bucket.record.id, key);
        let current = store.get(&path, Version::ABSENT).await?;
        // The supervisor replaces a reconfigured worker only later. Read after the object, this keeps newer
        // changes from the old target.
        if load(store, self.id).await?.is_none_or(|(_, record)| record.target != self.target) {
            return Err(ReplicationError::Reconfigured);
        }
        let (write, failed_since) = match Box::pin(self.transfer(client, key, current.as_ref())).await {
            Ok(()) => (Write::Delete { key: queue_record.key.clone() }, None),
            Err(error) => {
                if self.target.probe(client).await.is_err() {
                    return Err(error);
                }
                let now = clock::unix_ms();
                let retry_unix_ms = now + now.saturating_sub(entry.unix_ms).clamp(RETRY_MS_MIN, RETRY_MS_MAX);
                entry.failure = Some(Failure { error: describe(&error), retry_unix_ms });
                (
                    Write::Put { key: queue_record.key.clone(), value: metadata_store::encode(&entry)? },
                    Some(entry.unix_ms),
                )
            }
        };
        let compares = vec![Compare { key: queue_record.key.clone(), version: queue_record.version }];
        let is_committed = commits
            .try_commit(Change { compares, writes: vec![write], ..Change::default() })
            .await?
            .is_some();
        // During a failover two workers can run. This one may have overwritten a newer state that the other
        // has already dequeued.
        if !is_committed && store.get(&path, Version::ABSENT).await? != current {
            commits.commit(Change { writes: vec![enqueue(self.id, key)?], ..Change::default() }).await?;
        }
        Ok(failed_since)
    }

    async fn transfer(
        &self,
        client: &S3,
        key: &str,
        current: Option<&Record>,
    ) -> Result<(), ReplicationError> {
        let Some(current) = current else { return Ok(self.target.delete(client, key).await?) };
        let head = Head::decode(&current.value).map_err(StoreError::from)?;
        let object = LocalObject::new(&self.objects, head)?;
        Ok(self.target.put(client, key, &object).await?)
    }

    /// Commits progress together with `writes`, unless the replication was reconfigured.
    async fn update(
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
fn describe(error: &ReplicationError) -> String {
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

        let client = target.connect(objects.catalog.sealing()).unwrap();
        let worker = Worker { objects, id, bucket, target, transfers: Arc::new(Semaphore::new(1)) };
        assert!(matches!(worker.pass(&client).await, Err(ReplicationError::Reconfigured)));
        let queue = cluster.store.scan(&keys::replication_queue(id), 0, None).await.unwrap();
        assert_eq!(queue.records.len(), 1);
    }
}
