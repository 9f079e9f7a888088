//! A snapshot of the cluster's records.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use lightningstor_extents::{DiskId, Options};
use metadata_store::{Snapshot, StoreError, Version};

use crate::{
    metadata::{
        keys,
        records::{DiskRecord, DiskState, MaintenanceRecord, PlacementRecord, SchemeRecord},
    },
    storage::placement::{ErasureCode, Map, Member, State, Topology},
};

/// The disks, the placement map and the scheme.
#[derive(Debug, Default)]
pub(crate) struct View {
    pub(crate) disks: BTreeMap<DiskId, KnownDisk>,
    pub(crate) map: Arc<Map<DiskId>>,
    pub(crate) placement_version: Version,
    pub(crate) scheme: Option<SchemeRecord>,
    pub(crate) scheme_version: Version,
    /// The disks of the nodes in maintenance.
    pub(crate) maintenance: BTreeSet<DiskId>,
    /// The disks in order. The placement model identifies them by their index here.
    pub(crate) ids: Vec<DiskId>,
    pub(crate) topology: Topology,
    /// `map` with indexes, and without the disks that were removed.
    pub(crate) indexed_map: Arc<Map<usize>>,
}

/// A disk of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct KnownDisk {
    /// The address of its process.
    pub(crate) address: Arc<str>,
    pub(crate) record: DiskRecord,
}

impl View {
    /// Builds a view from the records, unless they are those of this one.
    pub(super) fn update(&self, records: &Snapshot) -> Result<Option<Self>, StoreError> {
        let mut disks = BTreeMap::new();
        for entry in records.under(keys::DISKS) {
            let record: DiskRecord = entry.decode()?;
            let address = record.address.as_str().into();
            disks.insert(keys::disk_id(&entry.key)?, KnownDisk { address, record });
        }
        let mut maintenance = BTreeSet::new();
        if let Some(entry) = records.get(keys::MAINTENANCE) {
            for disk in entry.decode::<MaintenanceRecord>()?.disks {
                maintenance.insert(keys::parse_disk(&disk)?);
            }
        }
        let scheme = records.get(keys::SCHEME);
        let scheme_version = scheme.map_or(Version::ABSENT, |entry| entry.version);
        let placement = records.get(keys::PLACEMENT).filter(|entry| entry.version != self.placement_version);
        let has_same_settings = maintenance == self.maintenance && scheme_version == self.scheme_version;
        if placement.is_none() && disks == self.disks && has_same_settings {
            return Ok(None);
        }
        let map = match placement {
            Some(entry) => Arc::new(entry.decode::<PlacementRecord>()?.to_map()?),
            None => Arc::clone(&self.map),
        };
        let ids: Vec<_> = disks.keys().copied().collect();
        Ok(Some(Self {
            placement_version: placement.map_or(self.placement_version, |entry| entry.version),
            scheme: scheme.map(|entry| entry.decode()).transpose()?,
            scheme_version,
            topology: build_topology(&disks, &maintenance),
            indexed_map: Arc::new(map.rename(|disk| ids.binary_search(&disk).ok())),
            disks,
            map,
            maintenance,
            ids,
        }))
    }

    pub(crate) fn index_of(&self, disk: DiskId) -> Option<usize> {
        self.ids.binary_search(&disk).ok()
    }

    /// The address of the process of the disk with this index.
    pub(crate) fn address_of(&self, disk: usize) -> &str {
        &self.disks[&self.ids[disk]].address
    }

    /// The indexes of a process's disks.
    pub(crate) fn disks_at(&self, address: &str) -> Vec<usize> {
        (0..self.ids.len()).filter(|disk| self.address_of(*disk) == address).collect()
    }

    /// The disks that can be read: all except those marked offline.
    pub(crate) fn readable_disks(&self) -> impl Iterator<Item = DiskId> {
        self.disks.iter().filter(|(_, info)| info.record.state != DiskState::Away).map(|(disk, _)| *disk)
    }

    /// The disks that accept new data.
    pub(crate) fn active_disks(&self) -> impl Iterator<Item = DiskId> {
        self.disks.iter().filter(|(_, info)| info.record.state == DiskState::Used).map(|(disk, _)| *disk)
    }

    /// Whether a disk's process reports that nothing can be written to it.
    pub(crate) fn has_failed(&self, disk: DiskId) -> bool {
        self.disks.get(&disk).is_some_and(|info| info.record.failure.is_some())
    }

    /// Whether every placement group has a disk.
    pub(super) fn is_placed(&self) -> bool {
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
}

fn build_topology(disks: &BTreeMap<DiskId, KnownDisk>, maintenance: &BTreeSet<DiskId>) -> Topology {
    let records = || disks.values().map(|info| &info.record);
    let member = |(disk, KnownDisk { record, .. }): (&DiskId, &KnownDisk)| Member {
        node: records().position(|other| other.address == record.address).unwrap_or_default(),
        zone: records().position(|other| other.zone == record.zone).unwrap_or_default(),
        weight: (record.bytes.saturating_sub(Options::default().free_bytes_min) >> 20).max(1),
        state: match record.state {
            DiskState::Used => State::Active,
            DiskState::Draining if record.reduces_redundancy => State::Leaving,
            DiskState::Draining => State::Draining,
            DiskState::Away => State::Offline,
            DiskState::Failed => State::Failed,
        },
        in_maintenance: maintenance.contains(disk),
    };
    Topology::new(disks.iter().map(member).collect())
}
