//! Stored record types. Their field names must stay readable forever.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use metadata_store::{Entity, Version};
pub(crate) use photon_records::{OwnerRecord, Stamp};
use plasmavmc_placement::{Domain, Group, Resources, Rule};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::backups::{BackupDisk, BackupSchedule};
use crate::hardware::{Capabilities, Hardware};

/// A virtual machine as it is wanted. Its project is in its key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct InstanceRecord {
    pub(crate) name: String,
    pub(crate) description: String,
    pub(crate) cpus: u32,
    pub(crate) memory_mib: u32,
    /// `None`: it was made of a volume.
    pub(crate) image: Option<Uuid>,
    /// It goes on from this one when it is started for the first time, if its machine has that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) template: Option<Uuid>,
    /// The first one is what it boots from. An image that is a kernel makes none.
    pub(crate) disks: Vec<DiskRecord>,
    pub(crate) nics: Vec<NicRecord>,
    pub(crate) first_boot: FirstBootRecord,
    pub(crate) power: Power,
    /// How often it was to be restarted.
    #[serde(default)]
    pub(crate) restarts: u64,
    /// How long it may take to switch itself off before it is switched off.
    pub(crate) patience_s: u32,
    /// How often its disks were to be taken back, and to which snapshot the last time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) restore: Option<RestoreRecord>,
    /// Where it is.
    pub(crate) machine: String,
    /// Where it is to go: its machine sees to that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) destination: Option<String>,
    /// Rises whenever it is put somewhere else. What ran it before may not any more.
    pub(crate) epoch: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) group: Option<Uuid>,
    /// It is started elsewhere when its machine is lost.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) recovers: bool,
    /// Its guest ends with the lease of its machine. Only then may it be started elsewhere without asking the machine.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_leased: bool,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) tags: BTreeMap<String, String>,
    /// Rises with each change that its machine has to make real.
    pub(crate) generation: u64,
    /// What the last one was for, such as "start".
    pub(crate) change: String,
    pub(crate) changed_unix_ms: u64,
    /// It is being deleted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_going: bool,
    /// Under which key its client's token is.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) token: String,
    pub(crate) stamp: Stamp,
    /// `None`: that of the second release, with virtio devices only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) hardware: Option<Hardware>,
    /// The image in its CD drive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cdrom: Option<Uuid>,
    /// How it moves to its destination; `None`: with a restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) live_move: Option<LiveMove>,
    /// The migration that has brought it here. Memory from any other attempt is outdated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) migration: Option<Uuid>,
    /// Volumes that it still has until the guest releases them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) detaching: BTreeSet<Uuid>,
    /// The device names that volumes were attached with.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) devices: BTreeMap<Uuid, String>,
    /// The generation that its node has rolled back, and why.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) rollback: Option<(u64, String)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) backup_schedule: Option<BackupSchedule>,
}

impl InstanceRecord {
    /// The one of its disks that the guest does not see as such.
    pub(crate) fn firmware_volume(&self) -> Option<Uuid> {
        self.hardware.as_ref()?.firmware_volume
    }

    /// The others.
    pub(crate) fn visible_disks(&self) -> impl Iterator<Item = &DiskRecord> {
        self.disks.iter().filter(|disk| Some(disk.volume) != self.firmware_volume())
    }
}

/// What a guest does while its memory is copied.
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
    /// It is deleted with the instance.
    pub(crate) ends_with_instance: bool,
}

/// A network interface of an instance: a port of PrismNET's.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NicRecord {
    pub(crate) port: Uuid,
    pub(crate) network: Uuid,
    /// Such as `02:00:00:00:01:0a`.
    pub(crate) mac: String,
    pub(crate) addresses: Vec<IpAddr>,
    /// Most bytes of a packet.
    pub(crate) mtu: u16,
    /// It was made for the instance, and is deleted with it.
    pub(crate) ends_with_instance: bool,
}

/// What a guest is told when it boots for the first time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FirstBootRecord {
    pub(crate) host_name: String,
    /// As in `authorized_keys`, by the names of their key pairs.
    pub(crate) keys: BTreeMap<String, String>,
    /// In Base64.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) user_data: String,
}

/// What is wanted of an instance's processors.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Power {
    Running,
    Paused,
    Off,
}

