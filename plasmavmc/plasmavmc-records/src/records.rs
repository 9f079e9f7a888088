//! Stored record types. Their field names must stay readable forever.

mod nodes;
mod rebuilds;
mod replicas;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use metadata_store::Entity;
pub use photon_records::{OwnerRecord, Stamp, UseRecord};
use plasmavmc_placement::{Domain, Group, Rule};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use self::nodes::{
    CordonRecord, DeletionRecord, GuestRecord, GuestState, HostRecord, NodeRecord, OrphansRecord, PoolRecord,
    RehearsalRecord, ReservedRecord,
};
pub use self::rebuilds::RebuildRecord;
pub use self::replicas::{HandoverRecord, RestoreProgress, SnapshotCopy};
use crate::{
    backups::{BackupDisk, BackupSchedule},
    hardware::Hardware,
    io_limits::IoLimits,
    lifecycle::Lifecycle,
};

/// The desired state of an instance. Its project is part of the record's key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceRecord {
    pub name: String,
    pub description: String,
    pub cpus: u32,
    pub memory_mib: u32,
    /// `None` if the instance was created from a volume.
    pub image: Option<Uuid>,
    /// The template that the instance resumes from on its first start, if its node has a copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub template: Option<Uuid>,
    /// The first disk is the boot disk. No disk is created for a kernel image.
    pub disks: Vec<DiskRecord>,
    pub nics: Vec<NicRecord>,
    pub first_boot: FirstBootRecord,
    pub power: Power,
    /// The number of restarts requested so far.
    #[serde(default)]
    pub restarts: u64,
    /// How long the guest may take to shut down before it is powered off.
    pub patience_s: u32,
    /// The latest request to restore the disks from a snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<RestoreRecord>,
    /// The node that the instance is assigned to.
    pub machine: String,
    /// The node to move the instance to. The current node performs the move.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub destination: Option<String>,
    /// Incremented whenever the instance is reassigned. A guest from an earlier epoch must no longer run.
    pub epoch: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<Uuid>,
    /// Whether the instance is restarted on another node when its node fails.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub recovers: bool,
    /// Whether the guest is killed when its node's lease expires. Only then may the instance be restarted
    /// elsewhere without contacting the node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_leased: bool,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, String>,
    /// Incremented by each change that the node must apply.
    pub generation: u64,
    /// The operation that caused the latest generation, such as "start".
    pub change: String,
    pub changed_unix_ms: u64,
    /// Whether the instance is being deleted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_going: bool,
    /// The key under which the client's idempotency token is stored.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub token: String,
    pub stamp: Stamp,
    /// `None` means the hardware of the second release, which has only virtio devices.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hardware: Option<Hardware>,
    /// The image in the CD drive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cdrom: Option<Uuid>,
    /// The live migration mode for the move to `destination`. `None` means that the move restarts the guest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub live_move: Option<LiveMove>,
    /// The migration that moved the instance to its current node. Memory state from any other attempt is
    /// stale.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub migration: Option<Uuid>,
    /// Volumes that stay attached until the guest releases them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub detaching: BTreeSet<Uuid>,
    /// The device names that volumes were attached with.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub devices: BTreeMap<Uuid, String>,
    /// The generation that the node rolled back, and the reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollback: Option<(u64, String)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup_schedule: Option<BackupSchedule>,
    /// The image in the second CD drive, which only Windows instances have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub driver_cdrom: Option<Uuid>,
    /// Detached interfaces whose ports the node has not released yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub detaching_nics: Vec<NicRecord>,
    #[serde(default, skip_serializing_if = "IoLimits::is_unlimited")]
    pub io_limits: IoLimits,
    #[serde(default, skip_serializing_if = "Lifecycle::is_default")]
    pub lifecycle: Lifecycle,
    /// The latest switch to the replicas because of a failed drive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub handover: Option<HandoverRecord>,
    /// The new boot disk that the node has yet to create.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rebuild: Option<Box<RebuildRecord>>,
}

impl InstanceRecord {
    /// Returns the volume that holds firmware state. It is listed in `disks`, but the guest does not see it
    /// as a disk.
    pub fn firmware_volume(&self) -> Option<Uuid> {
        self.hardware.as_ref()?.firmware_volume
    }

    pub fn is_windows(&self) -> bool {
        self.hardware.as_ref().is_some_and(|hardware| hardware.is_windows)
    }

