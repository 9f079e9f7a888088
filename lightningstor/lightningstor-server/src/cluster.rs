//! The cluster's disks and placement map: a watched local copy, and operations that change it.

mod join;
mod placement_controller;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crate::placement::{ErasureCode, GROUPS, Group, Map, Member, State, next};
use lightningstor_extents::DiskId;
use metadata_store::{Cache, CacheLimits, MetadataStore, Snapshot, StoreError, Version};
use photon_runtime::errors::chain;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

pub(crate) use self::{
    join::{Joining, OwnPlace, what_to_do},
    placement_controller::PlacementController,
};
use crate::metadata::{
    ServiceStore, keys,
    records::{DiskRecord, DiskState, PlacementRecord},
};

/// How often a change is decided again because somebody else was first.
const ATTEMPTS_MAX: usize = 100;

/// What is known of the disks. Clones share the copy.
#[derive(Debug, Clone)]
pub(crate) struct Cluster(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    store: ServiceStore,
    records: Cache,
    view: watch::Sender<Arc<View>>,
}

/// The disks as they are at one moment.
#[derive(Debug, Default)]
pub(crate) struct View {
    pub(crate) disks: BTreeMap<DiskId, KnownDisk>,
    pub(crate) map: Arc<Map<DiskId>>,
    placement: Version,
}

/// A disk of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct KnownDisk {
    /// The address of its process.
    pub(crate) address: Arc<str>,
    pub(crate) record: DiskRecord,
}

impl View {
    /// What the plan needs to know of the disks.
    pub(crate) fn members(&self) -> Vec<Member<DiskId>> {
        let member = |(disk, known): (&DiskId, &KnownDisk)| Member {
            disk: *disk,
            machine: known.address.to_string(),
            zone: known.record.zone.clone(),
            weight: (known.record.bytes >> 30).max(1),
            state: match known.record.state {
                DiskState::Draining if known.record.reduces_redundancy => State::Leaving,
                state => state.into(),
            },
        };
        self.disks.iter().map(member).collect()
    }

    /// Disks that have data which can be read: all but those that are away.
    pub(crate) fn with_data(&self) -> impl Iterator<Item = DiskId> {
        self.disks.iter().filter(|(_, known)| known.record.state != DiskState::Away).map(|(disk, _)| *disk)
    }

    /// Whether a disk's process reports that nothing can be written to it.
    pub(crate) fn has_failed(&self, disk: DiskId) -> bool {
        self.disks.get(&disk).is_some_and(|known| known.record.failure.is_some())
    }

    /// Whether other disks can take all that a disk has. Groups that are filling are looked at once they are done.
    pub(crate) fn can_empty(&self, disk: DiskId, reduces_redundancy: bool) -> bool {
        let state = if reduces_redundancy { State::Leaving } else { State::Draining };
        let mut members = self.members();
        members.iter_mut().filter(|member| member.disk == disk).for_each(|member| member.state = state);
        let map = next(&self.map, &members);
        let groups = map.as_ref().unwrap_or(&self.map).groups();
        let keeps = |group: &Group<DiskId>| group.iter().flatten().any(|slot| slot.disk == disk);
        let is_filling = |group: &Group<DiskId>| group.iter().flatten().any(|slot| slot.is_filling);
        !groups.iter().any(|group| keeps(group) && !is_filling(group))
    }

    /// Whether all data has a disk to go to.
    fn is_placed(&self) -> bool {
        self.map.groups().iter().all(|group| group[..ErasureCode::Copies.slots()].iter().any(Option::is_some))
    }

    /// Nodes with disks that get new data.
    pub(crate) fn nodes(&self) -> usize {
        self.count_nodes(self.used())
    }

    fn count_nodes(&self, disks: impl Iterator<Item = DiskId>) -> usize {
        disks.filter_map(|disk| Some(&self.disks.get(&disk)?.address)).collect::<BTreeSet<_>>().len()
    }

    /// Whether blocks of a group are on fewer nodes than their code calls for, in a cloud of so many `nodes`.
    pub(crate) fn is_crowded(&self, group: usize, code: ErasureCode, nodes: usize) -> bool {
        let wanted = if code == ErasureCode::Copies { nodes.min(code.slots()) } else { code.slots() };
        let disks = self.map.groups()[group][..code.slots()].iter().flatten().map(|slot| slot.disk);
        nodes > 1 && self.count_nodes(disks) < wanted
    }

