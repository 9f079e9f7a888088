//! JSON definitions of QEMU block nodes and devices, shared by the command line and hot-plugging. Pure.

use serde_json::{Value, json};
use uuid::Uuid;

use super::guest_spec::{Disk, Format, Nic};

/// The NBD export name of a replica.
pub(super) const NBD_EXPORT_NAME: &str = "disk";
/// The TLS-PSK user name of a replica's writer.
pub(super) const PSK_USERNAME: &str = "owner";

/// Returns the QEMU ID of a disk's device. Its block nodes have separate names.
pub(super) fn disk_name(id: Uuid) -> String {
    format!("disk-{id}")
}

pub(super) fn nic_name(port: Uuid) -> String {
    format!("nic-{port}")
}

/// The thread that serves all virtio disks.
pub(super) const IO_THREAD: &str = "io";

/// The throttle group of all disks. It has limits only on a QEMU that cannot limit devices.
pub(super) const UNLIMITED: &str = "unlimited";

/// Returns the ID of an interface's network backend.
pub(super) fn netdev_name(port: Uuid) -> String {
    format!("link-{port}")
}

/// Returns the name of a disk's top block node. Names are limited to 31 characters, so the UUID's first 8
/// bits, which change every 35 years, are dropped.
pub(super) fn node_name(disk: Uuid) -> String {
    format!("d{:030x}", disk.as_u128() & (u128::MAX >> 8))
}

/// The block nodes that can be under a writable disk's top node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BlockRole {
    /// The file on this node.
    Local,
    /// The replica on another node, over NBD.
    Replica,
    /// A second connection to the replica, for the blocks that it has missed.
    CatchUp,
    /// Sends each write to both the local file and the replica, and fails if either does.
    Quorum,
    /// A placeholder that fails all reads and writes.
    Barrier,
    /// A placeholder that silently discards writes.
    Null,
}

impl BlockRole {
    /// All roles, with parents before their children.
    pub(super) const ALL: [Self; 6] =
        [Self::Quorum, Self::Barrier, Self::Local, Self::Replica, Self::CatchUp, Self::Null];

    /// The roles that are connections to a replica.
    pub(super) const REMOTE: [Self; 2] = [Self::Replica, Self::CatchUp];

    pub(super) fn is_remote(node: &str) -> bool {
        let Some(Ok(bits)) = node.get(1..).map(|digits| u128::from_str_radix(digits, 16)) else {
            return false;
        };
        Self::REMOTE.iter().any(|role| role.name(Uuid::from_u128(bits)) == node)
    }

    pub(super) fn name(self, disk: Uuid) -> String {
        let letter = match self {
            Self::Local => 'o',
            Self::Replica => 'f',
            Self::CatchUp => 'r',
            Self::Quorum => 'b',
            Self::Barrier => 'w',
            Self::Null => 'v',
        };
        format!("{letter}{:030x}", disk.as_u128() & (u128::MAX >> 8))
    }
}

/// Returns the ID of a disk's mirror job.
pub(super) fn job_name(disk: Uuid) -> String {
    format!("fill-{disk}")
}

/// The inverse of [`job_name`].
pub(super) fn job_disk(job: &str) -> Option<Uuid> {
    job.strip_prefix("fill-")?.parse().ok()
}

/// Returns the ID of the TLS credentials for a disk's replica.
pub(super) fn key_name(disk: Uuid) -> String {
    format!("key-{disk}")
}

/// The inverse of [`key_name`].
pub(super) fn key_disk(key: &str) -> Option<Uuid> {
    key.strip_prefix("key-")?.parse().ok()
}

/// Returns the ID of the PCIe root port for a hot-plug slot.
pub(super) fn slot_name(slot: u16) -> String {
    format!("seat{slot}")
}

