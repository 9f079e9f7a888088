//! Deletes data that nothing needs any more, and gives its room back. One process does it for all disks, once each of them answers.
//!
//! A record among the dead is written again before its data goes: from then on an upload that has taken very long cannot claim
//! the data. It goes after the data. So whatever ends the process in between, the next sweep finds the rest.
//!
//! The process that leaves data to the dead says by its own clock until when the data stays. So the earliest time of all processes
//! counts: a clock that is ahead deletes nothing too soon.
//!
//! Only a record is a reason to delete. One whose data a backup needs moves to `retained/` first; one whose data an absent disk may still have
//! moves to `missed/`, and is swept again when all disks are back or removed.

mod retention;
mod shares;
mod uploads;

use std::time::Duration;

use futures::future::{join_all, try_join_all};
use lightningstor_extents::{DataId, Disk, DiskId, WriteError};
use metadata_store::{Compare, MetadataStore as _, Record, Scan, StoreError, Version, Write};
use photon_runtime::errors::chain;
use tokio::{sync::watch, time::sleep};
use tokio_util::sync::CancellationToken;

pub(crate) use self::retention::Retention;
use crate::{
    commits::{Change, Commits, Refused},
    data::GRACE_S,
    disks::{DiskError, Disks},
    metadata::{
        ServiceStore, keys,
        records::{DeadRecord, DiskState},
    },
    metrics::SweepMetrics,
};

/// Between two looks at the dead.
const EVERY: Duration = Duration::from_secs(10);
/// Extents of a disk that get their summary between two looks.
const SUMMARIES_MAX: usize = 16;
/// Records that are swept together.
const RECORDS_MAX: usize = 200;

/// Deletes dead data from all disks, and compacts those of this process.
#[derive(Debug)]
pub(crate) struct Sweeper {
    pub(crate) store: ServiceStore,
    pub(crate) commits: Commits,
    pub(crate) disks: Disks,
    /// Whether this process sweeps for all.
    pub(crate) acting: watch::Receiver<bool>,
    /// How long dead data stays.
    pub(crate) grace_s: u64,
    pub(crate) retention: Retention,
    pub(crate) metrics: SweepMetrics,
}

/// The disks that data is deleted from.
#[derive(Debug)]
struct Targets {
    disks: Vec<DiskId>,
    /// No disk is away or has failed.
    is_all: bool,
}

