//! The cluster's disks and placement map: a watched local cache, and operations that change them.

mod join;
mod placement_controller;
mod prober;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crate::storage::placement::{ErasureCode, GROUPS, Group, Map, Member, State, next_map};
use lightningstor_extents::DiskId;
use metadata_store::{Cache, CacheLimits, MetadataStore, Snapshot, StoreError, Version};
use photon_runtime::errors::chain;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

pub(crate) use self::{
    join::{DiskRegistrar, NodeLocation, failed_disk_advice},
    placement_controller::PlacementController,
};
use crate::metadata::{
    ServiceStore, keys,
    records::{DiskRecord, DiskState, PlacementRecord},
};

/// The maximum number of compare-and-swap attempts.
const ATTEMPTS_MAX: usize = 100;

/// A handle to the cluster state. Clones share the cache.
#[derive(Debug, Clone)]
pub(crate) struct Cluster(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    store: ServiceStore,
    records: Cache,
    view: watch::Sender<Arc<View>>,
}

/// A snapshot of the disks and the placement map.
#[derive(Debug, Default)]
pub(crate) struct View {
    pub(crate) disks: BTreeMap<DiskId, KnownDisk>,
    pub(crate) map: Arc<Map<DiskId>>,
    pub(crate) placement_version: Version,
}

/// A disk of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct KnownDisk {
    /// The address of its process.
    pub(crate) address: Arc<str>,
    pub(crate) record: DiskRecord,
}

impl View {
    pub(crate) fn has_same_records(&self, other: &Self) -> bool {
        self.placement_version == other.placement_version && self.disks == other.disks
    }

    /// The disks as input for the placement planner.
    pub(crate) fn members(&self) -> Vec<Member<DiskId>> {
        let member = |(disk, info): (&DiskId, &KnownDisk)| Member {
            disk: *disk,
            node: info.address.to_string(),
            zone: info.record.zone.clone(),
            weight: (info.record.bytes >> 30).max(1),
            state: match info.record.state {
                DiskState::Draining if info.record.reduces_redundancy => State::Leaving,
                state => api_state(state),
            },
        };
        self.disks.iter().map(member).collect()
    }

    /// The disks that can be read: all except those marked offline.
    pub(crate) fn readable_disks(&self) -> impl Iterator<Item = DiskId> {
        self.disks.iter().filter(|(_, info)| info.record.state != DiskState::Away).map(|(disk, _)| *disk)
    }

    /// Whether a disk's process reports that nothing can be written to it.
    pub(crate) fn has_failed(&self, disk: DiskId) -> bool {
        self.disks.get(&disk).is_some_and(|info| info.record.failure.is_some())
    }

    /// Whether other disks can take over all of a disk's data. Groups that are backfilling are reassigned
    /// later, and are ignored.
    pub(crate) fn can_drain(&self, disk: DiskId, reduces_redundancy: bool) -> bool {
        let state = if reduces_redundancy { State::Leaving } else { State::Draining };
        let mut members = self.members();
        members.iter_mut().filter(|member| member.disk == disk).for_each(|member| member.state = state);
        let map = next_map(&self.map, &members);
        let groups = map.as_ref().unwrap_or(&self.map).groups();
        let uses_disk = |group: &Group<DiskId>| group.iter().flatten().any(|slot| slot.disk == disk);
        let is_filling = |group: &Group<DiskId>| group.iter().flatten().any(|slot| slot.is_filling);
        !groups.iter().any(|group| uses_disk(group) && !is_filling(group))
    }

    /// Whether every placement group has a disk.
    fn is_placed(&self) -> bool {
        self.map.groups().iter().all(|group| group[..ErasureCode::Copies.slots()].iter().any(Option::is_some))
    }

    /// The number of nodes with disks that accept new data.
    pub(crate) fn nodes(&self) -> usize {
        self.count_nodes(self.active_disks())
    }

    fn count_nodes(&self, disks: impl Iterator<Item = DiskId>) -> usize {
        disks.filter_map(|disk| Some(&self.disks.get(&disk)?.address)).collect::<BTreeSet<_>>().len()
    }

    /// Whether a group's blocks span fewer nodes than their code requires, in a cluster of `nodes` nodes.
    pub(crate) fn spans_too_few_nodes(&self, group: usize, code: ErasureCode, nodes: usize) -> bool {
        let required = if code == ErasureCode::Copies { nodes.min(code.slots()) } else { code.slots() };
        let disks = self.map.groups()[group][..code.slots()].iter().flatten().map(|slot| slot.disk);
        nodes > 1 && self.count_nodes(disks) < required
    }

    /// The number of nodes that are not draining, or of disks if there is only one node. Offline and failed
    /// disks count, because they may return.
    pub(crate) fn failure_domains(&self) -> usize {
        let remaining = self.disks.iter().filter(|(_, info)| info.record.state != DiskState::Draining);
        match self.count_nodes(remaining.clone().map(|(disk, _)| *disk)) {
            1 => remaining.count(),
            nodes => nodes,
        }
    }

