//! Registers this process's disks in the cluster.
//!
//! A missing disk may only be unmounted, and data written to its empty mount point would be hidden once it is
//! mounted again. New disks are therefore not registered until an operator removes the missing one.
//!
//! A failed disk does not stop the others. It is reported, and the cluster rebuilds its data elsewhere. After
//! a repair and a restart, it rejoins like a disk that was offline.

use std::{sync::Arc, time::Duration};

use lightningstor_extents::DiskId;
use metadata_store::{MetadataStore as _, Record, StoreError};
use photon_runtime::{errors::chain, health::Condition};
use tokio::{sync::Notify, time::sleep};

use super::{Cluster, KnownDisk, View};
use crate::{
    clock,
    metadata::{
        ServiceStore, keys,
        records::{DiskRecord, DiskState},
    },
    storage::disks::LocalDisk,
};

const RETRY_DELAY: Duration = Duration::from_secs(2);

/// The address and zone of this process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NodeLocation {
    /// The address that peers connect to.
    pub(crate) address: Arc<str>,
    pub(crate) zone: String,
}

/// Keeps this process's disks registered in the cluster.
#[derive(Debug)]
pub(crate) struct DiskRegistrar {
    pub(crate) store: ServiceStore,
    pub(crate) cluster: Cluster,
    pub(crate) disks: Vec<LocalDisk>,
    /// The errors of local disks that could not be opened.
    pub(crate) open_errors: Vec<String>,
    pub(crate) location: NodeLocation,
    /// Notified whenever the leader contacts this process.
    pub(crate) leader_contact: Arc<Notify>,
}

