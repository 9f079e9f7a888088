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
        records::{
            DiskRecord, DiskState, FolderRecord, MaintenanceRecord, PlacementRecord, PromiseRecord,
            SchemeRecord,
        },
    },
    storage::placement::{ErasureCode, Map, Member, Preference, Promise, State, Topology},
};

/// The disks, the placement map, the scheme and the promise.
#[derive(Debug, Default)]
pub(crate) struct View {
    pub(crate) disks: BTreeMap<DiskId, KnownDisk>,
    pub(crate) map: Arc<Map<DiskId>>,
    pub(crate) placement_version: Version,
    pub(crate) scheme: Option<SchemeRecord>,
    pub(crate) scheme_version: Version,
    /// `None` until all disks are [upgraded](Self::is_upgraded), because an earlier release ignores it.
    pub(crate) promise: Option<PromiseRecord>,
    pub(crate) promise_version: Version,
    /// Also has disks that are not in the cluster.
    pub(crate) folders: BTreeMap<DiskId, FolderRecord>,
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
        let mut folders = BTreeMap::new();
        for entry in records.under(keys::FOLDERS) {
            folders.insert(keys::parse_disk(&entry.key[keys::FOLDERS.len()..])?, entry.decode()?);
        }
        let promise = records.get(keys::PROMISE);
        let promise_version = promise.map_or(Version::ABSENT, |entry| entry.version);
        let scheme = records.get(keys::SCHEME);
        let scheme_version = scheme.map_or(Version::ABSENT, |entry| entry.version);
        let placement = records.get(keys::PLACEMENT).filter(|entry| entry.version != self.placement_version);
        let has_same_settings = maintenance == self.maintenance
            && scheme_version == self.scheme_version
            && promise_version == self.promise_version;
        if placement.is_none() && disks == self.disks && folders == self.folders && has_same_settings {
            return Ok(None);
        }
        let map = match placement {
            Some(entry) => Arc::new(entry.decode::<PlacementRecord>()?.to_map()?),
            None => Arc::clone(&self.map),
        };
        let ids: Vec<_> = disks.keys().copied().collect();
        let mut view = Self {
            placement_version: placement.map_or(self.placement_version, |entry| entry.version),
            scheme: scheme.map(|entry| entry.decode()).transpose()?,
            scheme_version,
            promise: None,
            promise_version,
            folders,
            topology: Topology::default(),
            indexed_map: Arc::new(map.rename(|disk| ids.binary_search(&disk).ok())),
            disks,
            map,
            maintenance,
            ids,
        };
        view.promise = promise.filter(|_| view.is_upgraded()).map(|entry| entry.decode()).transpose()?;
        view.topology = view.build_topology();
        Ok(Some(view))
    }

    /// Whether every disk was last registered by a release that knows promises and devices.
    pub(crate) fn is_upgraded(&self) -> bool {
        self.disks.keys().all(|disk| self.is_disk_upgraded(*disk))
    }

    pub(super) fn is_disk_upgraded(&self, disk: DiskId) -> bool {
        self.folders.get(&disk).is_some_and(|folder| !folder.is_removed)
    }

    /// Whether an operator has removed a disk.
    pub(crate) fn is_removed(&self, disk: DiskId) -> bool {
        !self.disks.contains_key(&disk) && self.folders.get(&disk).is_some_and(|folder| folder.is_removed)
    }

    /// A disk's directory, or an empty text if it is unknown.
    pub(crate) fn folder(&self, disk: DiskId) -> &str {
        self.folders.get(&disk).map_or("", |record| &record.folder)
    }

    /// A disk's ID and directory, for messages.
    pub(crate) fn name(&self, disk: DiskId) -> String {
        match self.folder(disk) {
            "" => format!("disk {disk}"),
            folder => format!("disk {disk} ({folder})"),
        }
    }

    pub(crate) fn preference(&self) -> Preference {
        match self.promise {
            Some(PromiseRecord { copies_max: Some(copies_max), .. }) => Preference::Space { copies_max },
            Some(PromiseRecord { prefers_copies: true, .. }) => Preference::Copies,
            _ => Preference::Automatic,
        }
    }

    /// The record of a topology of these disks.
    pub(crate) fn promise_record(&self, topology: &Topology, preference: Preference) -> PromiseRecord {
        let admitted = self.ids.iter().zip(topology.members()).filter(|(_, member)| !member.is_standby);
        PromiseRecord::new(topology.promise(), admitted.map(|(disk, _)| *disk), preference)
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
        let required = if code == ErasureCode::Copies {
            nodes.min(self.topology.promise().domains)
        } else {
            code.slots()
        };
        let disks = self.map.groups()[group][..code.slots()].iter().flatten().map(|slot| slot.disk);
        nodes > 1 && self.topology.spans_nodes() && self.count_nodes(disks) < required
    }

    fn build_topology(&self) -> Topology {
        let records = || self.disks.values().map(|info| &info.record);
        let is_upgraded = self.is_upgraded();
        let device = |disk: &DiskId| self.folders.get(disk).map(|folder| &folder.device);
        let member = |(index, (disk, KnownDisk { record, .. })): (usize, (&DiskId, &KnownDisk))| Member {
            node: records().position(|other| other.address == record.address).unwrap_or_default(),
            device: self
                .ids
                .iter()
                .position(|other| is_upgraded && device(other) == device(disk))
                .unwrap_or(index),
            zone: records().position(|other| other.zone == record.zone).unwrap_or_default(),
            weight: (record.bytes.saturating_sub(Options::default().free_bytes_min) >> 20).max(1),
            state: match record.state {
                DiskState::Used => State::Active,
                DiskState::Draining if record.reduces_redundancy => State::Leaving,
                DiskState::Draining => State::Draining,
                DiskState::Away => State::Offline,
                DiskState::Failed => State::Failed,
            },
            in_maintenance: self.maintenance.contains(disk),
            is_standby: self
                .promise
                .as_ref()
                .is_some_and(|promise| !promise.disks.contains(&disk.to_string())),
        };
        let promise = self.promise.as_ref().map_or(Promise::FULL, PromiseRecord::promise);
        Topology::new(self.disks.iter().enumerate().map(member).collect(), promise)
    }
}

impl PromiseRecord {
    pub(super) fn new(promise: Promise, disks: impl Iterator<Item = DiskId>, preference: Preference) -> Self {
        Self {
            copies: promise.copies,
            domains: promise.domains,
            spans_nodes: promise.spans_nodes,
            disks: disks.map(|disk| disk.to_string()).collect(),
            copies_max: match preference {
                Preference::Space { copies_max } => Some(copies_max),
                Preference::Automatic | Preference::Copies => None,
            },
            prefers_copies: preference == Preference::Copies,
        }
    }

    pub(super) fn promise(&self) -> Promise {
        Promise { copies: self.copies, domains: self.domains, spans_nodes: self.spans_nodes }
    }
}
