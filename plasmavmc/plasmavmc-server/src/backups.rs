//! Backups of instances in S3: deduplicated, compressed, and complete without the cloud's metadata.
//!
//! ```text
//! manifests/<project>/<instance>/<id>   JSON: the instance, and the index pages of each disk
//! chunks/<instance>/<SHA-256>           zstd: 1 MiB of a disk, an index page, or the state of a TPM
//! locks/<instance>/<kind>/<id>          empty: a backup or prune is in progress
//! usage/<project>/<instance>/<chunks>   empty: the number of chunks, or `pending`
//! ```
//!
//! An index page holds the digests of 1,024 chunks; 32 zero bytes stand for a chunk of zeros. Every backup
//! references all of its chunks, so backups can be deleted independently. The manifest is written last.

mod chunks;
mod description;
mod differences;
mod index;
mod prune;
mod repository;
mod servers;
mod settings;
mod targets;
mod usage;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub(crate) use self::{
    chunks::{Chunk, Uploader},
    description::{Description, restored_volume_id, serial_number},
    differences::{access_keys, differences},
    index::DiskIndex,
    prune::Lock,
    repository::Repository,
    servers::report_servers,
    settings::{BackupSource, Settings},
    targets::{LOCAL, Targets},
};
use crate::{hardware::Hardware, io_limits::IoLimits, networks::SavedPort};

/// The version of this layout.
pub(crate) const FORMAT: u32 = 1;

/// The description of one backup.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub(crate) format: u32,
    pub(crate) id: Uuid,
    pub(crate) project: String,
    pub(crate) instance: Uuid,
    pub(crate) name: String,
    pub(crate) cpus: u32,
    pub(crate) memory_mib: u32,
    pub(crate) hardware: Hardware,
    #[serde(default)]
    pub(crate) io_limits: IoLimits,
    pub(crate) disks: Vec<ManifestDisk>,
    pub(crate) is_scheduled: bool,
    #[serde(default)]
    pub(crate) read_bytes: u64,
    pub(crate) transferred_bytes: u64,
    pub(crate) created_unix_ms: u64,
    /// The position among the instance's backups at this target, whatever the clock. 0 in earlier releases.
    #[serde(default)]
    pub(crate) sequence: u64,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) ports: Vec<SavedPort>,
    /// `None` in earlier releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) settings: Option<Box<Settings>>,
}

/// A disk in a backup. Digests are hex-encoded.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ManifestDisk {
    pub(crate) volume: Uuid,
    pub(crate) ends_with_instance: bool,
    pub(crate) size_bytes: u64,
    pub(crate) pages: Vec<String>,
    pub(crate) tpm_state: Option<String>,
    /// Empty for the default storage pool.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) pool: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) name: String,
}

impl Manifest {
    /// Whether empty `ports` mean that the instance had none. They are as old as `sequence`.
    pub(crate) fn has_saved_ports(&self) -> bool {
        self.sequence > 0
    }

    pub(crate) fn key(&self) -> String {
        format!("manifests/{}/{}/{}", self.project, self.instance, self.id)
    }
}