/// An order to take disks back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RestoreRecord {
    /// Which order it is.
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
    /// Empty: it is found by its id alone.
    pub(crate) name: String,
    pub(crate) description: String,
    pub(crate) size_bytes: u64,
    /// What it begins with; `None`: zeros.
    pub(crate) image: Option<Uuid>,
    /// Where its data is; `None`: there is none yet.
    pub(crate) machine: Option<String>,
    /// Another machine that has room for a copy of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) twin: Option<String>,
    /// The other machines whose copies have all that was acknowledged to a guest.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) copies: BTreeSet<String>,
    pub(crate) instance: Option<Uuid>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) tags: BTreeMap<String, String>,
    pub(crate) stamp: Stamp,
    /// What it begins with, in place of an image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) backup: Option<BackupDisk>,
    /// Labels of EC2's clients.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) zone: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) volume_type: String,
}

impl Entity for VolumeRecord {
    const KIND: &'static str = "Volume";
    const SCHEMA: u32 = 1;
}

/// What the disks of an instance were at one moment. Its id is the name of the snapshot in each disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SnapshotRecord {
    pub(crate) name: String,
    pub(crate) description: String,
    pub(crate) instance: Uuid,
    pub(crate) volumes: BTreeSet<Uuid>,
    pub(crate) state: SnapshotState,
    /// Why it has failed.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) error: String,
    pub(crate) stamp: Stamp,
    /// What it counts for in the project's quota of volumes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) quota_gib: Option<u64>,
    /// A backup or an export reads it, and the node deletes it afterwards.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_temporary: bool,
}

/// How far a snapshot is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum SnapshotState {
    /// The machine of the instance is to take it.
    Wanted,
    Ready,
    Failed,
    /// The machine is to take it out of the disks. The record goes then.
    Going,
}

impl Entity for SnapshotRecord {
    const KIND: &'static str = "Snapshot";
    const SCHEMA: u32 = 1;
}

/// What instances are made of. Its data is in object storage, under its id, before the record is there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ImageRecord {
    pub(crate) name: String,
    pub(crate) description: String,
    pub(crate) format: Format,
    /// What it takes in object storage.
    pub(crate) stored_bytes: u64,
    /// What a disk that is made of it has at least; 0: it makes none.
    pub(crate) disk_bytes: u64,
    /// SHA-256 of what was imported, in hexadecimal digits.
    pub(crate) sha256: String,
    /// The same of each object, by its name below the image's id: `disk`, or `kernel` and `initrd`.
    pub(crate) parts: BTreeMap<String, PartRecord>,
    pub(crate) is_public: bool,
    pub(crate) memory_mib_min: u32,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) kernel_arguments: String,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) tags: BTreeMap<String, String>,
    /// It was deleted. Only machines still find it, for what was made of it before; the record goes with the last of that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_gone: bool,
    pub(crate) stamp: Stamp,
}

/// An object of an image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PartRecord {
    pub(crate) bytes: u64,
    pub(crate) sha256: String,
}

/// How images are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Format {
    Raw,
    Qcow2,
    Iso,
    /// Linux itself, without a disk.
    Kernel,
}

impl Entity for ImageRecord {
    const KIND: &'static str = "Image";
    const SCHEMA: u32 = 1;
}

/// A guest that has booted, and from which instances go on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TemplateRecord {
    pub(crate) name: String,
    pub(crate) description: String,
    pub(crate) image: Uuid,
    pub(crate) cpus: u32,
    pub(crate) memory_mib: u32,
    /// What it writes to its console when it is ready. Empty: it is when its agent answers.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) ready_text: String,
    /// What the machines have of it, by their names.
    pub(crate) copies: BTreeMap<String, TemplateCopy>,
    pub(crate) stamp: Stamp,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) hardware: Option<Hardware>,
}

/// What a machine has of a template. It has booted its own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TemplateCopy {
    pub(crate) state: TemplateState,
    /// Why it has failed.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) error: String,
}

/// How far a machine is with a template.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum TemplateState {
    /// The machine is to boot it.
    Wanted,
    Ready,
    Failed,
}

impl Entity for TemplateRecord {
    const KIND: &'static str = "Template";
    const SCHEMA: u32 = 1;
}

/// Something is made of an image. Its key says it all.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UseRecord {}

impl Entity for UseRecord {
    const KIND: &'static str = "Use";
    const SCHEMA: u32 = 1;
}

/// A public key of SSH.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyPairRecord {
    pub(crate) name: String,
    /// As in `authorized_keys`.
    pub(crate) public_key: String,
    pub(crate) stamp: Stamp,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) tags: BTreeMap<String, String>,
}

impl Entity for KeyPairRecord {
    const KIND: &'static str = "KeyPair";
    const SCHEMA: u32 = 1;
}

