//! Garbage collection: deletes unreferenced data and reclaims its space. One process sweeps all disks, and
//! only while all of them respond.
//!
//! A garbage record (under `dead/`) is rewritten before its data is deleted, so that a very slow upload can
//! no longer claim the data. The record is deleted after the data. If the process dies in between, the next
//! sweep finishes the work.
//!
//! The process that writes a garbage record sets its due time by its own clock. The sweeper therefore uses
//! the earliest clock of all processes, so that a fast clock cannot delete data early.
//!
//! Data is only deleted if a record lists it. A record whose data a backup needs moves to `retained/` first.
//! A record whose data may remain on an absent disk moves to `missed/`, and is swept again once all disks are
//! back or removed.

mod misdated;
mod retention;
mod shares;
mod uploads;

use std::time::Duration;

use futures::future::{join_all, try_join_all};
use lightningstor_extents::{Buffer, DataId, Disk, DiskId, WriteError};
use metadata_store::{Compare, MetadataStore as _, Record, Scan, StoreError, Version, Write};
use photon_dial::next_tick;
use photon_runtime::errors::chain;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

pub(crate) use self::retention::Retention;
use crate::{
    commits::{Change, CommitError, Commits},
    metadata::{
        ServiceStore, keys,
        records::{DiskState, GarbageRecord},
    },
    metrics::SweepMetrics,
    storage::{
        data::GRACE_S,
        disks::{DiskError, Disks},
    },
};

const SWEEP_INTERVAL: Duration = Duration::from_secs(10);
/// The maximum number of extents per disk that are summarized in one round.
const SUMMARIES_MAX: usize = 16;
/// The maximum number of records in one batch.
const RECORDS_MAX: usize = 200;

/// Deletes garbage from all disks, and compacts the local ones.
#[derive(Debug)]
pub(crate) struct Sweeper {
    pub(crate) store: ServiceStore,
    pub(crate) commits: Commits,
    pub(crate) disks: Disks,
    /// Whether this process is the one that sweeps the cluster.
    pub(crate) acting: watch::Receiver<bool>,
    /// How long garbage is kept before it is deleted.
    pub(crate) grace_s: u64,
    pub(crate) retention: Retention,
    pub(crate) metrics: SweepMetrics,
}

