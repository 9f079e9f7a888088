//! The records that belong to a node: its capacity, its reservations and its reports.

use std::collections::{BTreeMap, BTreeSet};

use metadata_store::{Entity, Version};
use photon_records::Machine;
use plasmavmc_placement::Resources;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{hardware::Capabilities, platform::Platform};

/// A node's capacity and capabilities. The node writes this record at startup and whenever they change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostRecord {
    pub zone: String,
    pub capacity: Resources,
    /// `kvm` or `tcg`. `accelerator_reason` explains the choice.
    pub accelerator: String,
    pub accelerator_reason: String,
    /// The node's name in ChainFire.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub node: String,
    /// The URL of the node's API.
    pub api: String,
    /// `None` if the node runs the second release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capabilities: Option<Capabilities>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pools: BTreeMap<String, PoolRecord>,
    /// The health of the data directory's volumes, without its path or space. `None` before release 0.5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_pool: Option<PoolRecord>,
    #[serde(default, skip_serializing_if = "RehearsalRecord::is_clean")]
    pub rehearsal: RehearsalRecord,
}

/// What a node's rehearsals have found. Nothing is stopped or moved for it. Tenants see the reasons, so they
/// contain no paths.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RehearsalRecord {
    /// Why no guest can start on the node.
    pub obstacle: Option<String>,
    /// Why new instances go elsewhere, although a failover may use the node.
    pub avoidance: Option<String>,
    /// The volumes and replicas whose files are gone.
    pub missing_volumes: BTreeSet<Uuid>,
    /// Those of them that a running guest still has open.
    pub open_volumes: BTreeSet<Uuid>,
}

impl RehearsalRecord {
    fn is_clean(&self) -> bool {
        *self == Self::default()
    }
}

impl HostRecord {
    /// Whether the node copies snapshots to replicas, and moves its instances' replicas by itself.
    pub fn replicates_snapshots(&self) -> bool {
        self.default_pool.is_some()
    }
}

impl Entity for HostRecord {
    const KIND: &'static str = "Host";
    const SCHEMA: u32 = 1;
}

/// A node's report on one of its pools. The field names are stored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolRecord {
    pub path: String,
    pub capacity_gib: u64,
    /// The file system's free space. Volumes are thin-provisioned, so it is unrelated to reservations.
    pub free_gib: u64,
    /// Why the pool takes no new volumes, such as "is full".
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// Whether the problem has lasted long enough for instances and replicas to leave.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_failed: bool,
    /// The volumes whose files are missing from a working pool, as after its drive was replaced.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub lost_volumes: BTreeSet<Uuid>,
}

/// Excludes the node named in the key from the placement of new instances.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CordonRecord {
    pub by: String,
    /// Whether the replicas on the node leave at once.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_drain: bool,
}

impl Entity for CordonRecord {
    const KIND: &'static str = "Cordon";
    const SCHEMA: u32 = 1;
}

/// The resources reserved on a node. Every transaction that adds or removes an instance compares this
/// record's version, so nothing is allocated twice.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReservedRecord {
    /// Resources per instance, excluding disk space.
    pub instances: BTreeMap<Uuid, Resources>,
    /// Disk space in GiB per volume, including unattached volumes and those not yet created on the node.
    #[serde(default)]
    pub volumes: BTreeMap<Uuid, u64>,
    /// The named pool of each volume that has one.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pools: BTreeMap<Uuid, String>,
    /// The node that keeps capacity free for an instance of `instances`, in case this node fails.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub standby: BTreeMap<Uuid, String>,
}

impl Entity for ReservedRecord {
    const KIND: &'static str = "Reserved";
    const SCHEMA: u32 = 1;
}

/// Instructs a node to delete a volume's files, and then this record. The key names the node and the volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletionRecord {
    /// If set, only a copy started at or after this version of the volume's record may be deleted. Any other
    /// file may hold the only copy of the data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copied_since: Option<u64>,
}

/// The volumes that have files on a node although no record places them there.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrphansRecord {
    /// The size of each volume.
    pub volumes: BTreeMap<Uuid, u64>,
    /// The named pool of each volume that has one.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pools: BTreeMap<Uuid, String>,
    /// The snapshots in each file that their instance has lost.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub snapshots: BTreeMap<Uuid, BTreeSet<Uuid>>,
}

impl Entity for OrphansRecord {
    const KIND: &'static str = "Orphans";
    const SCHEMA: u32 = 1;
}

impl Entity for DeletionRecord {
    const KIND: &'static str = "Deletion";
    const SCHEMA: u32 = 1;
}

/// An instance's status as reported by a node. Only that node writes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuestRecord {
    /// `None` if no guest is running, and on older nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub platform: Option<Platform>,
    /// Why the last requested change was rejected, leaving the instance unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<String>,
    /// The latest generation that the node has applied or given up on.
    pub generation: u64,
    pub state: GuestState,
    /// A human-readable description of the current operation or failure.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The progress of the current operation.
    #[serde(default)]
    pub percent: u8,
    pub since_unix_ms: u64,
    /// Whether QEMU does not answer, so that `state` is only the last known one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unresponsive: bool,
}

/// The observed state of a guest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GuestState {
    Preparing,
    Running,
    Paused,
    Stopping,
    Off,
    Failed,
}

impl Entity for GuestRecord {
    const KIND: &'static str = "Guest";
    const SCHEMA: u32 = 1;
}

/// The store version up to which a node has applied the records.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// The node's name in ChainFire.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub node: String,
    pub version: Version,
    pub reported_unix_ms: u64,
}

impl Entity for NodeRecord {
    const KIND: &'static str = "Machine";
    const SCHEMA: u32 = 1;
}

impl Machine for NodeRecord {
    fn node(&self) -> &str {
        &self.node
    }

    fn version(&self) -> Version {
        self.version
    }

    fn newer(node: String, version: Version) -> Self {
        Self { node, version, ..Self::default() }
    }

    fn stamped(self, unix_ms: u64) -> Self {
        Self { reported_unix_ms: unix_ms, ..self }
    }
}