/// Returns a disk's block nodes in creation order, given the fd set paths of its file and backing image.
pub(super) fn nodes(disk: &Disk, file: &str, base: Option<&str>, is_direct: bool) -> Vec<Value> {
    let base = disk
        .base
        .as_ref()
        .zip(base)
        .map(|((_, format), file)| format_node(*format, file, true, &Value::Null));
    let mut node = format_node(disk.format, file, disk.is_read_only, &base.unwrap_or_default());
    if !disk.is_writable_volume() {
        node["node-name"] = node_name(disk.id).into();
        return vec![node];
    }
    if is_direct {
        node["file"]["cache"] = json!({ "direct": true });
    }
    node["node-name"] = BlockRole::Local.name(disk.id).into();
    vec![node, top_node(disk.id, &BlockRole::Local.name(disk.id))]
}

/// Returns the node that a writable disk's device uses. Its child can be replaced at run time.
///
/// It must be a filter: with any other driver, a mirror job treats data from the backing image as
/// unallocated.
pub(super) fn top_node(disk: Uuid, child: &str) -> Value {
    json!({
        "driver": "throttle",
        "throttle-group": UNLIMITED,
        "node-name": node_name(disk),
        "discard": "unmap",
        "file": child,
    })
}

/// Returns the quorum node, which reads from the local file.
pub(super) fn quorum_node(disk: Uuid, local: &str) -> Value {
    json!({
        "driver": "quorum",
        "node-name": BlockRole::Quorum.name(disk),
        "vote-threshold": 2,
        "read-pattern": "fifo",
        "children": [local, BlockRole::Replica.name(disk)],
    })
}

/// Returns an NBD node for a replica. Its socket must have been passed to QEMU under the node's name.
pub(super) fn replica_node(disk: Uuid, role: BlockRole) -> Value {
    json!({
        "driver": "nbd",
        "node-name": role.name(disk),
        "discard": "unmap",
        // A catch-up reads discarded blocks as zeros.
        "detect-zeroes": if role == BlockRole::CatchUp { "unmap" } else { "off" },
        "server": { "type": "fd", "str": role.name(disk) },
        "export": NBD_EXPORT_NAME,
        "tls-creds": key_name(disk),
    })
}

pub(super) fn barrier_node(disk: Uuid, bytes: u64) -> Value {
    let error_rule = |io_type| json!({ "event": "none", "iotype": io_type, "errno": 5 });
    let rules = ["read", "write", "write-zeroes", "discard"].map(error_rule);
    json!({
        "driver": "blkdebug",
        "node-name": BlockRole::Barrier.name(disk),
        "image": { "driver": "null-co", "size": bytes },
        // Flushes must succeed, or the node could not be replaced.
        "inject-error": rules,
    })
}

pub(super) fn null_node(disk: Uuid, bytes: u64) -> Value {
    json!({ "driver": "null-co", "node-name": BlockRole::Null.name(disk), "size": bytes })
}

/// Returns the TLS-PSK credentials for a replica, which QEMU reads from an open directory.
pub(super) fn psk_credentials(disk: Uuid, dir_fd: i64) -> Value {
    json!({
        "qom-type": "tls-creds-psk",
        "id": key_name(disk),
        "endpoint": "client",
        "username": PSK_USERNAME,
        "dir": format!("/proc/self/fd/{dir_fd}"),
    })
}

/// Returns a format node with an explicit backing node, so that any backing file named in the header is
/// ignored.
pub(super) fn format_node(format: Format, file: &str, is_read_only: bool, base: &Value) -> Value {
    let file = json!({ "driver": "file", "filename": file, "discard": "unmap" });
    match format {
        Format::Qcow2 => json!({
            "driver": "qcow2", "read-only": is_read_only, "discard": "unmap", "file": file, "backing": base,
        }),
        Format::Raw | Format::Iso => json!({
            "driver": "raw", "read-only": is_read_only, "discard": "unmap", "file": file,
        }),
    }
}

/// Whether disks can use the I/O thread. Since QEMU 8.2, that thread defers interrupts, and can lose the one
/// for a request that completes while the guest is being paused. The guest's disk then hangs forever.
pub(super) fn is_io_thread_safe(qemu_version: (u32, u32)) -> bool {
    qemu_version < (8, 2)
}

