//! Keeps dead data for as long as a backup refers to it, within a budget. When space runs short, the oldest
//! backup loses its data first.

use std::collections::BTreeSet;

use futures::future::try_join_all;
use metadata_store::{MetadataStore as _, Record, Scan, Version};
use photon_records::{BackupHold, BackupHolds};
use tokio::sync::Mutex;

use super::{RECORDS_MAX, SweepError, Sweeper, Targets, decode_garbage, removal};
use crate::{metadata::keys, storage::placement::ErasureCode};

/// The accounting and the budget for retained data.
#[derive(Debug)]
pub(crate) struct Retention {
    /// The budget, as a percentage of total disk capacity.
    percent: u8,
    /// `None` until the retained records have been scanned.
    tally: Mutex<Option<Tally>>,
}

#[derive(Debug, Default)]
struct Tally {
    /// The holds against which the records were evaluated.
    holds: Vec<BackupHold>,
    /// The names of the holds that retain any data.
    retaining_holds: BTreeSet<String>,
    bytes: u64,
}

impl Retention {
    pub(crate) fn new(percent: u8) -> Self {
        Self { percent, tally: Mutex::default() }
    }

    /// Discards the tally, which goes stale while another process sweeps.
    pub(super) async fn reset(&self) {
        *self.tally.lock().await = None;
    }
}

impl Tally {
    /// Returns whether any hold covers data that was deleted at revision `deleted_at`. If so, adds the record
    /// to the tally.
    fn add_if_covered(&mut self, record: &Record, deleted_at: Version) -> bool {
        let dead = decode_garbage(record);
        let Some(oldest) = dead.data.iter().min().filter(|_| !dead.is_pending) else { return false };
        let mut covering = self.holds.iter().filter(|hold| hold.covers(*oldest, deleted_at)).peekable();
        let is_covered = covering.peek().is_some();
        self.retaining_holds.extend(covering.map(|hold| hold.name.clone()));
        self.bytes += if is_covered { dead.bytes } else { 0 };
        is_covered
    }
}

impl Sweeper {
    fn holds(&self) -> BackupHolds<'_> {
        BackupHolds::new(&self.store, keys::PREFIX)
    }

    /// Moves the records that a backup needs to `retained/`, and returns the others. The holds are read after
    /// the records: a backup that begins later cannot refer to them.
    pub(super) async fn retain(&self, due: Vec<Record>) -> Result<Vec<Record>, SweepError> {
        if due.is_empty() {
            return Ok(due);
        }
        let mut added = Tally { holds: self.holds().list().await?.0, ..Tally::default() };
        let (retained, others): (Vec<_>, _) =
            due.into_iter().partition(|record| added.add_if_covered(record, record.version));
        let mut tally = self.retention.tally.lock().await;
        // Take the tally, so that it is recomputed if the moves fail partway.
        let previous = tally.take().filter(|previous| previous.holds == added.holds);
        let moves = retained.iter().map(|record| {
            let prefix = format!("{}{:020}/", keys::RETAINED, record.version.0);
            self.commits.commit(removal(record, record.version, Some(&prefix)))
        });
        try_join_all(moves).await?;
        *tally = previous.map(|previous| Tally {
            bytes: previous.bytes + added.bytes,
            retaining_holds: &previous.retaining_holds | &added.retaining_holds,
            ..previous
        });
        Ok(others)
    }

    /// Deletes data that no backup needs any more. If the rest exceeds the budget or a disk is short of
    /// space, marks the oldest backup that retains data as incomplete.
    pub(super) async fn review_retained(&self) -> Result<(), SweepError> {
        let Some(targets) = self.targets() else { return Ok(()) };
        let holds = self.holds().list().await?.0;
        let mut tally = self.retention.tally.lock().await;
        let Some(current) = tally.as_ref().filter(|tally| tally.holds == holds) else {
            // The budget is checked in the next round, after the disks have freed the data that is deleted
            // now.
            *tally = self.release(holds, &targets).await?;
            return Ok(());
        };
        let view = self.disks.cluster().view();
        let size_bytes: u64 =
            view.active_disks().filter_map(|disk| Some(view.disks.get(&disk)?.record.bytes)).sum();
        let copies = view.active_disks().count().min(ErasureCode::Copies.slots()) as u64;
        let is_over_budget = current.bytes * copies > size_bytes / 100 * u64::from(self.retention.percent);
        let is_short =
            view.active_disks().any(|disk| self.disks.usage(disk).is_some_and(|usage| usage.is_short));
        if let Some(oldest) = holds
            .iter()
            .find(|hold| (is_over_budget || is_short) && current.retaining_holds.contains(&hold.name))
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

    /// Scans all retained records, deletes those that no hold covers, and tallies the rest. Returns `None` if
    /// the holds changed during the scan.
    async fn release(&self, holds: Vec<BackupHold>, targets: &Targets) -> Result<Option<Tally>, SweepError> {
        let mut tally = Tally { holds, ..Tally::default() };
        let mut scan = Scan { limit: RECORDS_MAX, ..Scan::under(keys::RETAINED) };
        loop {
            let mut page = self.store.page(&scan, None).await?;
            if self.holds().list().await?.0 != tally.holds {
                return Ok(None);
            }
            page.records.retain(|record| {
                let deleted_at = record.key[keys::RETAINED.len()..]
                    .split('/')
                    .next()
                    .and_then(|deleted_at| deleted_at.parse().ok());
                !tally.add_if_covered(record, deleted_at.map_or(record.version, Version))
            });
            self.delete(&page.records, targets).await?;
            let Some(next) = page.next else { return Ok(Some(tally)) };
            scan.from = next.start().to_vec().into();
        }
    }
}
