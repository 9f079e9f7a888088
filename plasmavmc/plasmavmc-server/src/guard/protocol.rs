//! The protocol between PlasmaVMC and a guest's guard process, based on files in the guest's directory. This
//! module is compiled into both programs.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// An empty file that the guard keeps locked.
pub(crate) const GUARD: &str = "guard";
/// An empty file that the guest process keeps locked.
pub(crate) const GUEST: &str = "guest";
/// The guest's serialized [`GuestExit`].
pub(crate) const ENDED: &str = "ended.json";
/// A marker that the guest no longer depends on the node's lease.
pub(crate) const RELEASED: &str = "released";
/// A marker that a migrated guest is awaiting activation. Its vCPUs are stopped, so it needs no lease.
pub(crate) const INCOMING: &str = "incoming";
/// The serial console's output.
pub(crate) const LOG: &str = "console.log";

/// The process that a guard runs.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct GuardConfig {
    pub(crate) program: PathBuf,
    pub(crate) arguments: Vec<String>,
    /// File descriptors that the guard passes on to the guest under the same numbers.
    pub(crate) files: Vec<i32>,
    /// The guest's UID.
    pub(crate) user: u32,
    /// The group that grants access to `/dev/kvm`.
    pub(crate) group: Option<u32>,
    /// The path of the lease file, or `None` if the guest is not leased.
    pub(crate) lease: Option<PathBuf>,
    /// Whether the process gets its own network and file system.
    #[serde(default)]
    pub(crate) uses_namespaces: bool,
}

/// Why a guest exited.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum GuestExit {
    /// The guest powered off, by itself or on request.
    SwitchedOff,
    /// The process was killed, or the node was shut down.
    Killed,
    /// The guard killed the guest because the lease expired.
    Expired,
    /// QEMU failed with this message.
    Failed(String),
}
