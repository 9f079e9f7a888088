//! The inventory of compute nodes, assembled from the three records that a node can have: its capacity
//! ([`HostRecord`]), its cordon and its reservations.
//!
//! Each node has two derived forms. [`SchedulerNode`] is the summary from which `plasmavmc-placement` chooses,
//! and [`Host`] adds the full records for other callers.
//!
//! *Standby capacity* is the vCPUs and memory that a node keeps free to restart the instances of a failed node.
//! It is not stored, but computed from the reservations, which name each protected instance's standby node.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use metadata_store::{Entity, Record, Version, decode};
use photon_runtime::errors::chain;
use plasmavmc_placement::{
    Machine as SchedulerNode, PlacementRequest, PoolDemand, Refusals, Resources, place_with_pools,
};
use uuid::Uuid;

use super::{Host, add_compute, pool_demands, standby_demands};
use crate::metadata::{
    keys,
    records::{CordonRecord, HostRecord, ReservedRecord},
};

/// How long liveness results are cached. ChainFire takes seconds to declare a node dead, so checking on every
/// placement is unnecessary.
const LIVENESS_TTL: Duration = Duration::from_millis(100);

/// Versioned records by node name.
type RecordsByNode<E> = BTreeMap<String, (Version, Arc<E>)>;

#[derive(Clone)]
pub(super) struct Inventory {
    /// Only nodes with this record are in the inventory.
    capacities: RecordsByNode<HostRecord>,
    cordons: RecordsByNode<CordonRecord>,
    reserved: RecordsByNode<ReservedRecord>,
    /// Takes a node's name in ChainFire, which is [`HostRecord::node`].
    is_dead: Arc<dyn Fn(&str) -> bool + Send + Sync>,
    /// Derived from the records.
    nodes: BTreeMap<String, SchedulerNode>,
    /// The cached result of `all`, cleared on every change.
    snapshot: Option<Arc<BTreeMap<String, Host>>>,
    liveness_checked_at: Option<Instant>,
}

/// The node chosen for a placement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NodeChoice {
    pub(crate) node: String,
    /// The version of the node's [`HostRecord`].
    pub(crate) version: Version,
    /// The cached reservations that the choice was based on.
    pub(crate) reserved: Resources,
    pub(crate) pool_demands: Vec<PoolDemand>,
}

impl Inventory {
    pub(super) fn new(is_dead: Arc<dyn Fn(&str) -> bool + Send + Sync>) -> Self {
        Self {
            capacities: RecordsByNode::new(),
            cordons: RecordsByNode::new(),
            reserved: RecordsByNode::new(),
            is_dead,
            nodes: BTreeMap::new(),
            snapshot: None,
            liveness_checked_at: None,
        }
    }

    /// Applies a change to one record. `None` means that it was deleted.
    pub(super) fn apply(&mut self, key: &str, version: Version, value: Option<&[u8]>) {
        if key.starts_with(keys::HOSTS) {
            put(&mut self.capacities, key, version, value);
        } else if key.starts_with(keys::CORDONS) {
            put(&mut self.cordons, key, version, value);
        } else {
            put(&mut self.reserved, key, version, value);
        }
        self.rebuild_node(node_name(key));
    }

    /// Replaces all records under a prefix with a listing taken at `revision`.
    pub(super) fn apply_listing(&mut self, prefix: &str, revision: Version, records: &[Record]) {
        // Clear first, because restored records can have lower versions than the cached ones. Only entries
        // newer than the listing survive.
        let names = self.capacities.keys().chain(self.cordons.keys()).chain(self.reserved.keys());
        let cached: BTreeSet<String> = names.map(|name| format!("{prefix}{name}")).collect();
        for key in &cached {
            self.apply(key, revision, None);
        }
        for Record { key, value, version } in records {
            self.apply(key, *version, Some(value));
        }
    }

    /// Stores reservations that a transaction has read before the watch delivered them.
    pub(super) fn update_reserved(&mut self, node: &str, version: Version, record: ReservedRecord) {
        // A missing record has no version to compare.
        if version == Version::ABSENT || !is_newer(&self.reserved, node, version) {
            self.reserved.insert(node.to_owned(), (version, Arc::new(record)));
            self.rebuild_node(node);
        }
    }

    /// Chooses a node that has capacity for `request` and pool space for `volumes`. Each node's `standby`
    /// capacity counts as reserved.
    pub(super) fn choose_node(
        &mut self,
        request: &PlacementRequest<'_>,
        volumes: &ReservedRecord,
        standby: &BTreeMap<String, Resources>,
        salt: u64,
    ) -> Result<NodeChoice, Refusals> {
        self.refresh_liveness();
        let mut demands = BTreeMap::new();
        if !volumes.pools.is_empty() {
            let empty = ReservedRecord::default();
            for (name, (_, record)) in &self.capacities {
                let reserved = self.reserved(name).unwrap_or(&empty);
                demands.insert(name.clone(), pool_demands(record, reserved, volumes));
            }
        }
        let mut nodes = Cow::Borrowed(&self.nodes);
        for (name, resources) in standby {
            if let Some(node) = nodes.to_mut().get_mut(name) {
                node.reserved = add_compute(node.reserved, *resources);
            }
        }
        let node = place_with_pools(&nodes, request, &demands, salt)?;
        let version = self.capacities.get(&node).map_or(Version::ABSENT, |(version, _)| *version);
        let reserved = self.nodes.get(&node).map(|node| node.reserved).unwrap_or_default();
        let pool_demands = demands.remove(&node).unwrap_or_default();
        Ok(NodeChoice { node, version, reserved, pool_demands })
    }