    /// Nodes that are to stay, or disks if there is one node. Those that are away or have failed count: they may come back.
    pub(crate) fn failure_domains(&self) -> usize {
        let staying = self.disks.iter().filter(|(_, known)| known.record.state != DiskState::Draining);
        match self.count_nodes(staying.clone().map(|(disk, _)| *disk)) {
            1 => staying.count(),
            nodes => nodes,
        }
    }

    /// The code of new data: the wanted one, or else one that tolerates as many losses with the machines that there are.
    pub(crate) fn code(&self, wanted: ErasureCode) -> ErasureCode {
        let fits = |code: ErasureCode| {
            self.map.groups().iter().all(|group| group[..code.slots()].iter().all(Option::is_some))
        };
        if self.apart(|_| true) >= wanted.slots() && fits(wanted) { wanted } else { ErasureCode::Copies }
    }

    /// Disks that get new data.
    pub(crate) fn used(&self) -> impl Iterator<Item = DiskId> {
        self.disks.iter().filter(|(_, known)| known.record.state == DiskState::Used).map(|(disk, _)| *disk)
    }

    /// How many shards can be lost one by one: machines that have such disks; of a single one, its disks.
    pub(crate) fn apart(&self, is_such: impl Fn(DiskId) -> bool) -> usize {
        let disks = || self.used().filter_map(|disk| Some((disk, &self.disks.get(&disk)?.address)));
        match disks().map(|(_, address)| address).collect::<BTreeSet<_>>().len() {
            1 => disks().filter(|(disk, _)| is_such(*disk)).count(),
            _ => disks()
                .filter(|(disk, _)| is_such(*disk))
                .map(|(_, address)| address)
                .collect::<BTreeSet<_>>()
                .len(),
        }
    }
}

impl Cluster {
    /// An empty copy, which [`Cluster::run`] keeps up to date.
    pub(crate) fn new(store: ServiceStore) -> Self {
        let backend: Arc<dyn MetadataStore> = Arc::new(store.clone());
        let records = Cache::start(backend, keys::CLUSTER, CacheLimits::default());
        Self(Arc::new(Inner { store, records, view: watch::Sender::default() }))
    }

    /// Follows the records until the process ends.
    pub(crate) async fn run(self, stop: CancellationToken) {
        let mut versions = self.0.records.versions();
        loop {
            versions.borrow_and_update();
            match view(&self.0.records.snapshot(), &self.view()) {
                Ok(view) => drop(self.0.view.send_replace(Arc::new(view))),
                Err(error) => tracing::error!(error = %chain(&error), "the records of disks cannot be read"),
            }
            tokio::select! {
                () = stop.cancelled() => return,
                changed = versions.changed() => if changed.is_err() { return },
            }
        }
    }

    /// What is known now.
    pub(crate) fn view(&self) -> Arc<View> {
        Arc::clone(&self.0.view.borrow())
    }

    /// Tells of each change.
    pub(crate) fn views(&self) -> watch::Receiver<Arc<View>> {
        self.0.view.subscribe()
    }

    /// Changes the record of a disk; `None` deletes it. Where there is none, nothing.
    pub(crate) async fn change_disk(
        &self,
        disk: DiskId,
        change: impl Fn(DiskRecord) -> Option<DiskRecord>,
    ) -> Result<(), StoreError> {
        let key = keys::disk(disk);
        for _ in 0..ATTEMPTS_MAX {
            let Some(found) = self.0.store.get(&key, Version::ABSENT).await? else { return Ok(()) };
            let before: DiskRecord = found.decode()?;
            let written = match change(before.clone()) {
                Some(after) if after == before => return Ok(()),
                Some(after) => {
                    let value = metadata_store::rewrite(&key, &after, &found.value)?;
                    self.0.store.compare_and_set(&key, found.version, value).await
                }
                None => self.0.store.compare_and_delete(&key, found.version).await,
            };
            match written {
                Err(StoreError::Conflict(_)) => {}
                written => return written.map(drop),
            }
        }
        Err(StoreError::unavailable("too many concurrent changes to the disk"))
    }