/// Returns the guest-visible devices of a disk.
pub(super) fn disk_devices(
    disk: &Disk,
    slot: u16,
    boot_index: Option<usize>,
    uses_io_thread: bool,
) -> Vec<Value> {
    let name = disk_name(disk.id);
    let node = node_name(disk.id);
    let (mut devices, mut drive) = match disk.format {
        Format::Iso => (
            vec![in_slot(json!({ "driver": "virtio-scsi-pci", "id": name }), slot)],
            json!({ "driver": "scsi-cd", "id": format!("cd-{}", disk.id), "bus": format!("{name}.0"), "drive": node }),
        ),
        Format::Raw | Format::Qcow2 => {
            let mut device =
                json!({ "driver": "virtio-blk-pci", "id": name, "drive": node, "serial": serial(disk.id) });
            if disk.is_writable_volume() {
                // Pause on a write error. The write is retried when the guest resumes.
                device["werror"] = "stop".into();
            }
            if uses_io_thread {
                device["iothread"] = IO_THREAD.into();
            }
            (Vec::new(), in_slot(device, slot))
        }
    };
    if let Some(boot_index) = boot_index {
        drive["bootindex"] = boot_index.into();
    }
    devices.push(drive);
    devices
}

/// Returns the block node and device of the cloud-init seed disk, which is never unplugged.
pub(super) fn seed_parts(file: &str, slot: u16) -> (Value, Value) {
    let mut node = format_node(Format::Raw, file, true, &Value::Null);
    node["node-name"] = "seed".into();
    (node, in_slot(json!({ "driver": "virtio-blk-pci", "drive": "seed" }), slot))
}

/// Returns a TAP network backend. `file` is a descriptor's number, or its name in QEMU.
pub(super) fn netdev(port: Uuid, file: &str, vhost: Option<String>) -> Value {
    let mut backend = json!({ "type": "tap", "id": netdev_name(port), "fd": file });
    if let Some(vhost) = vhost {
        backend["vhost"] = true.into();
        backend["vhostfd"] = vhost.into();
    }
    backend
}

pub(super) fn nic_device(nic: &Nic, slot: u16) -> Value {
    let device = json!({
        "driver": "virtio-net-pci",
        "id": nic_name(nic.port),
        "netdev": netdev_name(nic.port),
        "mac": nic.mac,
        "host_mtu": nic.mtu,
        // No option ROM, because guests do not boot from the network.
        "romfile": "",
    });
    in_slot(device, slot)
}

/// Returns the serial number that appears in the guest's `/dev/disk/by-id`: the UUID's last 20 hex digits,
/// the most that fit.
pub(super) fn serial(disk: Uuid) -> String {
    format!("{:020x}", crate::backups::serial_number(disk))
}

/// Pins a device to a slot, because QEMU's own choice could be an occupied one.
fn in_slot(mut device: Value, slot: u16) -> Value {
    device["bus"] = slot_name(slot).into();
    device["addr"] = "0".into();
    device
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hypervisor::examples;

    #[test]
    fn node_name_and_serial_fit_qemu_limits() {
        let id: Uuid = "0198c0de-1234-7abc-8def-0123456789ab".parse().unwrap();
        assert_eq!(node_name(id), "d98c0de12347abc8def0123456789ab");
        assert_eq!((node_name(id).len(), serial(id).as_str()), (31, "7abc8def0123456789ab"));
    }

    #[test]
    fn backing_node_is_always_explicit() {
        let disk = examples::disk(Uuid::now_v7());
        let [local, top] = &nodes(&disk, "/dev/fdset/1", None, false)[..] else { panic!() };
        assert_eq!((&local["backing"], &top["file"]), (&Value::Null, &local["node-name"]));
        let disk = Disk { base: Some(("image".into(), Format::Qcow2)), ..disk };
        let base = &nodes(&disk, "/dev/fdset/1", Some("/dev/fdset/2"), false)[0]["backing"];
        assert_eq!((&base["read-only"], &base["backing"]), (&Value::Bool(true), &Value::Null));
        assert_eq!(base["file"]["filename"], "/dev/fdset/2");
    }
}