    /// Returns the images in both CD drives.
    pub fn cd_images(&self) -> impl Iterator<Item = Uuid> {
        self.cdrom.into_iter().chain(self.driver_cdrom)
    }

    /// Returns all interfaces that hold a port, including those that are being detached.
    pub fn all_nics(&self) -> impl Iterator<Item = &NicRecord> {
        self.nics.iter().chain(&self.detaching_nics)
    }

    /// Returns the volume that the instance boots from, if it is deleted with the instance.
    pub fn own_boot_disk(&self) -> Option<Uuid> {
        self.visible_disks().next().filter(|disk| disk.ends_with_instance).map(|disk| disk.volume)
    }

    /// Whether the guest may write to a volume that outlives the instance.
    pub fn has_lasting_volumes(&self) -> bool {
        !self.detaching.is_empty() || self.disks.iter().any(|disk| !disk.ends_with_instance)
    }

    /// Returns all disks except the firmware volume.
    pub fn visible_disks(&self) -> impl Iterator<Item = &DiskRecord> {
        self.disks.iter().filter(|disk| Some(disk.volume) != self.firmware_volume())
    }
}

/// Whether a guest runs or is paused while its memory is migrated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LiveMove {
    Running,
    Paused,
}

/// A disk of an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskRecord {
    pub volume: Uuid,
    /// Whether the volume is deleted with the instance.
    pub ends_with_instance: bool,
}

/// An instance's network interface, backed by a PrismNET port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NicRecord {
    pub port: Uuid,
    pub network: Uuid,
    /// For example, `02:00:00:00:01:0a`.
    pub mac: String,
    pub addresses: Vec<IpAddr>,
    pub mtu: u16,
    /// Whether the port was created for the instance and is deleted with it.
    pub ends_with_instance: bool,
}

/// The configuration passed to a guest on its first boot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FirstBootRecord {
    pub host_name: String,
    /// Public keys in `authorized_keys` format, by key pair name.
    pub keys: BTreeMap<String, String>,
    /// Base64-encoded.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub user_data: String,
    /// The instance ID that cloud-init knows, after a rebuild or if the disks come from an earlier instance.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cloud_init_id: Option<Uuid>,
    /// Whether the disks are a copy of another instance's, whose first boot cloud-init must not repeat.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_copy: bool,
}

impl FirstBootRecord {
    /// Returns the instance ID that cloud-init sees.
    pub fn id_in_guest(&self, instance: Uuid) -> Uuid {
        self.cloud_init_id.unwrap_or(instance)
    }
}

/// An instance's desired power state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Power {
    Running,
    Paused,
    Off,
}

/// A request to restore an instance's disks from a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreRecord {
    /// The request's sequence number.
    pub count: u64,
    pub snapshot: Uuid,
    /// The instance's generation that made the request, or 0 if that is unknown or the request has failed.
    #[serde(default)]
    pub generation: u64,
    #[serde(default, skip_serializing_if = "RestoreProgress::is_requested")]
    pub progress: RestoreProgress,
}

impl Entity for InstanceRecord {
    const KIND: &'static str = "Instance";
    const SCHEMA: u32 = 1;
}

/// A disk.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeRecord {
    /// Empty if the volume is identified only by its ID.
    pub name: String,
    pub description: String,
    pub size_bytes: u64,
    /// The image that provides the initial content. `None` means zero-filled.
    pub image: Option<Uuid>,
    /// The node that stores the data. `None` if the volume has no data yet.
    pub machine: Option<String>,
    /// Another node on which space is reserved for a replica.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub twin: Option<String>,
    /// The other nodes whose replicas contain every write acknowledged to the guest.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub copies: BTreeSet<String>,
    pub instance: Option<Uuid>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, String>,
    pub stamp: Stamp,
    /// The backup that provides the initial content, instead of an image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupDisk>,
    /// `zone` and `volume_type` are labels set by EC2 clients.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub zone: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub volume_type: String,
    /// The storage pool on every node that has a copy. Empty for the data directory.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub pool: String,
    /// Nodes that had the replica before `twin`. Their files are kept until the new replica is in sync.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub former_replicas: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deletion_protection: bool,
    /// The snapshots that the file on `twin` has received. They stay there while it is out of sync.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub replica_snapshots: BTreeMap<Uuid, SnapshotCopy>,
}

