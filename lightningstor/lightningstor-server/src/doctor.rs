//! Finds out whether anything is lost or left over: compares what records say with what is on the disks.
//!
//! First the disks tell what they have, then all records are read. Data is noted among the dead before any of it is on a disk, and
//! for as long as any of it is left. So what a disk has told, no record names, and is still there afterwards is left over, however
//! much arrives and goes meanwhile. Objects that do not seem to be whole are looked at again before anybody is told.
//!
//! Memory is bounded: the disks tell so much at a time ([`PIECES_MAX`]), and the records are read once for each time.

mod inspection;
mod inventory;
mod names;
mod orphans;
mod probe;
mod records;

use std::{collections::BTreeMap, time::Duration};

use lightningstor_extents::DiskId;
use lightningstor_proto::v1::{DiskFindings, Findings};
use metadata_store::StoreError;
use tokio::sync::watch;

use self::{
    inspection::Inspection,
    inventory::{Inventory, LeftOver, Unnamed, left_over},
    names::names,
    probe::Probe,
    records::Records,
};
use crate::{disks::Disks, health, metadata::ServiceStore, throttle::Throttle};

/// Pieces of data that are compared with the records at a time: 136 MiB.
const PIECES_MAX: usize = 8 << 20;
/// Before a second look. Until then a disk has what it was too slow for.
const PAUSE: Duration = Duration::from_secs(5);
/// How often the records are read if they change faster than they can be read as they were at one moment. One that changes its place
/// meanwhile may be missed, and not each time.
const LOOKS: usize = 3;

/// Examines the data of the cluster. Clones examine the same.
#[derive(Debug, Clone)]
pub(crate) struct Doctor {
    store: ServiceStore,
    disks: Disks,
    pieces_max: usize,
    pause: Duration,
}

/// What was looked at.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Examined {
    /// Pieces of data on disks.
    pub(crate) data: u64,
    /// Objects, with what they were before.
    pub(crate) objects: u64,
    /// Their bytes.
    pub(crate) bytes: u64,
}

impl Doctor {
    pub(crate) fn new(store: ServiceStore, disks: Disks) -> Self {
        Self { store, disks, pieces_max: PIECES_MAX, pause: PAUSE }
    }

    /// Compares everything, and tells how far it is. With a pace, all data is read and checked as well.
    pub(crate) async fn examine(
        &self,
        pace: Option<Throttle>,
        told: watch::Sender<Examined>,
    ) -> Result<Findings, StoreError> {
        let mut probe = Probe::new(self.disks.clone(), pace);
        probe.call_all().await;
        let mut inspection = Inspection::new(self.store.clone(), probe, self.pause, told);
        let mut listings = Inventory::new(&self.disks);
        let (mut left, mut is_first) = (LeftOver::default(), true);
        loop {
            let mut unnamed = listings.next(self.pieces_max).await;
            if unnamed.is_empty() && !is_first {
                break;
            }
            inspection.count_data(unnamed.len());
            for _ in 0..LOOKS {
                let inspection = is_first.then_some(&mut inspection);
                let is_of_one_moment = self.read_records(&mut unnamed, inspection).await?;
                is_first = false;
                if is_of_one_moment || unnamed.left().is_empty() {
                    break;
                }
            }
            let (data, bytes) = left_over(&self.disks, &unnamed.left()).await;
            left += LeftOver { data: data.len() as u64, bytes };
        }
        self.findings(inspection, &listings, left).await
    }

    /// Reads all records, and marks the data that they name; whether they were all read as they were at one moment.
    async fn read_records(
        &self,
        unnamed: &mut Unnamed,
        mut inspection: Option<&mut Inspection>,
    ) -> Result<bool, StoreError> {
        let mut records = Records::new(&self.store);
        while let Some(page) = records.next().await? {
            for record in page {
                let said = records.said(&record).await?;
                said.data().into_iter().for_each(|data| unnamed.name(data));
                if let Some(inspection) = inspection.as_deref_mut() {
                    inspection.take(record.key, said).await;
                }
            }
            if let Some(inspection) = inspection.as_deref_mut() {
                inspection.tell();
                inspection.look_again_if_due().await?;
            }
        }
        if let Some(inspection) = inspection {
            inspection.finish().await?;
        }
        Ok(records.is_of_one_moment)
    }

    async fn findings(
        &self,
        inspection: Inspection,
        listings: &Inventory,
        left: LeftOver,
    ) -> Result<Findings, StoreError> {
        let Inspection { probe, lacking, unreadable, lost, weakened, uploads, .. } = inspection;
        let mut disks: BTreeMap<DiskId, DiskFindings> = BTreeMap::new();
        for (disk, objects) in lacking {
            disks.entry(disk).or_default().lacking_objects = objects;
        }
        for (disk, _) in &probe.damaged {
            disks.entry(*disk).or_default().damaged_blocks += 1;
        }
        for (disk, error) in probe.silent.iter().chain(&listings.silent()) {
            disks.entry(*disk).or_default().error.clone_from(error);
        }
        let view = self.disks.cluster().view();
        for disk in view.disks.keys() {
            let warnings = health::warnings(&self.disks, *disk);
            if !warnings.is_empty() {
                disks.entry(*disk).or_default().warnings = warnings;
            }
        }
        for (disk, findings) in &mut disks {
            findings.id = disk.to_string();
            findings.address =
                view.disks.get(disk).map(|known| known.address.to_string()).unwrap_or_default();
        }
        Ok(Findings {
            unreadable_objects: unreadable,
            unreadable: names(&self.store, &lost).await?,
            weakened_objects: weakened,
            disks: disks.into_values().collect(),
            left_over_data: left.data,
            left_over_bytes: left.bytes,
            old_uploads: uploads.count,
            old_upload_bytes: uploads.bytes,
        })
    }
}

#[cfg(test)]
mod tests;