impl DiskRegistrar {
    /// Registers the disks, and registers them again after they are marked offline. Reports problems through
    /// `condition`.
    pub(crate) async fn run(self, condition: &Condition) {
        loop {
            match self.join().await {
                Ok(missing) => {
                    if !self.cluster.view().is_placed() {
                        condition.not_ready("waiting for the initial data placement");
                    }
                    // The wait fails only at shutdown.
                    drop(self.cluster.views().wait_for(|view| view.is_placed()).await);
                    let failed = self.failed_disks(&missing);
                    self.report_health(&failed, condition);
                    self.wait_for_disk_change(&failed).await;
                    continue;
                }
                Err(error) => {
                    tracing::warn!(error = %chain(&error), "the disks are not in use yet");
                    condition.not_ready(chain(&error).to_string());
                }
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Returns the failed local disks and the reasons. `missing` includes those that could not be opened.
    fn failed_disks(&self, missing: &[DiskId]) -> Vec<(DiskId, String)> {
        let view = self.cluster.view();
        let failed = self.disks.iter().filter_map(|disk| Some((disk.id(), disk.failure()?)));
        let failed = failed.filter(|(disk, _)| view.disks.contains_key(disk));
        let reason = self.failure_of(missing).unwrap_or_default();
        failed.chain(missing.iter().map(|disk| (*disk, reason.clone()))).collect()
    }

    /// Returns the open errors if they account for all missing disks. A disk that cannot be opened has no
    /// known ID, so otherwise the blame could fall on one that is only unmounted.
    fn failure_of(&self, missing: &[DiskId]) -> Option<String> {
        (missing.len() <= self.open_errors.len()).then(|| self.open_errors.join("; "))
    }

    /// Reports failed disks and the remedy. The process stays ready while any disk accepts data.
    fn report_health(&self, failed: &[(DiskId, String)], condition: &Condition) {
        let message = match (failed, &self.open_errors[..]) {
            ([(disk, reason), ..], _) if reason.is_empty() => format!(
                "disk {disk} is missing; mount it and restart, or, if it is permanently lost: photon storage disk remove {disk}"
            ),
            ([(disk, reason), ..], _) => {
                format!("disk {disk} has failed: {reason}; {}", failed_disk_advice(*disk))
            }
            ([], [reason, ..]) => {
                format!("a disk cannot be opened: {reason}; repair or replace it, and restart")
            }
            ([], []) => return condition.ok(),
        };
        let view = self.cluster.view();
        let takes_data =
            |disk: DiskId| !view.has_failed(disk) && !failed.iter().any(|(failed, _)| *failed == disk);
        if view.active_disks().any(takes_data) {
            condition.ok_with(message)
        } else {
            condition.not_ready(message)
        }
    }

    /// Waits until a healthy local disk is marked offline or failed although the leader reaches this process,
    /// a disk fails, or a failed disk is removed.
    async fn wait_for_disk_change(&self, failed: &[(DiskId, String)]) {
        let mut views = self.cluster.views();
        let is_removed = |view: &Arc<View>| failed.iter().any(|(disk, _)| !view.disks.contains_key(disk));
        loop {
            // After the last disk is removed, there is no leader until this process registers a new one.
            tokio::select! {
                () = self.leader_contact.notified() => {}
                _ = views.wait_for(is_removed) => return,
            }
            let view = self.cluster.view();
            let has_changed = |disk: &LocalDisk| {
                let Some(KnownDisk { record, .. }) = view.disks.get(&disk.id()) else { return false };
                match disk.failure() {
                    Some(_) => record.failure.is_none(),
                    None => matches!(record.state, DiskState::Away | DiskState::Failed),
                }
            };
            if self.disks.iter().any(has_changed) {
                return;
            }
        }
    }

    /// Registers the usable disks, and returns the missing ones.
    async fn join(&self) -> Result<Vec<DiskId>, StoreError> {
        let mut registered_ids = Vec::new();
        let mut missing = Vec::new();
        let entries: Vec<Record> = self.store.stream_under(keys::DISKS).try_collect().await?;
        for entry in entries {
            let id = keys::disk_id(&entry.key)?;
            let record = entry.decode::<DiskRecord>()?;
            if let Some(local) = self.disks.iter().find(|disk| disk.id() == id) {
                self.rejoin(local, &record).await?;
                registered_ids.push(id);
            } else if record.address == *self.location.address {
                missing.push(id);
            }
        }
        let failure = self.failure_of(&missing);
        for id in &missing {
            let mark_offline =
                |record| Some(DiskRecord { state: DiskState::Away, failure: failure.clone(), ..record });
            self.cluster.change_disk(*id, mark_offline).await?;
        }
        let new = self.disks.iter().filter(|disk| missing.is_empty() && !registered_ids.contains(&disk.id()));
        for disk in new.filter(|disk| disk.failure().is_none()) {
            let record = metadata_store::encode(&self.record(disk, DiskState::Used, clock::unix_ms()))?;
            self.store.create(&keys::disk(disk.id()), record).await?;
            tracing::info!(disk = %disk.id(), "added a new disk");
        }
        Ok(missing)
    }

    /// Updates the record of a known disk that is present. The sweeper applies the deletions that it missed
    /// while offline.
    async fn rejoin(&self, disk: &LocalDisk, record: &DiskRecord) -> Result<(), StoreError> {
        if let Some(failure) = disk.failure() {
            let mark_failed = |record| Some(DiskRecord { failure: Some(failure.clone()), ..record });
            return self.cluster.change_disk(disk.id(), mark_failed).await;
        }
        let mut state = record.state;
        if record.failure.is_some() || matches!(state, DiskState::Away | DiskState::Failed) {
            tracing::info!(disk = %disk.id(), "a disk is back");
            state = if state == DiskState::Draining { state } else { DiskState::Used };
        }
        let reduces_redundancy = record.reduces_redundancy && state == DiskState::Draining;
        let record = DiskRecord { reduces_redundancy, ..self.record(disk, state, record.added_unix_ms) };
        self.cluster.change_disk(disk.id(), |_before| Some(record.clone())).await
    }

    fn record(&self, disk: &LocalDisk, state: DiskState, added_unix_ms: u64) -> DiskRecord {
        let bytes = disk.disk().usage().map_or(0, |usage| usage.size_bytes);
        let address = self.location.address.to_string();
        let zone = self.location.zone.clone();
        DiskRecord { address, zone, bytes, state, added_unix_ms, failure: None, reduces_redundancy: false }
    }
}

/// The operator's instructions for a failed disk.
pub(crate) fn failed_disk_advice(disk: DiskId) -> String {
    format!("repair it and restart, or replace it, restart, and run: photon storage disk remove {disk}")
}
