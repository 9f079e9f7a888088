//! Guest specs for tests.

use std::path::PathBuf;

use uuid::Uuid;

use super::guest_spec::{Boot, Disk, Format, GuestSpec, Nic};

/// Returns a spec that boots from disk but has no disks.
pub(super) fn guest_spec() -> GuestSpec {
    GuestSpec {
        id: Uuid::now_v7(),
        epoch: 3,
        generation: 7,
        restarts: 0,
        name: "web".to_owned(),
        cpus: 2,
        memory_mib: 64,
        is_leased: false,
        begins_paused: false,
        boot: Boot::Disk,
        disks: Vec::new(),
        nics: Vec::new(),
        seed: None,
        hardware: None,
        cdrom: None,
        driver_cdrom: None,
        migration: None,
        has_vhost: false,
        has_balloon: false,
    }
}

pub(super) fn disk(id: Uuid) -> Disk {
    Disk { id, path: PathBuf::new(), format: Format::Qcow2, base: None, is_read_only: false }
}

pub(super) fn nic(port: Uuid) -> Nic {
    Nic { port, mac: "02:00:00:00:01:0a".to_owned(), device: "tap0".to_owned(), mtu: 1_400 }
}