/// Which instances are near each other, or away from each other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GroupRecord {
    pub(crate) name: String,
    pub(crate) rule: Rule,
    pub(crate) domain: Domain,
    /// Where there is no other way, the rule is broken.
    pub(crate) is_soft: bool,
    /// At which machine each one is.
    pub(crate) members: BTreeMap<Uuid, String>,
    pub(crate) stamp: Stamp,
}

impl GroupRecord {
    /// The rule for an instance of it, by where the others are.
    pub(crate) fn as_rule<'a>(&self, others: &'a BTreeMap<Uuid, String>) -> Group<'a> {
        Group { rule: self.rule, domain: self.domain, is_soft: self.is_soft, members: others }
    }
}

impl Entity for GroupRecord {
    const KIND: &'static str = "Group";
    const SCHEMA: u32 = 1;
}

/// Which instance a client's token has made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TokenRecord {
    pub(crate) instance: Uuid,
    /// SHA-256 of the request, in hexadecimal digits.
    pub(crate) request: String,
}

impl Entity for TokenRecord {
    const KIND: &'static str = "Token";
    const SCHEMA: u32 = 1;
}

/// What a machine has for instances. It writes this when it starts, and when it has changed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HostRecord {
    pub(crate) zone: String,
    pub(crate) capacity: Resources,
    /// `kvm` or `tcg`, and why that one.
    pub(crate) accelerator: String,
    pub(crate) accelerator_reason: String,
    /// What ChainFire calls the machine.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) node: String,
    /// Where its process is asked, as a URL.
    pub(crate) api: String,
    /// `None`: it runs the second release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) capabilities: Option<Capabilities>,
}

impl Entity for HostRecord {
    const KIND: &'static str = "Host";
    const SCHEMA: u32 = 1;
}

/// No new instance is put at a machine. Its key says it all.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CordonRecord {
    pub(crate) by: String,
}

impl Entity for CordonRecord {
    const KIND: &'static str = "Cordon";
    const SCHEMA: u32 = 1;
}

/// What instances have at a machine. Whoever puts one there, or takes one away, compares it: so nothing is given out twice.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReservedRecord {
    /// Without their disks.
    pub(crate) instances: BTreeMap<Uuid, Resources>,
    /// The room on its disks, in GiB, of volumes that are there or will be, also of those that no instance has.
    #[serde(default)]
    pub(crate) volumes: BTreeMap<Uuid, u64>,
}

impl Entity for ReservedRecord {
    const KIND: &'static str = "Reserved";
    const SCHEMA: u32 = 1;
}

/// Who may run the instances of a machine that are leased: the machine itself, for as long as it writes this again and again. When it does not,
/// another one puts itself here, and starts them elsewhere. Only the version of the record changes mostly.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LeaseRecord {
    /// The name of a machine.
    pub(crate) owner: String,
}

impl LeaseRecord {
    /// The lease as this machine writes it.
    pub(crate) fn new(machine: &str) -> Self {
        Self { owner: machine.to_owned() }
    }
}

impl Entity for LeaseRecord {
    const KIND: &'static str = "Lease";
    const SCHEMA: u32 = 1;
}

/// A machine is to delete the files of a volume, and then this. Its key says it all.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DeletionRecord {
    /// Only a copy may go that was begun at this version of the volume's record, or later. Any other file may be the only one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) copied_since: Option<u64>,
}

/// The volumes that have files on a node, although no record says so.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OrphansRecord {
    /// With their sizes.
    pub(crate) volumes: BTreeMap<Uuid, u64>,
}

impl Entity for OrphansRecord {
    const KIND: &'static str = "Orphans";
    const SCHEMA: u32 = 1;
}

impl Entity for DeletionRecord {
    const KIND: &'static str = "Deletion";
    const SCHEMA: u32 = 1;
}

/// What a machine makes of an instance. Only that machine writes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GuestRecord {
    /// Why the last order was dropped, which left the instance as it was.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) refusal: Option<String>,
    /// What it has made real, or has given up.
    pub(crate) generation: u64,
    pub(crate) state: GuestState,
    /// What is being done, or why it has failed. For people.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) reason: String,
    /// How much of that is done.
    #[serde(default)]
    pub(crate) percent: u8,
    pub(crate) since_unix_ms: u64,
}

/// What an instance does.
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

/// By which records a machine works.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MachineRecord {
    /// What ChainFire calls the machine.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) node: String,
    pub(crate) version: Version,
    pub(crate) reported_unix_ms: u64,
}

impl Entity for MachineRecord {
    const KIND: &'static str = "Machine";
    const SCHEMA: u32 = 1;
}
