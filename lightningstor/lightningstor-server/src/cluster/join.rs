//! Registers this process's disks in the cluster.
//!
//! A disk that was here and is not any more may only be unmounted. What is written to the empty folder in its place would be gone
//! once it is back. So no new disk is taken until somebody has said that the missing one will not come back.
//!
//! A disk that has failed is no reason for the others to stop. The cluster is told, and has others get what it has. Once it is mended and
//! its process was restarted, it comes back like one that was away.

use std::{sync::Arc, time::Duration};

use lightningstor_extents::DiskId;
use metadata_store::{MetadataStore as _, Record, StoreError};
use photon_runtime::{errors::chain, health::Condition};
use tokio::{sync::Notify, time::sleep};

use super::{Cluster, KnownDisk};
use crate::{
    clock,
    disks::LocalDisk,
    metadata::{
        ServiceStore, keys,
        records::{DiskRecord, DiskState},
    },
};

/// Between two attempts.
const PAUSE: Duration = Duration::from_secs(2);

/// Where this process is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OwnPlace {
    /// Where the others reach it.
    pub(crate) address: Arc<str>,
    pub(crate) zone: String,
}

/// Disks on their way into the cluster.
#[derive(Debug)]
pub(crate) struct Joining {
    pub(crate) store: ServiceStore,
    pub(crate) cluster: Cluster,
    pub(crate) disks: Vec<LocalDisk>,
    /// Why other disks of this process could not be opened.
    pub(crate) unopened: Vec<String>,
    pub(crate) place: OwnPlace,
    /// Told when the process that acts has reached this one.
    pub(crate) reached: Arc<Notify>,
}

impl Joining {
    /// Sees to it that all disks are the cluster's, and are so again if they were taken for away. The condition says what is in the
    /// way.
    pub(crate) async fn run(self, condition: &Condition) {
        loop {
            match self.join().await {
                Ok(missing) => {
                    if !self.cluster.view().is_placed() {
                        condition.not_ready("waiting for the initial data placement");
                    }
                    // It fails only when the process ends.
                    drop(self.cluster.views().wait_for(|view| view.is_placed()).await);
                    let failed = self.failed(&missing);
                    self.tell(&failed, condition);
                    self.until_news(&failed).await;
                    continue;
                }
                Err(error) => {
                    tracing::warn!(error = %chain(&error), "the disks are not in use yet");
                    condition.not_ready(chain(&error).to_string());
                }
            }
            sleep(PAUSE).await;
        }
    }

    /// The disks of this process that have failed, and why. Those that could not be opened are among the missing ones.
    fn failed(&self, missing: &[DiskId]) -> Vec<(DiskId, String)> {
        let view = self.cluster.view();
        let failed = self.disks.iter().filter_map(|disk| Some((disk.id(), disk.failure()?)));
        let failed = failed.filter(|(disk, _)| view.disks.contains_key(disk));
        failed.chain(missing.iter().map(|disk| (*disk, self.unopened.join("; ")))).collect()
    }

    /// Says what has to be done about disks that have failed. The process is ready as long as any disk takes data.
    fn tell(&self, failed: &[(DiskId, String)], condition: &Condition) {
        let words = match (failed, &self.unopened[..]) {
            ([(disk, why), ..], _) if why.is_empty() => format!(
                "disk {disk} is missing; mount it and restart, or, if it is permanently lost: photon storage disk remove {disk}"
            ),
            ([(disk, why), ..], _) => format!("disk {disk} has failed: {why}; {}", what_to_do(*disk)),
            ([], [why, ..]) => format!("a disk cannot be opened: {why}; repair or replace it, and restart"),
            ([], []) => return condition.ok(),
        };
        let view = self.cluster.view();
        let takes_data =
            |disk: DiskId| !view.has_failed(disk) && !failed.iter().any(|(failed, _)| *failed == disk);
        if view.used().any(takes_data) { condition.ok_with(words) } else { condition.not_ready(words) }
    }

    /// Waits until a disk is taken for away although the process that says so reaches this one again, until one fails, or until one of
    /// those that have failed is removed.
    async fn until_news(&self, failed: &[(DiskId, String)]) {
        loop {
            self.reached.notified().await;
            let view = self.cluster.view();
            let is_news = |disk: &LocalDisk| {
                let Some(KnownDisk { record, .. }) = view.disks.get(&disk.id()) else { return false };
                match disk.failure() {
                    Some(_) => record.failure.is_none(),
                    None => matches!(record.state, DiskState::Away | DiskState::Failed),
                }
            };
            let is_removed = |(disk, _): &(DiskId, String)| !view.disks.contains_key(disk);
            if self.disks.iter().any(is_news) || failed.iter().any(is_removed) {
                return;
            }
        }
    }

    /// Takes in what can be taken in; returns the disks that are missing.
    async fn join(&self) -> Result<Vec<DiskId>, StoreError> {
        let (mut known, mut missing) = (Vec::new(), Vec::new());
        for found in self.known_disks().await? {
            let (id, record) = (keys::disk_id(&found.key)?, found.decode::<DiskRecord>()?);
            if let Some(own) = self.disks.iter().find(|disk| disk.id() == id) {
                self.come_back(own, &record).await?;
                known.push(id);
            } else if record.address == *self.place.address {
                missing.push(id);
                let failure = (!self.unopened.is_empty()).then(|| self.unopened.join("; "));
                let away =
                    |record| Some(DiskRecord { state: DiskState::Away, failure: failure.clone(), ..record });
                self.cluster.change_disk(id, away).await?;
            }
        }
        let new = self.disks.iter().filter(|disk| missing.is_empty() && !known.contains(&disk.id()));
        for disk in new.filter(|disk| disk.failure().is_none()) {
            let record = metadata_store::encode(&self.record(disk, DiskState::Used, clock::unix_ms()))?;
            self.store.create(&keys::disk(disk.id()), record).await?;
            tracing::info!(disk = %disk.id(), "added a new disk");
        }
        Ok(missing)
    }

    async fn known_disks(&self) -> Result<Vec<Record>, StoreError> {
        let (mut disks, mut token) = (Vec::new(), None);
        loop {
            let page = self.store.scan(keys::DISKS, 0, token.as_ref()).await?;
            disks.extend(page.records);
            token = page.next;
            if token.is_none() {
                return Ok(disks);
            }
        }
    }

    /// A disk that the cluster knows is here. The sweeper deletes what was deleted while it was away.
    async fn come_back(&self, disk: &LocalDisk, record: &DiskRecord) -> Result<(), StoreError> {
        if let Some(failure) = disk.failure() {
            let failed = |record| Some(DiskRecord { failure: Some(failure.clone()), ..record });
            return self.cluster.change_disk(disk.id(), failed).await;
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
        let (address, zone) = (self.place.address.to_string(), self.place.zone.clone());
        DiskRecord { address, zone, bytes, state, added_unix_ms, failure: None, reduces_redundancy: false }
    }
}

/// What people do about a disk that has failed.
pub(crate) fn what_to_do(disk: DiskId) -> String {
    format!("repair it and restart, or replace it, restart, and run: photon storage disk remove {disk}")
}
