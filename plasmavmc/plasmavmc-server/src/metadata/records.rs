//! Stored record types. Their field names must stay readable forever.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use metadata_store::{Entity, Version};
pub(crate) use photon_records::{OwnerRecord, Stamp, UseRecord};
use plasmavmc_placement::{Domain, Group, Resources, Rule};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::backups::{BackupDisk, BackupSchedule};
pub(crate) use super::leases::LeaseRecord;
use crate::{
    hardware::{Capabilities, Hardware},
    io_limits::IoLimits,
    platform::Platform,
};

/// The desired state of an instance. Its project is part of the record's key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct InstanceRecord {
    pub(crate) name: String,
    pub(crate) description: String,
    pub(crate) cpus: u32,
    pub(crate) memory_mib: u32,
    /// `None` if the instance was created from a volume.
    pub(crate) image: Option<Uuid>,
    /// The template that the instance resumes from on its first start, if its node has a copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) template: Option<Uuid>,
    /// The first disk is the boot disk. No disk is created for a kernel image.
    pub(crate) disks: Vec<DiskRecord>,
    pub(crate) nics: Vec<NicRecord>,
    pub(crate) first_boot: FirstBootRecord,
    pub(crate) power: Power,
    /// The number of restarts requested so far.
    #[serde(default)]
    pub(crate) restarts: u64,
    /// How long the guest may take to shut down before it is powered off.
    pub(crate) patience_s: u32,
    /// The latest request to restore the disks from a snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) restore: Option<RestoreRecord>,
    /// The node that the instance is assigned to.
    pub(crate) machine: String,
    /// The node to move the instance to. The current node performs the move.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) destination: Option<String>,
    /// Incremented whenever the instance is reassigned. A guest from an earlier epoch must no longer run.
    pub(crate) epoch: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) group: Option<Uuid>,
    /// Whether the instance is restarted on another node when its node fails.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) recovers: bool,
    /// Whether the guest is killed when its node's lease expires. Only then may the instance be restarted
    /// elsewhere without contacting the node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_leased: bool,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) tags: BTreeMap<String, String>,
    /// Incremented by each change that the node must apply.
    pub(crate) generation: u64,
    /// The operation that caused the latest generation, such as "start".
    pub(crate) change: String,
    pub(crate) changed_unix_ms: u64,
    /// Whether the instance is being deleted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_going: bool,
    /// The key under which the client's idempotency token is stored.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) token: String,
    pub(crate) stamp: Stamp,
    /// `None` means the hardware of the second release, which has only virtio devices.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) hardware: Option<Hardware>,
    /// The image in the CD drive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cdrom: Option<Uuid>,
    /// The live migration mode for the move to `destination`. `None` means that the move restarts the guest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) live_move: Option<LiveMove>,
    /// The migration that moved the instance to its current node. Memory state from any other attempt is
    /// stale.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) migration: Option<Uuid>,
    /// Volumes that stay attached until the guest releases them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) detaching: BTreeSet<Uuid>,
    /// The device names that volumes were attached with.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) devices: BTreeMap<Uuid, String>,
    /// The generation that the node rolled back, and the reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) rollback: Option<(u64, String)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) backup_schedule: Option<BackupSchedule>,
    /// The image in the second CD drive, which only Windows instances have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) driver_cdrom: Option<Uuid>,
    /// Detached interfaces whose ports the node has not released yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) detaching_nics: Vec<NicRecord>,
    #[serde(default, skip_serializing_if = "IoLimits::is_unlimited")]
    pub(crate) io_limits: IoLimits,
}

impl InstanceRecord {
    /// Returns the volume that holds firmware state. It is listed in `disks`, but the guest does not see it
    /// as a disk.
    pub(crate) fn firmware_volume(&self) -> Option<Uuid> {
        self.hardware.as_ref()?.firmware_volume
    }

    pub(crate) fn is_windows(&self) -> bool {
        self.hardware.as_ref().is_some_and(|hardware| hardware.is_windows)
    }

    /// Returns the images in both CD drives.
    pub(crate) fn cd_images(&self) -> impl Iterator<Item = Uuid> {
        self.cdrom.into_iter().chain(self.driver_cdrom)
    }

    /// Returns all interfaces that hold a port, including those that are being detached.
    pub(crate) fn all_nics(&self) -> impl Iterator<Item = &NicRecord> {
        self.nics.iter().chain(&self.detaching_nics)
    }

    /// Returns all disks except the firmware volume.
    pub(crate) fn visible_disks(&self) -> impl Iterator<Item = &DiskRecord> {
        self.disks.iter().filter(|disk| Some(disk.volume) != self.firmware_volume())
    }
}

/// Whether a guest runs or is paused while its memory is migrated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum LiveMove {
    Running,
    Paused,
}

/// A disk of an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DiskRecord {
    pub(crate) volume: Uuid,
    /// Whether the volume is deleted with the instance.
    pub(crate) ends_with_instance: bool,
}

