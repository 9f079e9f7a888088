//! Monitors a migration: cluster latency, pause requests and progress reports.
//!
//! A pause is a key next to the lock in ChainFire, which persists until the migration is resumed. The gate
//! and the pause key are each written only if the other is absent, so a paused migration never blocks the
//! service. The report expires with the lock.

use std::time::Duration;

use chainfire_proto::etcdserverpb::{Compare, DeleteRangeRequest, RangeRequest, TxnRequest};
use flaredb_proto::v1::r#move::State;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::{
    sync::watch,
    time::{Instant, MissedTickBehavior, interval, sleep},
};

use super::{
    MigrateError, Migration,
    lock::{Lock, holder},
    source::{Source, put, put_with_lease, read_results},
    throttle::Throttle,
};
use crate::chainfire::{
    gate,
    transaction::{at_revision, read},
};

const PROBE_INTERVAL: Duration = Duration::from_millis(100);
const PROBES_PER_REPORT: u32 = 10;

/// A migrator's progress report, published about once a second.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The migrator's process ID and host name.
    pub by: String,
    /// Records copied per second.
    pub records_per_s: u64,
    /// The replication lag in revisions.
    pub lag_revisions: u64,
    /// The replication lag in milliseconds.
    pub lag_ms: u64,
    /// The percentage of time that the migrator spends working. It drops while a cluster is slow.
    pub pace_percent: u32,
}

/// State shared by the migration steps and the monitoring loop.
#[derive(Debug, Default)]
pub(super) struct Monitor {
    paused: watch::Sender<bool>,
    progress: Mutex<Progress>,
}

#[derive(Debug, Default)]
struct Progress {
    throttle: Throttle,
    /// True if throttling is off, for example because compaction outpaced the copy.
    is_unthrottled: bool,
    /// Records copied since the last report.
    copied: u64,
    /// Damaged copies that were corrected in ChainFire.
    mended: u64,
    reported_at: Option<Instant>,
    /// The latest revision of the cluster that is being replicated.
    newest: u64,
    /// The last revision that was replicated to the other cluster.
    replicated: u64,
    /// When replication started lagging, or `None` if it has caught up.
    lagging_since: Option<Instant>,
}

impl Monitor {
    pub(super) fn record_copied(&self, records: usize) {
        self.progress.lock().copied += records as u64;
    }

    pub(super) fn record_mended(&self, records: u64) {
        self.progress.lock().mended += records;
    }

    pub(super) fn mended(&self) -> u64 {
        self.progress.lock().mended
    }

    /// Sleeps in proportion to `work_time`, to limit the load on the clusters.
    pub(super) async fn throttle(&self, work_time: Duration) {
        let delay = {
            let progress = self.progress.lock();
            if progress.is_unthrottled { Duration::ZERO } else { progress.throttle.delay_after(work_time) }
        };
        sleep(delay).await;
    }

    pub(super) fn disable_throttle(&self) {
        self.progress.lock().is_unthrottled = true;
    }

    /// Records that changes are waiting to be replicated.
    pub(super) fn mark_lagging(&self) {
        self.progress.lock().lagging_since.get_or_insert_with(Instant::now);
    }

    /// Records that replication has reached `revision`.
    pub(super) fn record_replicated(&self, revision: u64, is_caught_up: bool) {
        let mut progress = self.progress.lock();
        progress.replicated = revision;
        if is_caught_up {
            progress.lagging_since = None;
        }
    }

    /// Waits until the pause state equals `paused`.
    pub(super) async fn wait_for_paused(&self, paused: bool) {
        // This cannot fail, because `self` owns the sender.
        drop(self.paused.subscribe().wait_for(|current| *current == paused).await);
    }

