//! Keeps dead data for as long as a backup refers to it, within a budget. When space runs short, the oldest backup loses its data first.

use std::collections::BTreeSet;

use futures::future::try_join_all;
use metadata_store::{MetadataStore as _, Record, Scan, Version};
use photon_records::{BackupHold, BackupHolds};
use tokio::sync::Mutex;

use super::{RECORDS_MAX, SweepError, Sweeper, Targets, dead_of, removal};
use crate::{metadata::keys, placement::ErasureCode};

/// What is retained, and how much may be.
#[derive(Debug)]
pub(crate) struct Retention {
    /// Of the size of all disks.
    percent: u8,
    /// `None`: the records have not been read yet.
    tally: Mutex<Option<Tally>>,
}

#[derive(Debug, Default)]
struct Tally {
    /// The holds by which the records were judged.
    holds: Vec<BackupHold>,
    /// Names of those that keep anything.
    keeping: BTreeSet<String>,
    bytes: u64,
}

impl Retention {
    pub(crate) fn new(percent: u8) -> Self {
        Self { percent, tally: Mutex::default() }
    }

    /// Another process sweeps, so the tally goes stale.
    pub(super) async fn reset(&self) {
        *self.tally.lock().await = None;
    }
}

impl Tally {
    /// Counts a record whose data died at this revision, if any hold covers it.
    fn keeps(&mut self, record: &Record, died: Version) -> bool {
        let dead = dead_of(record);
        let Some(oldest) = dead.data.iter().min().filter(|_| !dead.is_pending) else { return false };
        let mut covering = self.holds.iter().filter(|hold| hold.covers(*oldest, died)).peekable();
        let is_covered = covering.peek().is_some();
        self.keeping.extend(covering.map(|hold| hold.name.clone()));
        self.bytes += if is_covered { dead.bytes } else { 0 };
        is_covered
    }
}

impl Sweeper {
    fn holds(&self) -> BackupHolds<'_> {
        BackupHolds::new(&self.store, keys::PREFIX)
    }

    /// Moves the records that a backup needs to `retained/`, and returns the others. The holds are read after the records: a backup that
    /// begins later cannot refer to them.
    pub(super) async fn retain(&self, due: Vec<Record>) -> Result<Vec<Record>, SweepError> {
        if due.is_empty() {
            return Ok(due);
        }
        let mut added = Tally { holds: self.holds().list().await?.0, ..Tally::default() };
        let (kept, others): (Vec<_>, _) =
            due.into_iter().partition(|record| added.keeps(record, record.version));
        let mut tally = self.retention.tally.lock().await;
        // If the move fails half-way, everything is counted anew.
        let before = tally.take().filter(|before| before.holds == added.holds);
        let moves = kept.iter().map(|record| {
            let folder = format!("{}{:020}/", keys::RETAINED, record.version.0);
            self.commits.commit(removal(record, record.version, Some(&folder)))
        });
        try_join_all(moves).await?;
        *tally = before.map(|before| Tally {
            bytes: before.bytes + added.bytes,
            keeping: &before.keeping | &added.keeping,
            ..before
        });
        Ok(others)
    }

    /// Deletes what no backup needs any more, and gives up the oldest backup if too much is left.
    pub(super) async fn review_retained(&self) -> Result<(), SweepError> {
        let Some(targets) = self.targets() else { return Ok(()) };
        let (holds, mut tally) = (self.holds().list().await?.0, self.retention.tally.lock().await);
        let Some(counted) = tally.as_ref().filter(|tally| tally.holds == holds) else {
            // The budget is looked at in the next round, when the disks have freed what goes now.
            *tally = self.release(holds, &targets).await?;
            return Ok(());
        };
        let view = self.disks.cluster().view();
        let size_bytes: u64 = view.used().filter_map(|disk| Some(view.disks.get(&disk)?.record.bytes)).sum();
        let copies = view.used().count().min(ErasureCode::Copies.slots()) as u64;
        let is_over = counted.bytes * copies > size_bytes / 100 * u64::from(self.retention.percent);
        let is_short = view.used().any(|disk| self.disks.usage(disk).is_some_and(|usage| usage.is_short));
        if let Some(oldest) =
            holds.iter().find(|hold| (is_over || is_short) && counted.keeping.contains(&hold.name))
        {
            tracing::warn!(
                backup = oldest.name,
                is_short,
                "reclaiming deleted objects that a backup refers to; it is now incomplete"
            );
            self.holds().mark_incomplete(&oldest.name).await?;
        }
        Ok(())
    }

    /// Goes through all retained records; `None`: the holds have changed meanwhile.
    async fn release(&self, holds: Vec<BackupHold>, targets: &Targets) -> Result<Option<Tally>, SweepError> {
        let mut tally = Tally { holds, ..Tally::default() };
        let mut scan = Scan { limit: RECORDS_MAX, ..Scan::under(keys::RETAINED) };
        loop {
            let mut page = self.store.page(&scan, None).await?;
            if self.holds().list().await?.0 != tally.holds {
                return Ok(None);
            }
            page.records.retain(|record| {
                let died =
                    record.key[keys::RETAINED.len()..].split('/').next().and_then(|died| died.parse().ok());
                !tally.keeps(record, died.map_or(record.version, Version))
            });
            self.delete(&page.records, targets).await?;
            let Some(next) = page.next else { return Ok(Some(tally)) };
            scan.from = next.start().to_vec().into();
        }
    }
}