/// An instance's network interface, backed by a PrismNET port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NicRecord {
    pub(crate) port: Uuid,
    pub(crate) network: Uuid,
    /// For example, `02:00:00:00:01:0a`.
    pub(crate) mac: String,
    pub(crate) addresses: Vec<IpAddr>,
    pub(crate) mtu: u16,
    /// Whether the port was created for the instance and is deleted with it.
    pub(crate) ends_with_instance: bool,
}

/// The configuration passed to a guest on its first boot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FirstBootRecord {
    pub(crate) host_name: String,
    /// Public keys in `authorized_keys` format, by key pair name.
    pub(crate) keys: BTreeMap<String, String>,
    /// Base64-encoded.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) user_data: String,
}

/// An instance's desired power state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Power {
    Running,
    Paused,
    Off,
}

/// A request to restore an instance's disks from a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RestoreRecord {
    /// The request's sequence number.
    pub(crate) count: u64,
    pub(crate) snapshot: Uuid,
}

impl Entity for InstanceRecord {
    const KIND: &'static str = "Instance";
    const SCHEMA: u32 = 1;
}

/// A disk.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VolumeRecord {
    /// Empty if the volume is identified only by its ID.
    pub(crate) name: String,
    pub(crate) description: String,
    pub(crate) size_bytes: u64,
    /// The image that provides the initial content. `None` means zero-filled.
    pub(crate) image: Option<Uuid>,
    /// The node that stores the data. `None` if the volume has no data yet.
    pub(crate) machine: Option<String>,
    /// Another node on which space is reserved for a replica.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) twin: Option<String>,
    /// The other nodes whose replicas contain every write acknowledged to the guest.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) copies: BTreeSet<String>,
    pub(crate) instance: Option<Uuid>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) tags: BTreeMap<String, String>,
    pub(crate) stamp: Stamp,
    /// The backup that provides the initial content, instead of an image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) backup: Option<BackupDisk>,
    /// `zone` and `volume_type` are labels set by EC2 clients.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) zone: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) volume_type: String,
    /// The storage pool on every node that has a copy. Empty for the data directory.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) pool: String,
}

impl Entity for VolumeRecord {
    const KIND: &'static str = "Volume";
    const SCHEMA: u32 = 1;
}

/// A point-in-time snapshot of an instance's disks. Its ID is also the snapshot's name inside each disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SnapshotRecord {
    pub(crate) name: String,
    pub(crate) description: String,
    pub(crate) instance: Uuid,
    pub(crate) volumes: BTreeSet<Uuid>,
    pub(crate) state: SnapshotState,
    /// The failure reason, if the state is `Failed`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) error: String,
    pub(crate) stamp: Stamp,
    /// The amount charged to the project's volume quota.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) quota_gib: Option<u64>,
    /// Whether the snapshot exists only for a backup or export. The node deletes it afterwards.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_temporary: bool,
}

/// A snapshot's lifecycle state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum SnapshotState {
    /// Waiting for the instance's node to take the snapshot.
    Wanted,
    Ready,
    Failed,
    /// Waiting for the node to delete the snapshot from the disks. The record is deleted afterwards.
    Going,
}

impl Entity for SnapshotRecord {
    const KIND: &'static str = "Snapshot";
    const SCHEMA: u32 = 1;
}

/// An image that instances are created from. Its data is written to object storage, under its ID, before this
/// record is created.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ImageRecord {
    pub(crate) name: String,
    pub(crate) description: String,
    pub(crate) format: Format,
    /// The size in object storage.
    pub(crate) stored_bytes: u64,
    /// The minimum size of a disk created from the image, or 0 if the image yields no disk.
    pub(crate) disk_bytes: u64,
    /// The hex-encoded SHA-256 of the imported data.
    pub(crate) sha256: String,
    /// The size and digest of each stored object, by its name under the image's ID: `disk`, or `kernel` and
    /// `initrd`.
    pub(crate) parts: BTreeMap<String, PartRecord>,
    pub(crate) is_public: bool,
    pub(crate) memory_mib_min: u32,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) kernel_arguments: String,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) tags: BTreeMap<String, String>,
    /// Whether the image was deleted. It stays visible only to nodes, for the resources created from it
    /// earlier. The record is removed with the last of them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_gone: bool,
    pub(crate) stamp: Stamp,
}

/// One of an image's objects in object storage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PartRecord {
    pub(crate) bytes: u64,
    pub(crate) sha256: String,
}

/// An image's storage format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Format {
    Raw,
    Qcow2,
    Iso,
    /// A Linux kernel that is booted directly, without a disk.
    Kernel,
}

impl Entity for ImageRecord {
    const KIND: &'static str = "Image";
    const SCHEMA: u32 = 1;
}

/// The saved state of a booted guest, from which new instances resume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TemplateRecord {
    pub(crate) name: String,
    pub(crate) description: String,
    pub(crate) image: Uuid,
    pub(crate) cpus: u32,
    pub(crate) memory_mib: u32,
    /// The console output that signals readiness. If empty, the guest is ready when its agent responds.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) ready_text: String,
    /// The status of each node's copy, by node name.
    pub(crate) copies: BTreeMap<String, TemplateCopy>,
    pub(crate) stamp: Stamp,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) hardware: Option<Hardware>,
}

