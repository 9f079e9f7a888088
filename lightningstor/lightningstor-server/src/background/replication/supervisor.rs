//! Runs one worker per replicated bucket on the leader, and reports their lag.

use std::{collections::HashMap, sync::Arc, time::Duration};

use metadata_store::{MetadataStore as _, Write};
use photon_runtime::{errors::chain, health::Condition};
use prometheus_client::metrics::gauge::Gauge;
use tokio::{
    sync::{Semaphore, watch},
    task::{AbortHandle, JoinSet},
    time::sleep,
};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::{Backlog, ReplicationError, ReplicationRecord, Target, list, queue::BATCH_MAX, worker::Worker};
use crate::{commits::Change, metadata::keys, objects::Objects};

const INTERVAL: Duration = Duration::from_secs(1);
/// The limit on concurrent object transfers across all buckets.
const TRANSFERS_MAX: usize = 32;

#[derive(Debug)]
pub(crate) struct Supervisor {
    objects: Objects,
    condition: Condition,
    /// The largest lag of any bucket.
    pub(crate) lag_s: Gauge,
    transfers: Arc<Semaphore>,
    tasks: JoinSet<()>,
    workers: HashMap<Uuid, (Target, AbortHandle)>,
}

impl Supervisor {
    pub(crate) fn new(objects: Objects, condition: Condition) -> Self {
        condition.ok();
        Self {
            objects,
            condition,
            lag_s: Gauge::default(),
            transfers: Arc::new(Semaphore::new(TRANSFERS_MAX)),
            tasks: JoinSet::new(),
            workers: HashMap::new(),
        }
    }

    pub(crate) async fn run(mut self, leadership: watch::Receiver<bool>, stop: CancellationToken) {
        while stop.run_until_cancelled(sleep(INTERVAL)).await.is_some() {
            let is_leader = *leadership.borrow();
            if let Some(Err(error)) = stop.run_until_cancelled(self.reconcile(is_leader)).await {
                tracing::debug!(error = %chain(&error), "could not read the replicated buckets");
            }
        }
    }

    async fn reconcile(&mut self, is_leader: bool) -> Result<(), ReplicationError> {
        let records = if is_leader { list(&self.objects.store).await? } else { Vec::new() };
        let mut active = Vec::new();
        for record in records {
            let bucket = self.objects.catalog.fetch_bucket(&record.bucket).await?;
            match bucket.filter(|bucket| bucket.record.replication == Some(record.id)) {
                Some(bucket) => active.push((record, bucket)),
                None if self.workers.contains_key(&record.id) => {}
                None => self.purge(record.id).await?,
            }
        }
        while self.tasks.try_join_next().is_some() {}
        self.workers.retain(|id, (target, task)| {
            let is_current = active.iter().any(|(record, _)| record.id == *id && record.target == *target);
            if !is_current {
                task.abort();
            }
            is_current && !task.is_finished()
        });
        let mut backlogs = Vec::new();
        for (record, bucket) in active {
            self.workers.entry(record.id).or_insert_with(|| {
                let worker = Worker {
                    objects: self.objects.clone(),
                    id: record.id,
                    bucket,
                    target: record.target.clone(),
                    transfers: Arc::clone(&self.transfers),
                };
                (record.target.clone(), self.tasks.spawn(worker.run()))
            });
            backlogs.push((Backlog::read(&self.objects.store, &record).await?, record));
        }
        self.report(backlogs.into_iter().max_by_key(|(backlog, _)| backlog.lag_ms));
        Ok(())
    }

    /// Shows the largest lag in `photon status`.
    fn report(&self, worst: Option<(Backlog, ReplicationRecord)>) {
        let lag_s = worst.as_ref().map_or(0, |(backlog, _)| backlog.lag_ms / 1_000);
        self.lag_s.set(lag_s.cast_signed());
        let Some((backlog, record)) = worst.filter(|_| lag_s > 1) else { return self.condition.ok() };
        let failing =
            if backlog.error.is_some() { " and failing; see: photon storage replication status" } else { "" };
        self.condition.ok_with(format!("replication of {} is {lag_s} s behind{failing}", record.bucket));
    }

    /// Deletes a batch of a stopped replication's queue, and with the last batch its record.
    async fn purge(&self, id: Uuid) -> Result<(), ReplicationError> {
        let page = self.objects.store.scan(&keys::replication_queue(id), BATCH_MAX, None).await?;
        let record_key = page.next.is_none().then(|| keys::replication(id));
        let writes = page
            .records
            .into_iter()
            .map(|entry| entry.key)
            .chain(record_key)
            .map(|key| Write::Delete { key })
            .collect();
        self.objects.commits.commit(Change { writes, ..Change::default() }).await?;
        Ok(())
    }
}
