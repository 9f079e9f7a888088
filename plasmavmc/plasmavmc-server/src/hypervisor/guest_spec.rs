//! The specification of a guest.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::hardware::Hardware;

/// What a guest is to be.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GuestSpec {
    pub(crate) id: Uuid,
    /// Rises whenever the instance is put somewhere else.
    pub(crate) epoch: u64,
    /// What was wanted when this was decided.
    pub(crate) generation: u64,
    /// How often the instance was to be restarted by then.
    pub(crate) restarts: u64,
    pub(crate) name: String,
    pub(crate) cpus: u32,
    pub(crate) memory_mib: u32,
    /// It ends when its machine may be taken for lost.
    #[serde(default)]
    pub(crate) is_leased: bool,
    /// Its processors stand until somebody lets them run.
    #[serde(default)]
    pub(crate) begins_paused: bool,
    pub(crate) boot: Boot,
    /// It boots from the first one that lets it, unless it boots a kernel.
    pub(crate) disks: Vec<Disk>,
    pub(crate) nics: Vec<Nic>,
    /// A small disk that tells it who it is. That holds secrets, and is written down nowhere.
    #[serde(skip)]
    pub(crate) seed: Option<Vec<u8>>,
    #[serde(default)]
    pub(crate) hardware: Option<Hardware>,
    /// The image in its CD drive, and the file of that.
    #[serde(default)]
    pub(crate) cdrom: Option<(Uuid, PathBuf)>,
    /// It does not boot, but gets its memory by this migration.
    #[serde(default)]
    pub(crate) migration: Option<Uuid>,
    /// Its network interfaces use vhost-net. The hypervisor decides that.
    #[serde(default)]
    pub(crate) has_vhost: bool,
}

/// What a guest begins with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Boot {
    Disk,
    Kernel { kernel: PathBuf, initrd: Option<PathBuf>, arguments: String },
}

/// A disk, and the file that it is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Disk {
    pub(crate) id: Uuid,
    pub(crate) path: PathBuf,
    pub(crate) format: Format,
    /// Where a qcow2 file has nothing, this one's data is.
    pub(crate) base: Option<(PathBuf, Format)>,
    pub(crate) is_read_only: bool,
}

/// How a disk is in its file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Format {
    Raw,
    Qcow2,
    /// The guest has it as a CD.
    Iso,
}

/// A network interface, and the device of the machine that it is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Nic {
    pub(crate) port: Uuid,
    /// Such as `02:00:00:00:01:0a`.
    pub(crate) mac: String,
    pub(crate) device: String,
    /// Most bytes of a packet.
    pub(crate) mtu: u16,
}

impl Disk {
    /// Whether the guest writes to a file of its own, of which there can be a copy.
    pub(super) fn is_written(&self) -> bool {
        !self.is_read_only && self.format == Format::Qcow2
    }
}

impl GuestSpec {
    /// Whether it has a disk or a network interface of this id.
    pub(super) fn has(&self, id: Uuid) -> bool {
        self.disks.iter().any(|disk| disk.id == id) || self.nics.iter().any(|nic| nic.port == id)
    }

    /// Leaves disks and network interfaces out.
    pub(super) fn retain(&mut self, stays: impl Fn(Uuid) -> bool) {
        self.disks.retain(|disk| stays(disk.id));
        self.nics.retain(|nic| stays(nic.port));
    }

    /// Whether a disk holds the UEFI variables.
    pub(super) fn is_firmware(&self, disk: Uuid) -> bool {
        self.hardware.as_ref().is_some_and(|hardware| hardware.firmware_volume == Some(disk))
    }
}
