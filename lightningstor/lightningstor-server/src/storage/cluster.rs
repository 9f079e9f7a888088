//! The cluster's disks and placement map: a watched local cache, and operations that change them.

mod join;
mod placement_controller;
mod prober;
mod upgrade;
mod view;

use std::{sync::Arc, time::Duration};

use crate::storage::placement::{GROUPS, Map, SLOTS, Slot};
use lightningstor_extents::DiskId;
use metadata_store::{
    Cache, CacheLimits, Commit, Compare, Entity, MetadataStore, StoreError, Version, Write,
};
use photon_runtime::errors::chain;
use tokio::{sync::watch, time::timeout};
use tokio_util::sync::CancellationToken;

pub(crate) use self::{
    join::{DiskRegistrar, NO_DISKS, NodeLocation, RESTART, failed_disk_advice},
    placement_controller::PlacementController,
    view::{KnownDisk, View},
};
use crate::metadata::{
    ServiceStore, keys,
    records::{DiskRecord, FolderRecord, PlacementRecord},
};

/// The maximum number of compare-and-swap attempts.
const ATTEMPTS_MAX: usize = 100;
const VIEW_TIMEOUT: Duration = Duration::from_secs(1);

/// A handle to the cluster state. Clones share the cache.
#[derive(Debug, Clone)]
pub(crate) struct Cluster(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    store: ServiceStore,
    records: Cache,
    view: watch::Sender<Arc<View>>,
}

impl Cluster {
    /// Creates an empty view, which [`Cluster::run`] keeps up to date.
    pub(crate) fn new(store: ServiceStore) -> Self {
        let backend: Arc<dyn MetadataStore> = Arc::new(store.clone());
        let records = Cache::start(backend, keys::CLUSTER, CacheLimits::default());
        Self(Arc::new(Inner { store, records, view: watch::Sender::default() }))
    }