#[derive(Debug, thiserror::Error)]
enum SweepError {
    #[error("could not list deleted data")]
    Store(#[from] StoreError),
    #[error(transparent)]
    Refused(#[from] Refused),
    #[error(transparent)]
    Disk(#[from] DiskError),
}

impl Sweeper {
    pub(crate) async fn run(self, stop: CancellationToken) {
        self.store.opened().await;
        let work = async {
            loop {
                if *self.acting.borrow() {
                    self.sweep_all().await;
                } else {
                    self.metrics.late_s.set(0);
                    self.retention.reset().await;
                }
                self.compact().await;
                sleep(EVERY).await;
            }
        };
        stop.run_until_cancelled(work).await;
    }

    /// Dead data that is due until then is deleted now. Its records add the longest time that data may stay.
    fn due_until(&self) -> u64 {
        self.disks.peers().earliest_unix_ms() / 1_000 + GRACE_S.saturating_sub(self.grace_s)
    }

    /// Gives back the room of what was deleted on the disks of this process.
    async fn compact(&self) {
        for own in self.disks.own().iter().filter(|own| own.failure().is_none()) {
            if let Err(error) = compact(own.disk()).await {
                tracing::warn!(error = %chain(&error), disk = %own.id(), "could not reclaim disk space");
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

    /// Sweeps one page of the dead; whether there may be more. Nothing is deleted while a disk does not answer: it would keep what
    /// it missed for ever.
    async fn sweep(&self) -> Result<bool, SweepError> {
        let is_more_released = self.sweep_released().await?;
        let scan = Scan { limit: RECORDS_MAX, ..Scan::under(keys::DEAD) };
        let now = self.due_until();
        let page = self.store.page(&scan, None).await?;
        self.metrics.late_s.set(late_s(&page.records, now));
        let Some(targets) = self.targets() else { return Ok(is_more_released) };
        let is_due = |record: &Record| keys::due_unix_s(&record.key).is_some_and(|due| due <= now);
        let due: Vec<Record> = page.records.into_iter().take_while(is_due).collect();
        let mut is_more = is_more_released || due.len() == RECORDS_MAX;
        self.delete(&self.retain(due).await?, &targets).await?;
        if targets.is_all {
            let missed = self.store.scan(keys::MISSED, RECORDS_MAX, None).await?.records;
            self.delete(&missed, &targets).await?;
            is_more |= missed.len() == RECORDS_MAX;
        }
        Ok(is_more)
    }

    /// The disks to delete from; `None` while one of them is silent.
    fn targets(&self) -> Option<Targets> {
        let view = self.disks.cluster().view();
        let disks: Vec<DiskId> = view.with_data().collect();
        let is_all = view.disks.iter().all(|(disk, known)| {
            matches!(known.record.state, DiskState::Used | DiskState::Draining)
                && self.disks.takes_data(*disk)
        });
        // A process that has just started knows none yet.
        let all_answer = !disks.is_empty() && !disks.iter().any(|disk| self.disks.is_silent(*disk));
        all_answer.then_some(Targets { disks, is_all })
    }

    /// Deletes the data of these records, and then the records.
    async fn delete(&self, records: &[Record], targets: &Targets) -> Result<(), SweepError> {
        let doomed = self.doom(records).await?;
        let data: Vec<DataId> = doomed.iter().flat_map(|(record, _)| dead_of(record).ids()).collect();
        // Until no disk has had any: one may have moved to another that had been asked before.
        while !data.is_empty() && self.disks.delete(&targets.disks, &data).await? > 0 {}
        self.metrics.swept.inc_by(data.len() as u64);
        let folder = (!targets.is_all).then_some(keys::MISSED);
        let gone =
            doomed.iter().map(|(record, version)| self.commits.commit(removal(record, *version, folder)));
        try_join_all(gone).await?;
        Ok(())
    }

    /// Writes the records again, so that no upload can claim their data any more. A record that was claimed meanwhile is left out.
    async fn doom<'a>(&self, due: &'a [Record]) -> Result<Vec<(&'a Record, Version)>, SweepError> {
        let written = due.iter().map(|record| {
            let compares = vec![Compare { key: record.key.clone(), version: record.version }];
            let writes = vec![Write::Put { key: record.key.clone(), value: record.value.clone() }];
            self.commits.try_commit(Change { compares, writes, ..Change::default() })
        });
        // All at once, because they share commits then: data dies as fast as many clients can delete it.
        let written = join_all(written).await;
        let mut doomed = Vec::with_capacity(due.len());
        for (record, written) in due.iter().zip(written) {
            if let Some(version) = written? {
                doomed.push((record, version));
            }
        }
        Ok(doomed)
    }
}

/// How long the first of the dead is overdue. They are in the order in which they are due.
fn late_s(dead: &[Record], now: u64) -> i64 {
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

/// The change that removes a record at a version, and puts it into another folder if one is given.
fn removal(record: &Record, version: Version, folder: Option<&str>) -> Change {
    let name = record.key.rsplit('/').next().unwrap_or_default();
    let mut writes = vec![Write::Delete { key: record.key.clone() }];
    writes.extend(
        folder.map(|folder| Write::Put { key: [folder, name].concat(), value: record.value.clone() }),
    );
    Change { compares: vec![Compare { key: record.key.clone(), version }], writes, ..Change::default() }
}

/// The data that a record names.
fn dead_of(record: &Record) -> DeadRecord {
    record.decode().unwrap_or_else(|error| {
        tracing::error!(error = %chain(&error), key = record.key, "a garbage collection record is unreadable");
        DeadRecord::default()
    })
}

#[cfg(test)]
mod tests;
