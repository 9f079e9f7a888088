//! Registers this process's disks in the cluster.
//!
//! A missing disk may only be unmounted, and data written to its empty mount point would be hidden once it is
//! mounted again. New disks are therefore not registered until an operator removes the missing one.
//!
//! A failed disk does not stop the others. It is reported, and the cluster rebuilds its data elsewhere. After
//! a repair and a restart, it rejoins like a disk that was offline.
//!
//! A disk without a record joins with its data, unless an operator has removed it.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use lightningstor_extents::DiskId;
use metadata_store::{Compare, MetadataStore as _, Record, StoreError, Version, Write};
use photon_runtime::{errors::chain, health::Condition};
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};

use super::{Cluster, KnownDisk, View};
use crate::{
    clock,
    metadata::{
        keys,
        records::{DiskRecord, DiskState, FolderRecord, PromiseRecord},
    },
    storage::{
        blocks::Blocks,
        disks::LocalDisk,
        folders::{Folder, Folders},
        placement::{Preference, Promise},
        survey::Survey,
    },
};

/// How long a process waits for its new disks to appear in its view.
const VIEW_TIMEOUT: Duration = Duration::from_secs(10);
pub(crate) const NO_DISKS: &str = "no node has an object disk, so only small objects can be stored, and lifecycle \
    rules, replication and events wait; see disks.folders, disks.accept and `photon storage disk list --removed`";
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
    pub(crate) blocks: Blocks,
    pub(crate) folders: Folders,
    pub(crate) location: NodeLocation,
    /// Notified whenever the leader contacts this process.
    pub(crate) leader_contact: Arc<Notify>,
}

/// The outcome of a registration.
struct Joined {
    /// The disks with this process's address that it does not have.
    missing: Vec<DiskId>,
    cluster_has_disks: bool,
}

impl DiskRegistrar {
    fn cluster(&self) -> &Cluster {
        self.blocks.disks().cluster()
    }

    fn disks(&self) -> &[LocalDisk] {
        self.blocks.disks().local()
    }