/// The status of one node's copy of a template. Each node boots its own copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TemplateCopy {
    pub(crate) state: TemplateState,
    /// The failure reason, if the state is `Failed`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) error: String,
}

/// The build state of a template on one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum TemplateState {
    /// Waiting for the node to boot the template.
    Wanted,
    Ready,
    Failed,
}

impl Entity for TemplateRecord {
    const KIND: &'static str = "Template";
    const SCHEMA: u32 = 1;
}

/// An SSH public key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyPairRecord {
    pub(crate) name: String,
    /// In `authorized_keys` format.
    pub(crate) public_key: String,
    pub(crate) stamp: Stamp,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) tags: BTreeMap<String, String>,
}

impl Entity for KeyPairRecord {
    const KIND: &'static str = "KeyPair";
    const SCHEMA: u32 = 1;
}

/// An affinity or anti-affinity group of instances.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GroupRecord {
    pub(crate) name: String,
    pub(crate) rule: Rule,
    pub(crate) domain: Domain,
    /// Whether the rule may be violated when no placement satisfies it.
    pub(crate) is_soft: bool,
    /// The node of each member instance.
    pub(crate) members: BTreeMap<Uuid, String>,
    pub(crate) stamp: Stamp,
}

impl GroupRecord {
    /// Returns the placement constraint for one member, given the nodes of the other members.
    pub(crate) fn as_rule<'a>(&self, others: &'a BTreeMap<Uuid, String>) -> Group<'a> {
        Group { rule: self.rule, domain: self.domain, is_soft: self.is_soft, members: others }
    }
}

impl Entity for GroupRecord {
    const KIND: &'static str = "Group";
    const SCHEMA: u32 = 1;
}

/// Maps a client's idempotency token to the instance that it created.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TokenRecord {
    pub(crate) instance: Uuid,
    /// The hex-encoded SHA-256 of the request.
    pub(crate) request: String,
}

impl Entity for TokenRecord {
    const KIND: &'static str = "Token";
    const SCHEMA: u32 = 1;
}

/// A node's capacity and capabilities. The node writes this record at startup and whenever they change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HostRecord {
    pub(crate) zone: String,
    pub(crate) capacity: Resources,
    /// `kvm` or `tcg`. `accelerator_reason` explains the choice.
    pub(crate) accelerator: String,
    pub(crate) accelerator_reason: String,
    /// The node's name in ChainFire.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) node: String,
    /// The URL of the node's API.
    pub(crate) api: String,
    /// `None` if the node runs the second release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) capabilities: Option<Capabilities>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) pools: BTreeMap<String, crate::hosts::PoolRecord>,
}

impl Entity for HostRecord {
    const KIND: &'static str = "Host";
    const SCHEMA: u32 = 1;
}

/// Excludes the node named in the key from the placement of new instances.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CordonRecord {
    pub(crate) by: String,
}

impl Entity for CordonRecord {
    const KIND: &'static str = "Cordon";
    const SCHEMA: u32 = 1;
}

/// The resources reserved on a node. Every transaction that adds or removes an instance compares this
/// record's version, so nothing is allocated twice.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReservedRecord {
    /// Resources per instance, excluding disk space.
    pub(crate) instances: BTreeMap<Uuid, Resources>,
    /// Disk space in GiB per volume, including unattached volumes and those not yet created on the node.
    #[serde(default)]
    pub(crate) volumes: BTreeMap<Uuid, u64>,
    /// The named pool of each volume that has one.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) pools: BTreeMap<Uuid, String>,
}

impl Entity for ReservedRecord {
    const KIND: &'static str = "Reserved";
    const SCHEMA: u32 = 1;
}

/// Instructs a node to delete a volume's files, and then this record. The key names the node and the volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DeletionRecord {
    /// If set, only a copy started at or after this version of the volume's record may be deleted. Any other
    /// file may hold the only copy of the data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) copied_since: Option<u64>,
}

/// The volumes that have files on a node although no record places them there.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OrphansRecord {
    /// The size of each volume.
    pub(crate) volumes: BTreeMap<Uuid, u64>,
    /// The named pool of each volume that has one.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) pools: BTreeMap<Uuid, String>,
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
pub(crate) struct GuestRecord {
    /// `None` if no guest is running, and on older nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) platform: Option<Platform>,
    /// Why the last requested change was rejected, leaving the instance unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) refusal: Option<String>,
    /// The latest generation that the node has applied or given up on.
    pub(crate) generation: u64,
    pub(crate) state: GuestState,
    /// A human-readable description of the current operation or failure.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) reason: String,
    /// The progress of the current operation.
    #[serde(default)]
    pub(crate) percent: u8,
    pub(crate) since_unix_ms: u64,
}

/// The observed state of a guest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum GuestState {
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
pub(crate) struct NodeRecord {
    /// The node's name in ChainFire.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) node: String,
    pub(crate) version: Version,
    pub(crate) reported_unix_ms: u64,
}

impl Entity for NodeRecord {
    const KIND: &'static str = "Machine";
    const SCHEMA: u32 = 1;
}