    /// The code for new data: `preferred` if the cluster has enough failure domains, otherwise replication.
    pub(crate) fn code(&self, preferred: ErasureCode) -> ErasureCode {
        let fits = |code: ErasureCode| {
            self.map.groups().iter().all(|group| group[..code.slots()].iter().all(Option::is_some))
        };
        if self.count_active_domains(|_| true) >= preferred.slots() && fits(preferred) {
            preferred
        } else {
            ErasureCode::Copies
        }
    }

    /// The disks that accept new data.
    pub(crate) fn active_disks(&self) -> impl Iterator<Item = DiskId> {
        self.disks.iter().filter(|(_, info)| info.record.state == DiskState::Used).map(|(disk, _)| *disk)
    }

    /// Counts the nodes with an active disk that matches `predicate`. In a single-node cluster, counts the
    /// matching disks.
    pub(crate) fn count_active_domains(&self, predicate: impl Fn(DiskId) -> bool) -> usize {
        let disks = || self.active_disks().filter_map(|disk| Some((disk, &self.disks.get(&disk)?.address)));
        match disks().map(|(_, address)| address).collect::<BTreeSet<_>>().len() {
            1 => disks().filter(|(disk, _)| predicate(*disk)).count(),
            _ => disks()
                .filter(|(disk, _)| predicate(*disk))
                .map(|(_, address)| address)
                .collect::<BTreeSet<_>>()
                .len(),
        }
    }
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
            match build_view(&self.0.records.snapshot(), &self.view()) {
                // The cache's version also advances with writes to other prefixes.
                Ok(view) if view.has_same_records(&self.view()) => {}
                Ok(view) => drop(self.0.view.send_replace(Arc::new(view))),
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

    /// Replaces the placement map. Returns false if it has changed since `view`.
    async fn put_map(&self, view: &View, map: &Map<DiskId>) -> Result<bool, StoreError> {
        let value = metadata_store::encode(&PlacementRecord::from_map(map))?;
        match self.0.store.compare_and_set(keys::PLACEMENT, view.placement_version, value).await {
            Ok(_) => Ok(true),
            Err(StoreError::Conflict(_)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Marks a disk's slots in these groups as fully backfilled.
    pub(crate) async fn finish_backfill(&self, disk: DiskId, groups: &[usize]) -> Result<(), StoreError> {
        for _ in 0..ATTEMPTS_MAX {
            let mut map = Map::default();
            let mut view = View::default();
            if let Some(entry) = self.0.store.get(keys::PLACEMENT, Version::ABSENT).await? {
                map = entry.decode::<PlacementRecord>()?.to_map()?;
                view.placement_version = entry.version;
            }
            if !map.finish_backfill(disk, groups) || self.put_map(&view, &map).await? {
                return Ok(());
            }
        }
        Err(StoreError::unavailable("too many concurrent changes to the placement"))
    }
}

/// Builds a view from the records. The map is decoded only if it has changed.
fn build_view(records: &Snapshot, previous: &View) -> Result<View, StoreError> {
    let mut view = View {
        disks: BTreeMap::new(),
        map: Arc::clone(&previous.map),
        placement_version: previous.placement_version,
    };
    for entry in records.under(keys::DISKS) {
        let record: DiskRecord = entry.decode()?;
        let address = record.address.as_str().into();
        view.disks.insert(keys::disk_id(&entry.key)?, KnownDisk { address, record });
    }
    if let Some(entry) = records.get(keys::PLACEMENT)
        && entry.version != previous.placement_version
    {
        view.map = Arc::new(entry.decode::<PlacementRecord>()?.to_map()?);
        view.placement_version = entry.version;
    }
    Ok(view)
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
        use crate::storage::placement::{SLOTS, Slot};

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

fn api_state(state: DiskState) -> State {
    match state {
        DiskState::Used => State::Active,
        DiskState::Draining => State::Draining,
        DiskState::Away => State::Offline,
        DiskState::Failed => State::Failed,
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
        let member = |number: u8| Member {
            disk: disk(number),
            node: number.to_string(),
            zone: String::new(),
            weight: 1,
            state: State::Active,
        };
        let mut members: Vec<_> = (0..7).map(member).collect();
        let mut map = next_map(&Map::default(), &members[..6]).unwrap();
        let all: Vec<_> = (0..GROUPS).collect();
        assert!((1..6).all(|number| map.finish_backfill(disk(number), &all)));
        members[2].state = State::Offline;
        let map = next_map(&map, &members).unwrap();
        let record = PlacementRecord::from_map(&map);
        assert_eq!(record.to_map().unwrap(), map);
        assert!(metadata_store::encode(&record).unwrap().len() < 64 << 10);
        let corrupt = PlacementRecord { disks: Vec::new(), ..record };
        corrupt.to_map().unwrap_err();
    }
}