    /// Rebuilds the view whenever the records change, until shutdown.
    pub(crate) async fn run(self, stop: CancellationToken) {
        let mut versions = self.0.records.versions();
        loop {
            versions.borrow_and_update();
            match self.view().update(&self.0.records.snapshot()) {
                // The cache's version also advances with writes to other prefixes.
                Ok(None) => {}
                Ok(Some(view)) => drop(self.0.view.send_replace(Arc::new(view))),
                Err(error) => tracing::error!(error = %chain(&error), "the records of disks cannot be read"),
            }
            tokio::select! {
                () = stop.cancelled() => return,
                changed = versions.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Returns the current view.
    pub(crate) fn view(&self) -> Arc<View> {
        Arc::clone(&self.0.view.borrow())
    }

    /// Subscribes to view changes.
    pub(crate) fn views(&self) -> watch::Receiver<Arc<View>> {
        self.0.view.subscribe()
    }

    pub(crate) fn store(&self) -> &ServiceStore {
        &self.0.store
    }

    /// Whether the cluster is known to have no disks. The view is also empty until the records are loaded.
    pub(crate) fn has_no_disks(&self) -> bool {
        let records = self.0.records.snapshot();
        records.version() != Version::ABSENT && records.under(keys::DISKS).next().is_none()
    }

    /// Returns a record of the cluster that the view does not have, from the cache.
    pub(crate) fn cached<E: Entity>(&self, key: &str) -> Option<E> {
        self.0.records.snapshot().get(key)?.decode().ok()
    }

    /// Deletes a disk's record, and keeps the disk from joining again. Returns false if the record is no
    /// longer the `expected` one.
    pub(crate) async fn remove_disk(&self, disk: DiskId, expected: &DiskRecord) -> Result<bool, StoreError> {
        let key = keys::disk(disk);
        let (record, version) = self.get::<DiskRecord>(&key).await?;
        if record.as_ref() != Some(expected) {
            return Ok(false);
        }
        let (folder, _) = self.get::<FolderRecord>(&keys::folder(disk)).await?;
        let address = expected.address.clone();
        let removal = FolderRecord { address, is_removed: true, ..folder.unwrap_or_default() };
        let compares = vec![Compare { key: key.clone(), version }];
        let value = metadata_store::encode(&removal)?;
        let writes = vec![Write::Delete { key }, Write::Put { key: keys::folder(disk), value }];
        self.commit(compares, writes).await
    }

    /// Deletes a record of the cluster. Returns false if it no longer has `version`.
    pub(crate) async fn delete(&self, key: &str, version: Version) -> Result<bool, StoreError> {
        self.commit(
            vec![Compare { key: key.to_owned(), version }],
            vec![Write::Delete { key: key.to_owned() }],
        )
        .await
    }

    /// Returns false if a compare fails.
    async fn commit(&self, compares: Vec<Compare>, writes: Vec<Write>) -> Result<bool, StoreError> {
        let commit = Commit { compares, nothing_under: Vec::new(), writes, idempotency_id: None };
        match self.0.store.commit(commit).await {
            Ok(_) => Ok(true),
            Err(StoreError::Conflict(_)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Updates a disk's record, or deletes it if `change` returns `None`. Does nothing for an unknown disk.
    pub(crate) async fn change_disk(
        &self,
        disk: DiskId,
        change: impl Fn(DiskRecord) -> Option<DiskRecord>,
    ) -> Result<(), StoreError> {
        let key = keys::disk(disk);
        for _ in 0..ATTEMPTS_MAX {
            let Some(entry) = self.0.store.get(&key, Version::ABSENT).await? else { return Ok(()) };
            let before: DiskRecord = entry.decode()?;
            let result = match change(before.clone()) {
                Some(after) if after == before => return Ok(()),
                Some(after) => {
                    let value = metadata_store::rewrite(&key, &after, &entry.value)?;
                    self.0.store.compare_and_set(&key, entry.version, value).await
                }
                None => self.0.store.compare_and_delete(&key, entry.version).await,
            };
            match result {
                Err(StoreError::Conflict(_)) => {}
                result => return result.map(drop),
            }
        }
        Err(StoreError::unavailable("too many concurrent changes to the disk"))
    }

    /// Reads a record of the cluster from the store, with its version.
    pub(crate) async fn get<E: Entity>(&self, key: &str) -> Result<(Option<E>, Version), StoreError> {
        match self.0.store.get(key, Version::ABSENT).await? {
            Some(entry) => Ok((Some(entry.decode()?), entry.version)),
            None => Ok((None, Version::ABSENT)),
        }
    }

    /// Replaces a record of the cluster. Returns false if it no longer has `version`.
    pub(crate) async fn put<E: Entity + Sync>(
        &self,
        key: &str,
        version: Version,
        record: &E,
    ) -> Result<bool, StoreError> {
        match self.0.store.compare_and_set(key, version, metadata_store::encode(record)?).await {
            Ok(_) => Ok(true),
            Err(StoreError::Conflict(_)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Replaces a record of the cluster, whatever its version.
    pub(crate) async fn set<E: Entity + Sync>(&self, key: &str, record: &E) -> Result<(), StoreError> {
        for _ in 0..ATTEMPTS_MAX {
            let (_, version) = self.get::<E>(key).await?;
            if self.put(key, version, record).await? {
                return Ok(());
            }
        }
        Err(StoreError::unavailable("too many concurrent changes to the record"))
    }

    /// Replaces the placement map. Returns false if it no longer has `version`.
    pub(crate) async fn put_map(&self, version: Version, map: &Map<DiskId>) -> Result<bool, StoreError> {
        self.put(keys::PLACEMENT, version, &PlacementRecord::from_map(map)).await
    }

    /// Marks the slots of these groups and disks as fully backfilled.
    pub(crate) async fn finish_backfill(&self, filled: &[(usize, DiskId)]) -> Result<(), StoreError> {
        for _ in 0..ATTEMPTS_MAX {
            let (Some(record), version) = self.get::<PlacementRecord>(keys::PLACEMENT).await? else {
                return Ok(());
            };
            let mut map = record.to_map()?;
            if !map.finish_backfill(filled) || self.put_map(version, &map).await? {
                return Ok(());
            }
        }
        Err(StoreError::unavailable("too many concurrent changes to the placement"))
    }

    /// Waits briefly until the view shows a change of this process, so that its next request does too.
    pub(crate) async fn await_view(&self, shows_change: impl Fn(&View) -> bool) {
        let mut views = self.views();
        drop(timeout(VIEW_TIMEOUT, views.wait_for(|view| shows_change(view))).await);
    }
}

impl PlacementRecord {
    fn from_map(map: &Map<DiskId>) -> Self {
        let mut disks: Vec<DiskId> = Vec::new();
        let mut number = |disk: DiskId| {
            let index = disks.iter().position(|other| *other == disk).unwrap_or_else(|| {
                disks.push(disk);
                disks.len() - 1
            });
            u16::try_from(index).unwrap_or(u16::MAX)
        };
        let mut groups = Vec::with_capacity(GROUPS);
        let mut filling = Vec::new();
        for (group, slots) in (0..).zip(map.groups()) {
            for (slot_index, slot) in (0..).zip(slots) {
                if let Some(slot) = slot.filter(|slot| slot.is_filling) {
                    filling.push((group, slot_index, slot.former.map(&mut number)));
                }
            }
            groups.push(slots.iter().map(|slot| slot.map(|slot| number(slot.disk))).collect());
        }
        Self { disks: disks.iter().map(DiskId::to_string).collect(), groups, filling }
    }

    fn to_map(&self) -> Result<Map<DiskId>, StoreError> {
        let corrupt = || StoreError::corrupt(keys::PLACEMENT, "it refers to unknown disks");
        let disks = self.disks.iter().map(|id| keys::parse_disk(id)).collect::<Result<Vec<_>, _>>()?;
        let disk = |number: u16| disks.get(usize::from(number)).copied().ok_or_else(corrupt);
        let mut groups = vec![[None; SLOTS]; GROUPS];
        for (group, numbers) in groups.iter_mut().zip(&self.groups) {
            for (slot, number) in group.iter_mut().zip(numbers) {
                let disk = number.map(disk).transpose()?;
                *slot = disk.map(|disk| Slot { disk, is_filling: false, former: None });
            }
        }
        for (group, slot_index, former) in &self.filling {
            let slots =
                groups.get_mut(usize::from(*group)).and_then(|slots| slots.get_mut(usize::from(*slot_index)));
            let slot = slots.and_then(Option::as_mut).ok_or_else(corrupt)?;
            slot.former = former.map(disk).transpose()?;
            slot.is_filling = true;
        }
        Ok(Map::new(groups))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk(number: u8) -> DiskId {
        DiskId([number; 16])
    }

    #[test]
    fn map_with_backfilling_slots_round_trips() {
        let slot = |number: u8| {
            let former = (number == 1).then(|| disk(9));
            (number < 5).then(|| Slot { disk: disk(number), is_filling: number < 2, former })
        };
        let map = Map::new(vec![[0, 1, 2, 3, 4, 5].map(slot); GROUPS]);
        let record = PlacementRecord::from_map(&map);
        assert_eq!(record.to_map().unwrap(), map);
        assert!(metadata_store::encode(&record).unwrap().len() < 64 << 10);
        let corrupt = PlacementRecord { disks: Vec::new(), ..record };
        corrupt.to_map().unwrap_err();
    }
}