    pub(super) fn reserved(&self, node: &str) -> Option<&ReservedRecord> {
        self.reserved.get(node).map(|(_, reserved)| &**reserved)
    }

    /// Returns each node's standby capacity, without the instance `except`.
    ///
    /// Only one node is expected to fail at a time, so this is the largest demand of any other node, not the sum.
    pub(super) fn standby(&self, except: Option<Uuid>) -> BTreeMap<String, Resources> {
        let mut standby = BTreeMap::<String, Resources>::new();
        for (_, failed_node) in self.reserved.values() {
            for (node, demand) in standby_demands(failed_node, except, |node| self.reserved(node)) {
                let largest = standby.entry(node.to_owned()).or_default();
                largest.cpus = largest.cpus.max(demand.cpus);
                largest.memory_mib = largest.memory_mib.max(demand.memory_mib);
            }
        }
        standby
    }

    /// Returns all nodes by name.
    pub(super) fn all(&mut self) -> Arc<BTreeMap<String, Host>> {
        self.refresh_liveness();
        if let Some(snapshot) = &self.snapshot {
            return Arc::clone(snapshot);
        }
        let nodes = self.nodes.keys().filter_map(|name| Some((name.clone(), self.describe_node(name)?)));
        let snapshot = Arc::new(nodes.collect());
        self.snapshot = Some(Arc::clone(&snapshot));
        snapshot
    }

    fn describe_node(&self, name: &str) -> Option<Host> {
        let (_, record) = self.capacities.get(name)?;
        let node = self.nodes.get(name)?;
        let reservations =
            self.reserved.get(name).map(|(_, reserved)| Arc::clone(reserved)).unwrap_or_default();
        Some(Host {
            record: HostRecord::clone(record),
            reserved: node.reserved,
            instances: reservations.instances.len(),
            reservations,
            is_cordoned: node.is_cordoned,
            is_drained: self.cordons.get(name).is_some_and(|(_, cordon)| cordon.is_drain),
            is_dead: node.is_dead,
        })
    }

    /// Derives a node's [`SchedulerNode`] from its records again.
    fn rebuild_node(&mut self, name: &str) {
        self.snapshot = None;
        let Some((_, record)) = self.capacities.get(name) else {
            self.nodes.remove(name);
            return;
        };
        let node = SchedulerNode {
            zone: record.zone.clone(),
            capacity: record.capacity,
            reserved: self.reserved(name).map(total_reserved).unwrap_or_default(),
            is_cordoned: self.cordons.contains_key(name),
            is_dead: (self.is_dead)(&record.node),
        };
        self.nodes.insert(name.to_owned(), node);
    }

    /// Rechecks which nodes are dead, if the cached results have expired.
    fn refresh_liveness(&mut self) {
        if self.liveness_checked_at.is_some_and(|at| at.elapsed() < LIVENESS_TTL) {
            return;
        }
        self.liveness_checked_at = Some(Instant::now());
        for (name, node) in &mut self.nodes {
            let is_dead = self.capacities.get(name).is_some_and(|(_, record)| (self.is_dead)(&record.node));
            if node.is_dead != is_dead {
                node.is_dead = is_dead;
                self.snapshot = None;
            }
        }
    }
}

fn node_name(key: &str) -> &str {
    key.rsplit('/').next().unwrap_or_default()
}

/// Whether a node's cached record is newer than `version`.
fn is_newer<E>(records: &RecordsByNode<E>, name: &str, version: Version) -> bool {
    records.get(name).is_some_and(|(cached, _)| *cached > version)
}

/// Stores or removes a node's record, unless the cached one is newer.
fn put<E: Entity>(records: &mut RecordsByNode<E>, key: &str, version: Version, value: Option<&[u8]>) {
    let name = node_name(key);
    if is_newer(records, name, version) {
        return;
    }
    match value.map(|value| decode(key, value)).transpose() {
        Ok(Some(record)) => {
            records.insert(name.to_owned(), (version, Arc::new(record)));
        }
        Ok(None) => {
            records.remove(name);
        }
        Err(error) => {
            tracing::warn!(error = %chain(&error), "not scheduling on a node that runs a newer version than this process");
            records.remove(name);
        }
    }
}

/// Sums a node's reservations, except those in named pools.
pub(crate) fn total_reserved(record: &ReservedRecord) -> Resources {
    let volumes = record.volumes.iter().filter(|(volume, _)| !record.pools.contains_key(volume));
    let disks = Resources { disk_gib: volumes.map(|(_, size_gib)| size_gib).sum(), ..Resources::default() };
    record.instances.values().fold(disks, |sum, instance| Resources {
        cpus: sum.cpus.saturating_add(instance.cpus),
        memory_mib: sum.memory_mib.saturating_add(instance.memory_mib),
        disk_gib: sum.disk_gib.saturating_add(instance.disk_gib),
    })
}
