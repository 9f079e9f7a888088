//! The specification of a guest.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::hardware::Hardware;

/// The configuration that a guest is started with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GuestSpec {
    pub(crate) id: Uuid,
    /// Incremented whenever the instance changes nodes.
    pub(crate) epoch: u64,
    /// The instance generation that this spec was built from.
    pub(crate) generation: u64,
    /// The instance's restart counter at that generation.
    pub(crate) restarts: u64,
    pub(crate) name: String,
    pub(crate) cpus: u32,
    pub(crate) memory_mib: u32,
    /// If true, the guest is killed when the node's lease expires.
    #[serde(default)]
    pub(crate) is_leased: bool,
    /// If true, the vCPUs stay paused until the guest is resumed.
    #[serde(default)]
    pub(crate) begins_paused: bool,
    pub(crate) boot: Boot,
    /// The disks in boot order. A directly booted kernel takes precedence.
    pub(crate) disks: Vec<Disk>,
    pub(crate) nics: Vec<Nic>,
    /// The cloud-init seed disk. It contains secrets and is never persisted.
    #[serde(skip)]
    pub(crate) seed: Option<Vec<u8>>,
    #[serde(default)]
    pub(crate) hardware: Option<Hardware>,
    /// The ID and path of the image in the CD drive.
    #[serde(default)]
    pub(crate) cdrom: Option<(Uuid, PathBuf)>,
    /// The ID and path of the image in a Windows guest's second CD drive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) driver_cdrom: Option<(Uuid, PathBuf)>,
    /// If set, the guest receives its memory from this migration instead of booting.
    #[serde(default)]
    pub(crate) migration: Option<Uuid>,
    /// Whether the network interfaces use vhost-net. Set by the hypervisor.
    #[serde(default)]
    pub(crate) has_vhost: bool,
    /// Whether the guest has a balloon device, through which it returns free memory to the node.
    #[serde(default)]
    pub(crate) has_balloon: bool,
}

/// How a guest boots.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Boot {
    Disk,
    Kernel { kernel: PathBuf, initrd: Option<PathBuf>, arguments: String },
}

/// A virtual disk and its file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Disk {
    pub(crate) id: Uuid,
    pub(crate) path: PathBuf,
    pub(crate) format: Format,
    /// The backing image of a qcow2 overlay.
    pub(crate) base: Option<(PathBuf, Format)>,
    pub(crate) is_read_only: bool,
}

/// The format of a disk file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Format {
    Raw,
    Qcow2,
    /// Presented to the guest as a CD.
    Iso,
}

/// A network interface and its TAP device on the node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Nic {
    pub(crate) port: Uuid,
    /// Such as `02:00:00:00:01:0a`.
    pub(crate) mac: String,
    pub(crate) device: String,
    /// The maximum packet size, in bytes.
    pub(crate) mtu: u16,
}

impl Disk {
    /// Whether this is a writable qcow2 volume, which can be replicated.
    pub(super) fn is_writable_volume(&self) -> bool {
        !self.is_read_only && self.format == Format::Qcow2
    }
}

impl GuestSpec {
    /// Whether the spec has a disk or network interface with this ID.
    pub(super) fn has_device(&self, id: Uuid) -> bool {
        self.disks.iter().any(|disk| disk.id == id) || self.nics.iter().any(|nic| nic.port == id)
    }

    /// Keeps only the disks and network interfaces whose IDs pass `keep`.
    pub(super) fn retain(&mut self, keep: impl Fn(Uuid) -> bool) {
        self.disks.retain(|disk| keep(disk.id));
        self.nics.retain(|nic| keep(nic.port));
    }

    /// Whether a disk holds the UEFI variables.
    pub(super) fn is_firmware(&self, disk: Uuid) -> bool {
        self.hardware.as_ref().is_some_and(|hardware| hardware.firmware_volume == Some(disk))
    }
}