    fn report(&self) -> Report {
        let mut progress = self.progress.lock();
        progress.throttle.adapt();
        let lag = progress
            .lagging_since
            .map(|since| (progress.newest.saturating_sub(progress.replicated), since.elapsed()));
        let (lag_revisions, lag) = lag.filter(|(revisions, _)| *revisions > 0).unwrap_or_default();
        let elapsed = progress
            .reported_at
            .replace(Instant::now())
            .map_or(PROBE_INTERVAL * PROBES_PER_REPORT, |last| last.elapsed());
        Report {
            by: holder(),
            records_per_s: std::mem::take(&mut progress.copied) * 1_000 / millis(elapsed).max(1),
            lag_revisions,
            lag_ms: millis(lag),
            pace_percent: progress.throttle.percent(),
        }
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

impl Migration {
    /// Probes the clusters and publishes reports until the lock is lost. Other errors are ignored, because
    /// the migration steps encounter them too.
    pub(super) async fn run_monitor(&self, lock: &Lock) -> MigrateError {
        let mut tick = interval(PROBE_INTERVAL);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            for _ in 0..PROBES_PER_REPORT {
                tick.tick().await;
                drop(self.probe().await);
            }
            if let Err(MigrateError::LockLost) =
                self.source.publish_report(lock, &self.monitor.report()).await
            {
                return MigrateError::LockLost;
            }
        }
    }

    async fn probe(&self) -> Result<(), MigrateError> {
        let source_start = Instant::now();
        let (paused, revision) = self.source.is_paused().await?;
        let target_start = Instant::now();
        let namespace = self.target.describe().await?.unwrap_or_default();
        self.monitor.paused.send_replace(paused);
        let mut progress = self.monitor.progress.lock();
        progress.throttle.record_latency(target_start - source_start);
        progress.throttle.record_latency(target_start.elapsed());
        let is_cut_over = namespace.r#move.is_some_and(|last_move| last_move.state() != State::Arriving);
        progress.newest = if is_cut_over { namespace.revision } else { revision };
        Ok(())
    }
}

impl Source {
    fn paused_key(&self) -> Vec<u8> {
        self.migration_key("paused").into_bytes()
    }

    fn report_key(&self) -> Vec<u8> {
        self.migration_key("report").into_bytes()
    }

    /// A compare that holds if the migration is not paused.
    pub(super) fn not_paused(&self) -> Compare {
        at_revision(self.paused_key().into(), 0)
    }

    async fn is_paused(&self) -> Result<(bool, u64), MigrateError> {
        let key = self.paused_key().into();
        let response = self.client.range(RangeRequest { key, ..RangeRequest::default() }).await?;
        let revision = response.header.map_or(0, |header| header.revision);
        Ok((!response.kvs.is_empty(), u64::try_from(revision).unwrap_or(0)))
    }

    /// Pauses the migration. Returns false if the gate already exists.
    pub(super) async fn pause(&self) -> Result<bool, MigrateError> {
        let compare = vec![at_revision(gate::key(&self.namespace), 0)];
        let success = vec![put(self.paused_key().into(), "true".into())];
        let txn = TxnRequest { compare, success, ..TxnRequest::default() };
        Ok(self.client.txn_repeatable(txn).await?.succeeded)
    }

    pub(super) async fn resume(&self) -> Result<(), MigrateError> {
        let key = self.paused_key().into();
        self.client.delete_range(DeleteRangeRequest { key, ..DeleteRangeRequest::default() }).await?;
        Ok(())
    }

    async fn publish_report(&self, lock: &Lock, report: &Report) -> Result<(), MigrateError> {
        let report = serde_json::to_vec(report).unwrap_or_default().into();
        let write = put_with_lease(lock.lease(), self.report_key().into(), report);
        self.write(lock, Vec::new(), vec![write]).await.map(drop)
    }

    /// Returns whether the migration is paused, and the running migrator's report.
    pub(super) async fn read_report(&self) -> Result<(bool, Option<Report>), MigrateError> {
        let reads = [self.paused_key(), self.report_key()].map(|key| read(key.into(), false));
        let response = self.client.txn(TxnRequest { success: reads.into(), ..TxnRequest::default() }).await?;
        let mut records = read_results(response).into_iter();
        let paused = records.next().flatten();
        let report = records.next().flatten();
        Ok((paused.is_some(), report.and_then(|report| serde_json::from_slice(&report.value).ok())))
    }
}
