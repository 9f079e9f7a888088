//! Finds lost and orphaned data by comparing the metadata with the disks.
//!
//! The disks are listed first, and then all records are read. Data has a garbage record from before its first
//! write until its last block is deleted, unless an object references it. So data that was listed, has no
//! record and still exists afterwards is an orphan, regardless of concurrent uploads and deletions. Objects
//! that appear damaged are rechecked before they are reported.
//!
//! To bound memory, the disks are listed in batches of [`BATCH_IDS_MAX`] IDs, and the records are scanned
//! once per batch.

mod inspection;
mod inventory;
mod losses;
mod names;
mod orphans;
mod presence;
mod probe;
mod records;

use std::{collections::BTreeMap, time::Duration};

use lightningstor_extents::DiskId;
use lightningstor_proto::v1::{DiskFindings, Findings};
use metadata_store::StoreError;
use photon_runtime::feature_level::FeatureGate;
use tokio::sync::watch;
use tonic::Status;

use self::{
    inspection::Inspection,
    inventory::{DataBatch, Inventory, OrphanTotals, confirm_orphans},
    names::resolve_names,
    probe::Probe,
};
pub(crate) use self::{
    inspection::block_runs,
    losses::LOSSES_FIX,
    names::{BucketName, buckets, parse_object_path},
    presence::is_lost,
    records::{RecordScanner, ScannedRecord},
};
use crate::{
    background::{health, throttle::Throttle},
    metadata::{ServiceStore, head::Head},
    storage::disks::Disks,
};

/// The number of data IDs compared with the records at a time. They take 136 MiB.
const BATCH_IDS_MAX: usize = 8 << 20;
/// Lets slow disks finish their writes before an object is rechecked.
const RECHECK_DELAY: Duration = Duration::from_secs(5);
/// How often to scan the records if no scan completes at one revision. Such a scan can miss a record that
/// moves, but is unlikely to miss it every time.
const SCAN_ATTEMPTS_MAX: usize = 3;

/// Checks the integrity of the cluster's data.
#[derive(Debug, Clone)]
pub(crate) struct Doctor {
    store: ServiceStore,
    disks: Disks,
    /// Opens when all nodes can decrypt data that was copied as stored.
    gate: FeatureGate,
    batch_ids_max: usize,
    recheck_delay: Duration,
}

/// The progress of an integrity check.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct CheckProgress {
    /// The number of data IDs found on disks.
    pub(crate) data: u64,
    /// The number of objects, including noncurrent versions.
    pub(crate) objects: u64,
    /// The total size of those objects.
    pub(crate) bytes: u64,
}

impl Doctor {
    pub(crate) fn new(store: ServiceStore, disks: Disks, gate: FeatureGate) -> Self {
        Self { store, disks, gate, batch_ids_max: BATCH_IDS_MAX, recheck_delay: RECHECK_DELAY }
    }

    /// Fails if a node could not read this object after its data is copied to new IDs.
    pub(crate) async fn check_copyable(&self, head: &Head) -> Result<(), Status> {
        match head.details.encryption {
            Some(_) => self.gate.require("restoring an encrypted object").await,
            None => Ok(()),
        }
    }

    /// Runs a full check and reports its progress. With a `throttle`, it also reads and verifies all data.
    pub(crate) async fn examine(
        &self,
        throttle: Option<Throttle>,
        progress: watch::Sender<CheckProgress>,
    ) -> Result<Findings, StoreError> {
        let mut probe = Probe::new(self.disks.clone(), throttle);
        probe.ping_disks().await;
        probe.load_known_damage().await;
        let mut inspection = Inspection::new(self.store.clone(), probe, self.recheck_delay, progress);
        let mut inventory = Inventory::new(&self.disks);
        let mut orphans = OrphanTotals::default();
        let mut is_first = true;
        loop {
            let mut batch = inventory.next(self.batch_ids_max).await;
            if batch.is_empty() && !is_first {
                break;
            }
            inspection.count_data(batch.len());
            for _ in 0..SCAN_ATTEMPTS_MAX {
                let inspection = is_first.then_some(&mut inspection);
                let is_consistent = self.mark_references(&mut batch, inspection).await?;
                is_first = false;
                if is_consistent || batch.unreferenced().is_empty() {
                    break;
                }
            }
            let (data, bytes) = confirm_orphans(&self.disks, &batch.unreferenced()).await;
            orphans += OrphanTotals { data: data.len() as u64, bytes };
        }
        self.findings(inspection, &inventory, orphans).await
    }

    /// Scans all records and marks the data that they reference. Returns whether the scan saw a consistent
    /// snapshot.
    async fn mark_references(
        &self,
        batch: &mut DataBatch,
        mut inspection: Option<&mut Inspection>,
    ) -> Result<bool, StoreError> {
        let mut records = RecordScanner::new(&self.store);
        while let Some(page) = records.next().await? {
            for record in page {
                let reference = records.decode(&record).await?;
                reference.data_ids().into_iter().for_each(|data| batch.mark_referenced(data));
                if let Some(inspection) = inspection.as_deref_mut() {
                    inspection.inspect(record.key, reference).await;
                }
            }
            if let Some(inspection) = inspection.as_deref_mut() {
                inspection.report_progress();
                inspection.recheck_if_queue_full().await?;
            }
        }
        if let Some(inspection) = inspection {
            inspection.finish().await?;
        }
        Ok(records.is_consistent)
    }

    async fn findings(
        &self,
        inspection: Inspection,
        inventory: &Inventory,
        orphans: OrphanTotals,
    ) -> Result<Findings, StoreError> {
        let Inspection { probe, missing_by_disk, unreadable, lost, degraded, uploads, .. } = inspection;
        let mut disks: BTreeMap<DiskId, DiskFindings> = BTreeMap::new();
        for (disk, objects) in missing_by_disk {
            disks.entry(disk).or_default().lacking_objects = objects;
        }
        for (disk, _) in &probe.damaged {
            disks.entry(*disk).or_default().damaged_blocks += 1;
        }
        for (disk, error) in probe.disk_errors.iter().chain(&inventory.errors()) {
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
            view.folder(*disk).clone_into(&mut findings.folder);
            findings.address = view.disks.get(disk).map(|info| info.address.to_string()).unwrap_or_default();
        }
        Ok(Findings {
            unreadable_objects: unreadable,
            unreadable: resolve_names(&self.store, &lost).await?,
            weakened_objects: degraded,
            disks: disks.into_values().collect(),
            left_over_data: orphans.data,
            left_over_bytes: orphans.bytes,
            old_uploads: uploads.count,
            old_upload_bytes: uploads.bytes,
        })
    }
}

#[cfg(test)]
pub(crate) mod tests;
