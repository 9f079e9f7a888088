//! Runs one worker per replicated bucket on the leader, and reports their lag.

use std::{collections::HashMap, sync::Arc, time::Duration};

use metadata_store::{Cache, CacheLimits, MetadataStore as _, Write};
use parking_lot::Mutex;
use photon_dial::next_tick;
use photon_runtime::{
    advice::FixKind,
    errors::chain,
    health::{Condition, Health},
};
use prometheus_client::metrics::gauge::Gauge;
use tokio::{
    sync::watch,
    task::{AbortHandle, JoinSet},
};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::{
    Backlog, ReplicationError, ReplicationRecord, Target, lane, list,
    queue::BATCH_MAX,
    worker::{Slots, Worker},
};
use crate::{commits::Change, metadata::keys, objects::Objects};

const INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Supervisor {
    objects: Objects,
    condition: Condition,
    paused: Condition,
    failing: Condition,
    /// The largest lag of any bucket.
    pub(crate) lag_s: Gauge,
    slots: Arc<Slots>,
    tasks: JoinSet<()>,
    workers: HashMap<Uuid, (Target, AbortHandle)>,
}

/// Whether the store has to be read, because the cache has records or is not current.
fn may_have_records(cache: &Cache) -> bool {
    let staleness = cache.staleness();
    staleness.fresh_at.is_none() || staleness.problem.is_some() || !cache.snapshot().is_empty()
}

impl Supervisor {
    pub(crate) fn new(objects: Objects, health: &Health) -> Self {
        Self {
            objects,
            condition: health.notice("replication"),
            paused: health.notice("replication-paused"),
            failing: health.notice("replication-failing"),
            lag_s: Gauge::default(),
            slots: Arc::default(),
            tasks: JoinSet::new(),
            workers: HashMap::new(),
        }
    }

    pub(crate) async fn run(mut self, leadership: watch::Receiver<bool>, stop: CancellationToken) {
        let mut cache: Option<Cache> = None;
        while stop.run_until_cancelled(next_tick(INTERVAL)).await.is_some() {
            let is_leader = *leadership.borrow();
            let start_cache = || {
                Cache::start(Arc::new(self.objects.store.clone()), keys::REPLICATIONS, CacheLimits::default())
            };
            cache = cache.filter(|_| is_leader).or_else(|| is_leader.then(start_cache));
            let has_work = cache.as_ref().is_some_and(may_have_records);
            if let Some(Err(error)) = stop.run_until_cancelled(self.reconcile(has_work)).await {
                tracing::debug!(error = %chain(&error), "could not read the replicated buckets");
            }
        }
    }

    /// Without `has_work`, stops all workers.
    async fn reconcile(&mut self, has_work: bool) -> Result<(), ReplicationError> {
        let records = if has_work { list(&self.objects.store).await? } else { Vec::new() };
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
            backlogs.push((Backlog::read(&self.objects.store, &record).await?, record.clone()));
            if record.target.is_paused() {
                continue;
            }
            self.workers.entry(record.id).or_insert_with(|| {
                let worker = Worker {
                    objects: self.objects.clone(),
                    id: record.id,
                    bucket,
                    target: record.target.clone(),
                    slots: Arc::clone(&self.slots),
                    in_flight: Mutex::default(),
                };
                (record.target.clone(), self.tasks.spawn(lane::run(worker)))
            });
        }
        self.report_problems(&backlogs);
        self.report(backlogs.into_iter().max_by_key(|(backlog, _)| backlog.lag_ms));
        Ok(())
    }

    fn report_problems(&self, backlogs: &[(Backlog, ReplicationRecord)]) {
        let mut paused = Vec::new();
        let mut failing = Vec::new();
        for (backlog, record) in backlogs {
            if record.target.is_paused() {
                paused.push(record.bucket.as_str());
            } else if let Some(error) = &backlog.error {
                failing.push(format!("replication of {} is failing: {error}", record.bucket));
            }
        }
        if paused.is_empty() {
            self.paused.ok();
        } else {
            let fix = FixKind::ResumeReplication.fix();
            let advice = format!("import newer objects that you need from the target, then: {fix}");
            self.paused.warn_with_fix(
                format!("replication is paused for {}", paused.join(", ")),
                advice,
                fix,
            );
        }
        if failing.is_empty() {
            self.failing.ok();
        } else {
            self.failing.warn(
                failing.join("; "),
                "check the target and its key; see: photon storage replication status",
            );
        }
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

    /// Deletes a batch of a stopped replication's entries, and after the last batch its record.
    async fn purge(&self, id: Uuid) -> Result<(), ReplicationError> {
        let store = &self.objects.store;
        let mut page = store.scan(&keys::replication_queue(id), BATCH_MAX, None).await?;
        if page.records.is_empty() {
            page = store.scan(&keys::replication_retained(id), BATCH_MAX, None).await?;
        }
        let record_key = page.records.is_empty().then(|| keys::replication(id));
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