    /// Registers the disks, and registers them again after they are marked offline. Reports problems through
    /// `condition`.
    pub(crate) async fn run(self, condition: &Condition) {
        loop {
            match self.join().await {
                Ok(Joined { cluster_has_disks: false, .. }) => {
                    condition.ok_with(NO_DISKS);
                    let mut views = self.cluster().views();
                    // The view may still have the last disk.
                    sleep(RETRY_DELAY).await;
                    drop(views.wait_for(|view| !view.disks.is_empty() || self.is_readmitted(view)).await);
                    continue;
                }
                Ok(Joined { missing, .. }) => {
                    if !self.cluster().view().is_placed() {
                        condition.not_ready("waiting for the initial data placement");
                    }
                    // The wait fails only at shutdown.
                    drop(self.cluster().views().wait_for(|view| view.is_placed()).await);
                    let failed = self.failed_disks(&missing);
                    self.report_health(&failed, condition);
                    self.wait_for_disk_change(&failed, &missing).await;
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
        let view = self.cluster().view();
        let failed = self.disks().iter().filter_map(|disk| Some((disk.id(), disk.failure()?)));
        let failed = failed.filter(|(disk, _)| view.disks.contains_key(disk));
        let reason = self.failure_of(missing).unwrap_or_default();
        failed.chain(missing.iter().map(|disk| (*disk, reason.clone()))).collect()
    }

    /// Returns the open errors if they account for all missing disks. A disk that cannot be opened has no
    /// known ID, so otherwise the blame could fall on one that is only unmounted.
    fn failure_of(&self, missing: &[DiskId]) -> Option<String> {
        (missing.len() <= self.folders.errors.len()).then(|| self.folders.errors.join("; "))
    }

    /// Reports failed disks and the remedy. The process stays ready while any disk accepts data.
    fn report_health(&self, failed: &[(DiskId, String)], condition: &Condition) {
        let view = self.cluster().view();
        let message = match (failed, &self.folders.errors[..]) {
            ([(disk, reason), ..], _) if reason.is_empty() => format!(
                "{} is missing; mount it and {RESTART}, or, if it is permanently lost: photon storage disk remove {disk}",
                view.name(*disk)
            ),
            ([(disk, reason), ..], _) => {
                format!("{} has failed: {reason}; {}", view.name(*disk), failed_disk_advice(*disk))
            }
            ([], [reason, ..]) => {
                format!("a disk cannot be opened: {reason}; repair or replace it, and {RESTART}")
            }
            ([], []) => return condition.ok(),
        };
        let takes_data =
            |disk: DiskId| !view.has_failed(disk) && !failed.iter().any(|(failed, _)| *failed == disk);
        if view.active_disks().any(takes_data) {
            condition.ok_with(message)
        } else {
            condition.not_ready(message)
        }
    }

    /// Whether an operator has cancelled the removal of a local disk.
    fn is_readmitted(&self, view: &View) -> bool {
        let is_unknown = |disk| !view.disks.contains_key(&disk) && !view.folders.contains_key(&disk);
        self.joinable_folders().any(|folder| is_unknown(folder.disk.id()))
    }

    fn joinable_folders(&self) -> impl Iterator<Item = &Folder> {
        let folders = self.folders.opened.iter();
        folders.filter(|folder| folder.disk.failure().is_none() && folder.objection_to_join().is_none())
    }

    /// Waits until a healthy local disk is marked offline or failed although the leader reaches this process,
    /// a disk fails, a failed disk is removed, a removed one is added, or a missing one turns up on another node.
    async fn wait_for_disk_change(&self, failed: &[(DiskId, String)], missing: &[DiskId]) {
        let mut views = self.cluster().views();
        let is_elsewhere = |view: &View, disk| {
            view.disks.get(disk).is_some_and(|known: &KnownDisk| known.address != self.location.address)
        };
        let is_due = |view: &Arc<View>| {
            failed.iter().any(|(disk, _)| !view.disks.contains_key(disk))
                || missing.iter().any(|disk| is_elsewhere(view, disk))
                || missing.is_empty() && self.is_readmitted(view)
        };
        loop {
            // After the last disk is removed, there is no leader until this process registers a new one.
            tokio::select! {
                () = self.leader_contact.notified() => {}
                _ = views.wait_for(is_due) => return,
            }
            let view = self.cluster().view();
            let has_changed = |disk: &LocalDisk| {
                let Some(KnownDisk { record, .. }) = view.disks.get(&disk.id()) else { return false };
                match disk.failure() {
                    Some(_) => record.failure.is_none(),
                    None => matches!(record.state, DiskState::Away | DiskState::Failed),
                }
            };
            if self.disks().iter().any(has_changed) {
                return;
            }
        }
    }

    /// Registers the usable disks.
    async fn join(&self) -> Result<Joined, StoreError> {
        let store = self.cluster().store();
        let mut folders = BTreeMap::<DiskId, FolderRecord>::new();
        let entries: Vec<Record> = store.stream_under(keys::FOLDERS).try_collect().await?;
        for entry in entries {
            folders.insert(keys::parse_disk(&entry.key[keys::FOLDERS.len()..])?, entry.decode()?);
        }
        let mut registered = Vec::new();
        let mut missing = Vec::new();
        let mut has_moved = false;
        let entries: Vec<Record> = store.stream_under(keys::DISKS).try_collect().await?;
        for entry in entries {
            let id = keys::disk_id(&entry.key)?;
            let record = entry.decode::<DiskRecord>()?;
            registered.push(id);
            let stored = folders.get(&id).filter(|stored| !stored.is_removed);
            let current =
                if let Some(folder) = self.folders.opened.iter().find(|folder| folder.disk.id() == id) {
                    has_moved |= record.address != *self.location.address;
                    self.rejoin(&folder.disk, &record).await?;
                    self.folder_record(folder)
                } else if record.address == *self.location.address {
                    missing.push(id);
                    stored.cloned().unwrap_or_else(|| FolderRecord::unknown(id, &record))
                } else {
                    continue;
                };
            if stored != Some(&current) {
                self.cluster().upgrade_disk(id, &current).await?;
                self.cluster().set(&keys::folder(id), &current).await?;
                folders.insert(id, current);
            }
        }
        if has_moved {
            // They belong to the node that had this address before, which registers them at its new one.
            missing.clear();
        }
        let failure = self.failure_of(&missing);
        for id in &missing {
            let mark_offline = |record: DiskRecord| {
                if record.address != *self.location.address {
                    // Its node has registered it meanwhile.
                    return Some(record);
                }
                Some(DiskRecord { state: DiskState::Away, failure: failure.clone(), ..record })
            };
            self.cluster().change_disk(*id, mark_offline).await?;
        }
        let is_removed = |disk: &DiskId| folders.get(disk).map(|folder| folder.is_removed);
        let is_new = |folder: &&Folder| {
            let id = folder.disk.id();
            missing.is_empty() && !registered.contains(&id) && is_removed(&id) != Some(true)
        };
        let new: Vec<_> = self.joinable_folders().filter(is_new).collect();
        if !new.is_empty() {
            // Without a promise, the new disks would count at once. An existing record stays.
            if registered.iter().all(|disk| is_removed(disk) == Some(false)) {
                let promise =
                    PromiseRecord::new(Promise::FULL, registered.iter().copied(), Preference::Automatic);
                self.cluster().put(keys::PROMISE, Version::ABSENT, &promise).await?;
            }
            self.add(&new).await?;
        }
        Ok(Joined { missing, cluster_has_disks: !registered.is_empty() || !new.is_empty() })
    }

    /// Registers new disks together, so that the promise is decided for all of them.
    async fn add(&self, folders: &[&Folder]) -> Result<(), StoreError> {
        let mut compares = Vec::new();
        let mut writes = Vec::new();
        for folder in folders {
            let id = folder.disk.id();
            let record = self.record(&folder.disk, DiskState::Used, clock::unix_ms());
            compares.push(Compare { key: keys::disk(id), version: Version::ABSENT });
            writes.push(Write::Put { key: keys::disk(id), value: metadata_store::encode(&record)? });
            writes.push(Write::Put {
                key: keys::folder(id),
                value: metadata_store::encode(&self.folder_record(folder))?,
            });
        }
        if !self.cluster().commit(compares, writes).await? {
            return Err(StoreError::unavailable("another process has registered one of the disks"));
        }
        for folder in folders {
            tracing::info!(disk = %folder.disk.id(), folder = %folder.path.display(), "added a new disk");
        }
        let has_disks =
            |view: &Arc<View>| folders.iter().all(|folder| view.disks.contains_key(&folder.disk.id()));
        drop(timeout(VIEW_TIMEOUT, self.cluster().views().wait_for(has_disks)).await);
        Box::pin(self.decide_promise()).await
    }

    /// Does the leader's next step, so that the promise and any advice are there once this process is ready.
    async fn decide_promise(&self) -> Result<(), StoreError> {
        let survey = Survey::take(&self.blocks).await;
        let version = survey.view.promise_version;
        if let Some(record) = survey.next_promise() {
            self.cluster().put(keys::PROMISE, version, &record).await?;
            self.cluster().await_view(|view| view.promise_version != version).await;
        }
        if let Some(advice) = survey.copies_advice() {
            tracing::warn!(fix = %advice.fix, "{}", advice.problem);
            self.blocks.disks().peers().findings().send_modify(|findings| {
                findings.retain(|finding| finding.kind != advice.kind);
                findings.push(advice);
            });
        }
        Ok(())
    }

    fn folder_record(&self, folder: &Folder) -> FolderRecord {
        FolderRecord {
            address: self.location.address.to_string(),
            folder: folder.path.display().to_string(),
            device: folder.device.to_string(),
            is_removed: false,
        }
    }

    /// Updates the record of a known disk that is present. The sweeper applies the deletions that it missed
    /// while offline.
    async fn rejoin(&self, disk: &LocalDisk, record: &DiskRecord) -> Result<(), StoreError> {
        if let Some(failure) = disk.failure() {
            let mark_failed = |record| Some(DiskRecord { failure: Some(failure.clone()), ..record });
            return self.cluster().change_disk(disk.id(), mark_failed).await;
        }
        let mut state = record.state;
        if record.failure.is_some() || matches!(state, DiskState::Away | DiskState::Failed) {
            tracing::info!(disk = %disk.id(), "a disk is back");
            state = if state == DiskState::Draining { state } else { DiskState::Used };
        }
        let reduces_redundancy = record.reduces_redundancy && state == DiskState::Draining;
        let record = DiskRecord { reduces_redundancy, ..self.record(disk, state, record.added_unix_ms) };
        self.cluster().change_disk(disk.id(), |_before| Some(record.clone())).await
    }

    fn record(&self, disk: &LocalDisk, state: DiskState, added_unix_ms: u64) -> DiskRecord {
        let bytes = disk.disk().usage().map_or(0, |usage| usage.size_bytes);
        let address = self.location.address.to_string();
        let zone = self.location.zone.clone();
        DiskRecord { address, zone, bytes, state, added_unix_ms, failure: None, reduces_redundancy: false }
    }
}

/// Under systemd, only `photon up` gives the service's user a new file system.
pub(crate) const RESTART: &str = "restart (under systemd, with `photon up --install`)";

/// The operator's instructions for a failed disk.
pub(crate) fn failed_disk_advice(disk: DiskId) -> String {
    format!(
        "repair or replace it, and {RESTART}; after a replacement, then run: photon storage disk remove {disk}"
    )
}