impl VolumeRecord {
    /// Gives the volume another replica, or none, which has neither its data nor its snapshots yet.
    #[must_use]
    pub fn with_empty_replica(self, node: Option<String>) -> Self {
        Self { twin: node, copies: BTreeSet::new(), replica_snapshots: BTreeMap::new(), ..self }
    }
}

impl Entity for VolumeRecord {
    const KIND: &'static str = "Volume";
    const SCHEMA: u32 = 1;
}

/// A point-in-time snapshot of an instance's disks. Its ID is also the snapshot's name inside each disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotRecord {
    pub name: String,
    pub description: String,
    pub instance: Uuid,
    pub volumes: BTreeSet<Uuid>,
    pub state: SnapshotState,
    /// The failure reason, if the state is `Failed`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub error: String,
    pub stamp: Stamp,
    /// The amount charged to the project's volume quota.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota_gib: Option<u64>,
    /// Whether the snapshot exists only for a backup or export. The node deletes it afterwards.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_temporary: bool,
    /// The SSH keys that the snapshot's disks authorize. `None`: those that the instance has now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys: Option<BTreeMap<String, String>>,
}

/// A snapshot's lifecycle state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SnapshotState {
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
pub struct ImageRecord {
    pub name: String,
    pub description: String,
    pub format: Format,
    /// The size in object storage.
    pub stored_bytes: u64,
    /// The minimum size of a disk created from the image, or 0 if the image yields no disk.
    pub disk_bytes: u64,
    /// The hex-encoded SHA-256 of the imported data.
    pub sha256: String,
    /// The size and digest of each stored object, by its name under the image's ID: `disk`, or `kernel` and
    /// `initrd`.
    pub parts: BTreeMap<String, PartRecord>,
    pub is_public: bool,
    pub memory_mib_min: u32,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub kernel_arguments: String,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, String>,
    /// Whether the image was deleted. It stays visible only to nodes, for the resources created from it
    /// earlier. The record is removed with the last of them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_gone: bool,
    pub stamp: Stamp,
}

/// One of an image's objects in object storage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartRecord {
    pub bytes: u64,
    pub sha256: String,
}

/// An image's storage format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Format {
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
pub struct TemplateRecord {
    pub name: String,
    pub description: String,
    pub image: Uuid,
    pub cpus: u32,
    pub memory_mib: u32,
    /// The console output that signals readiness. If empty, the guest is ready when its agent responds.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub ready_text: String,
    /// The status of each node's copy, by node name.
    pub copies: BTreeMap<String, TemplateCopy>,
    pub stamp: Stamp,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hardware: Option<Hardware>,
}

/// The status of one node's copy of a template. Each node boots its own copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TemplateCopy {
    pub state: TemplateState,
    /// The failure reason, if the state is `Failed`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub error: String,
}

/// The build state of a template on one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TemplateState {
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
pub struct KeyPairRecord {
    pub name: String,
    /// In `authorized_keys` format.
    pub public_key: String,
    pub stamp: Stamp,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, String>,
}

impl Entity for KeyPairRecord {
    const KIND: &'static str = "KeyPair";
    const SCHEMA: u32 = 1;
}

/// An affinity or anti-affinity group of instances.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupRecord {
    pub name: String,
    pub rule: Rule,
    pub domain: Domain,
    /// Whether the rule may be violated when no placement satisfies it.
    pub is_soft: bool,
    /// The node of each member instance.
    pub members: BTreeMap<Uuid, String>,
    /// The resources of other services that follow the group.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub users: Vec<photon_records::Holder>,
    pub stamp: Stamp,
}

impl GroupRecord {
    /// Returns the placement constraint for one member, given the nodes of the other members.
    pub fn as_rule<'a>(&self, others: &'a BTreeMap<Uuid, String>) -> Group<'a> {
        Group { rule: self.rule, domain: self.domain, is_soft: self.is_soft, members: others }
    }
}

impl Entity for GroupRecord {
    const KIND: &'static str = "Group";
    const SCHEMA: u32 = 1;
}

/// Maps a client's idempotency token to the instance that it created.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRecord {
    pub instance: Uuid,
    /// The hex-encoded SHA-256 of the request.
    pub request: String,
}

impl Entity for TokenRecord {
    const KIND: &'static str = "Token";
    const SCHEMA: u32 = 1;
}