/// The disks that data is deleted from.
#[derive(Debug)]
struct Targets {
    disks: Vec<DiskId>,
    /// True if no disk is absent or has failed.
    covers_all_disks: bool,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum SweepError {
    #[error("could not list deleted data")]
    Store(#[from] StoreError),
    #[error(transparent)]
    Refused(#[from] CommitError),
    #[error(transparent)]
    Disk(#[from] DiskError),
}

impl Sweeper {
    pub(crate) async fn run(self, stop: CancellationToken) {
        self.store.opened().await;
        let work = async {
            let mut periods = self.periods();
            loop {
                if *self.acting.borrow() {
                    self.sweep_all().await;
                    for period in &mut periods {
                        if let Err(error) = self.sweep_misdated(period).await {
                            tracing::warn!(error = %chain(&error), "could not collect misdated garbage; retrying");
                        }
                    }
                } else {
                    self.metrics.late_s.set(0);
                    self.retention.reset().await;
                }
                self.compact().await;
                Buffer::release_unused();
                next_tick(SWEEP_INTERVAL).await;
            }
        };
        stop.run_until_cancelled(work).await;
    }

    /// The cutoff in Unix seconds: records that are due by then are swept now. Due times include the maximum
    /// grace period, so a shorter configured one moves the cutoff forward.
    fn due_until(&self) -> u64 {
        self.disks.peers().earliest_unix_ms() / 1_000 + GRACE_S.saturating_sub(self.grace_s)
    }

    /// Reclaims the space of deleted data on the local disks.
    async fn compact(&self) {
        for local in self.disks.local().iter().filter(|local| local.failure().is_none()) {
            if let Err(error) = compact(local.disk()).await {
                tracing::warn!(error = %chain(&error), disk = %local.id(), "could not reclaim disk space");
            }
        }
    }

    pub(crate) async fn sweep_all(&self) {
        if let Err(error) = self.sweep_uploads().await {
            tracing::warn!(error = %chain(&error), "could not collect the parts of ended uploads; retrying");
        }
        loop {
            match self.sweep().await {
                Ok(true) => {}
                Ok(false) => break,
                Err(error) => {
                    return tracing::warn!(error = %chain(&error), "could not collect deleted data; retrying");
                }
            }
        }
        if let Err(error) = self.review_retained().await {
            tracing::warn!(error = %chain(&error), "could not release the data of old backups; retrying");
        }
    }

    /// Sweeps one page of garbage records, and returns whether there may be more. Nothing is deleted while a
    /// disk is unresponsive, because it would keep its copy of the data permanently.
    async fn sweep(&self) -> Result<bool, SweepError> {
        let has_more_released = self.sweep_released().await?;
        let scan = Scan { limit: RECORDS_MAX, ..Scan::under(keys::GARBAGE) };
        let now = self.due_until();
        let page = self.store.page(&scan, None).await?;
        self.metrics.late_s.set(overdue_s(&page.records, now));
        let Some(targets) = self.targets() else { return Ok(has_more_released) };
        let is_due = |record: &Record| keys::due_unix_s(&record.key).is_some_and(|due| due <= now);
        let due: Vec<Record> = page.records.into_iter().take_while(is_due).collect();
        let mut has_more = has_more_released || due.len() == RECORDS_MAX;
        self.delete(&self.retain(due).await?, &targets).await?;
        if targets.covers_all_disks {
            let missed = self.store.scan(keys::MISSED, RECORDS_MAX, None).await?.records;
            self.delete(&missed, &targets).await?;
            has_more |= missed.len() == RECORDS_MAX;
        }
        Ok(has_more)
    }

    /// The disks to delete from, or `None` while any of them is unresponsive.
    fn targets(&self) -> Option<Targets> {
        let view = self.disks.cluster().view();
        // A node in maintenance is never marked offline, and must not delay deletions for that long.
        let is_switched_off =
            |disk: &DiskId| view.maintenance.contains(disk) && self.disks.is_unresponsive(*disk);
        let disks: Vec<DiskId> = view.readable_disks().filter(|disk| !is_switched_off(disk)).collect();
        let covers_all_disks = view.disks.iter().all(|(disk, info)| {
            matches!(info.record.state, DiskState::Used | DiskState::Draining)
                && self.disks.is_writable(*disk)
        });
        // The list is empty just after startup.
        let all_respond = !disks.is_empty() && !disks.iter().any(|disk| self.disks.is_unresponsive(*disk));
        all_respond.then_some(Targets { disks, covers_all_disks })
    }

    /// Deletes the data of these records, and then the records.
    async fn delete(&self, records: &[Record], targets: &Targets) -> Result<(), SweepError> {
        let fenced = self.fence(records).await?;
        let data: Vec<DataId> = fenced.iter().flat_map(|(record, _)| decode_garbage(record).ids()).collect();
        // Repeat until a pass deletes nothing: a block may have moved to a disk that the pass had already
        // visited.
        while !data.is_empty() && self.disks.delete(&targets.disks, &data).await? > 0 {}
        self.metrics.swept.inc_by(data.len() as u64);
        let prefix = (!targets.covers_all_disks).then_some(keys::MISSED);
        let removals =
            fenced.iter().map(|(record, version)| self.commits.commit(removal(record, *version, prefix)));
        try_join_all(removals).await?;
        Ok(())
    }

    /// Rewrites the records, so that no upload can claim their data any more. Records that were claimed in
    /// the meantime are omitted from the result.
    async fn fence<'a>(&self, due: &'a [Record]) -> Result<Vec<(&'a Record, Version)>, SweepError> {
        let rewrites = due.iter().map(|record| {
            let compares = vec![Compare { key: record.key.clone(), version: record.version }];
            let writes = vec![Write::Put { key: record.key.clone(), value: record.value.clone() }];
            self.commits.try_commit(Change { compares, writes, ..Change::default() })
        });
        // Run them concurrently so that they share commits. The sweeper must keep up with many clients
        // deleting at once.
        let results = join_all(rewrites).await;
        let mut fenced = Vec::with_capacity(due.len());
        for (record, result) in due.iter().zip(results) {
            if let Some(version) = result? {
                fenced.push((record, version));
            }
        }
        Ok(fenced)
    }
}

/// How long the first garbage record is overdue. The records are sorted by due time.
fn overdue_s(dead: &[Record], now: u64) -> i64 {
    let due = dead.first().and_then(|record| keys::due_unix_s(&record.key));
    i64::try_from(now.saturating_sub(due.unwrap_or(now))).unwrap_or(i64::MAX)
}

async fn compact(disk: &Disk) -> Result<(), WriteError> {
    while disk.compact().await? {}
    for _ in 0..SUMMARIES_MAX {
        let disk = disk.clone();
        if !tokio::task::spawn_blocking(move || disk.summarize()).await.unwrap_or(false) {
            break;
        }
    }
    Ok(())
}

/// A change that deletes a record at `version`, or moves it under `prefix` if one is given.
fn removal(record: &Record, version: Version, prefix: Option<&str>) -> Change {
    let name = record.key.rsplit('/').next().unwrap_or_default();
    let mut writes = vec![Write::Delete { key: record.key.clone() }];
    writes.extend(
        prefix.map(|prefix| Write::Put { key: [prefix, name].concat(), value: record.value.clone() }),
    );
    Change { compares: vec![Compare { key: record.key.clone(), version }], writes, ..Change::default() }
}

/// Decodes a garbage record. A corrupt record is logged and treated as empty.
fn decode_garbage(record: &Record) -> GarbageRecord {
    record.decode().unwrap_or_else(|error| {
        tracing::error!(error = %chain(&error), key = record.key, "a garbage collection record is unreadable");
        GarbageRecord::default()
    })
}

#[cfg(test)]
mod tests;