    /// Replaces the map that the view has; `false`: somebody else was first.
    async fn put_map(&self, view: &View, map: &Map<DiskId>) -> Result<bool, StoreError> {
        let value = metadata_store::encode(&PlacementRecord::of(map))?;
        match self.0.store.compare_and_set(keys::PLACEMENT, view.placement, value).await {
            Ok(_) => Ok(true),
            Err(StoreError::Conflict(_)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Notes that a disk has all data of these groups, as far as they are assigned to it.
    pub(crate) async fn finish(&self, disk: DiskId, groups: &[usize]) -> Result<(), StoreError> {
        for _ in 0..ATTEMPTS_MAX {
            let (mut map, mut view) = (Map::default(), View::default());
            if let Some(found) = self.0.store.get(keys::PLACEMENT, Version::ABSENT).await? {
                (map, view.placement) = (found.decode::<PlacementRecord>()?.map()?, found.version);
            }
            if !map.finish(disk, groups) || self.put_map(&view, &map).await? {
                return Ok(());
            }
        }
        Err(StoreError::unavailable("too many concurrent changes to the placement"))
    }
}

/// Reads the records. The map is read anew only if it has changed.
fn view(records: &Snapshot, before: &View) -> Result<View, StoreError> {
    let mut view = View { disks: BTreeMap::new(), map: Arc::clone(&before.map), placement: before.placement };
    for found in records.under(keys::DISKS) {
        let record: DiskRecord = found.decode()?;
        let address = record.address.as_str().into();
        view.disks.insert(keys::disk_id(&found.key)?, KnownDisk { address, record });
    }
    if let Some(found) = records.get(keys::PLACEMENT)
        && found.version != before.placement
    {
        view.map = Arc::new(found.decode::<PlacementRecord>()?.map()?);
        view.placement = found.version;
    }
    Ok(view)
}

impl From<DiskState> for State {
    fn from(state: DiskState) -> Self {
        match state {
            DiskState::Used => Self::Used,
            DiskState::Draining => Self::Draining,
            DiskState::Away => Self::Away,
            DiskState::Failed => Self::Failed,
        }
    }
}

impl PlacementRecord {
    fn of(map: &Map<DiskId>) -> Self {
        let mut disks: Vec<DiskId> = Vec::new();
        let mut number = |disk: DiskId| {
            let at = disks.iter().position(|known| *known == disk).unwrap_or_else(|| {
                disks.push(disk);
                disks.len() - 1
            });
            u16::try_from(at).unwrap_or(u16::MAX)
        };
        let (mut groups, mut filling) = (Vec::with_capacity(GROUPS), Vec::new());
        for (group, slots) in (0..).zip(map.groups()) {
            for (place, slot) in (0..).zip(slots) {
                if let Some(slot) = slot.filter(|slot| slot.is_filling) {
                    filling.push((group, place, slot.former.map(&mut number)));
                }
            }
            groups.push(slots.iter().map(|slot| slot.map(|slot| number(slot.disk))).collect());
        }
        Self { disks: disks.iter().map(DiskId::to_string).collect(), groups, filling }
    }

    fn map(&self) -> Result<Map<DiskId>, StoreError> {
        use crate::placement::{SLOTS, Slot};

        let wrong = || StoreError::corrupt(keys::PLACEMENT, "it refers to unknown disks");
        let disks = self.disks.iter().map(|id| keys::parse_disk(id)).collect::<Result<Vec<_>, _>>()?;
        let disk = |number: u16| disks.get(usize::from(number)).copied().ok_or_else(wrong);
        let mut groups = vec![[None; SLOTS]; GROUPS];
        for (group, numbers) in groups.iter_mut().zip(&self.groups) {
            for (slot, number) in group.iter_mut().zip(numbers) {
                let disk = number.map(disk).transpose()?;
                *slot = disk.map(|disk| Slot { disk, is_filling: false, former: None });
            }
        }
        for (group, place, former) in &self.filling {
            let slots =
                groups.get_mut(usize::from(*group)).and_then(|slots| slots.get_mut(usize::from(*place)));
            let slot = slots.and_then(Option::as_mut).ok_or_else(wrong)?;
            (slot.is_filling, slot.former) = (true, former.map(disk).transpose()?);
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
    fn map_is_read_back_from_its_record_while_disks_are_filling() {
        let member = |number: u8| Member {
            disk: disk(number),
            machine: number.to_string(),
            zone: String::new(),
            weight: 1,
            state: State::Used,
        };
        let mut members: Vec<_> = (0..7).map(member).collect();
        let mut map = next(&Map::default(), &members[..6]).unwrap();
        let all: Vec<_> = (0..GROUPS).collect();
        assert!((1..6).all(|number| map.finish(disk(number), &all)));
        members[2].state = State::Away;
        let map = next(&map, &members).unwrap();
        let record = PlacementRecord::of(&map);
        assert_eq!(record.map().unwrap(), map);
        assert!(metadata_store::encode(&record).unwrap().len() < 64 << 10);
        let wrong = PlacementRecord { disks: Vec::new(), ..record };
        wrong.map().unwrap_err();
    }
}
