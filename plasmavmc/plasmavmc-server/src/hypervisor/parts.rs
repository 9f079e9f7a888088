//! Disks and network interfaces as QEMU is told of them: on its command line and while it runs by the same words. Pure.

use serde_json::{Value, json};
use uuid::Uuid;

use super::guest_spec::{Disk, Format, Nic};

/// What copies are called where they are, and whoever writes to them.
pub(super) const EXPORT: &str = "disk";
pub(super) const WRITER: &str = "owner";

/// Names of devices that can go. What they are made of has names of its own.
pub(super) fn disk_name(id: Uuid) -> String {
    format!("disk-{id}")
}

pub(super) fn nic_name(port: Uuid) -> String {
    format!("nic-{port}")
}

/// The thread that serves all virtio disks.
pub(super) const IO_THREAD: &str = "io";

/// The limits of all disks: none.
pub(super) const UNLIMITED: &str = "unlimited";

/// What is behind a network interface.
pub(super) fn link_name(port: Uuid) -> String {
    format!("link-{port}")
}

/// What is behind a disk. A name may have 31 characters, so the first 8 bits of the id are not in it, which change every 35 years.
pub(super) fn node_name(disk: Uuid) -> String {
    format!("d{:030x}", disk.as_u128() & (u128::MAX >> 8))
}

/// What else may be behind a disk that the guest writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Part {
    /// The file of this machine.
    Own,
    /// The copy at another machine.
    Far,
    /// Both of them: each write goes to both, and fails if one does.
    Both,
    /// Nothing. Whoever writes here fails.
    Wall,
    /// Nothing, and nobody notices.
    Void,
}

impl Part {
    /// All of them, each before what it is made of.
    pub(super) const ALL: [Self; 5] = [Self::Both, Self::Wall, Self::Own, Self::Far, Self::Void];

    pub(super) fn name(self, disk: Uuid) -> String {
        let letter = match self {
            Self::Own => 'o',
            Self::Far => 'f',
            Self::Both => 'b',
            Self::Wall => 'w',
            Self::Void => 'v',
        };
        format!("{letter}{:030x}", disk.as_u128() & (u128::MAX >> 8))
    }
}

/// What fills the copy of a disk.
pub(super) fn job_name(disk: Uuid) -> String {
    format!("fill-{disk}")
}

/// By what the other machine knows who writes there.
pub(super) fn key_name(disk: Uuid) -> String {
    format!("key-{disk}")
}

/// A port of its own for a device that can come and go.
pub(super) fn seat_name(seat: u16) -> String {
    format!("seat{seat}")
}

/// The data of a disk, in open files: its own, and its base's. Each is made of those before it.
pub(super) fn nodes(disk: &Disk, file: &str, base: Option<&str>, is_direct: bool) -> Vec<Value> {
    let base =
        disk.base.as_ref().zip(base).map(|((_, format), file)| layer(*format, file, true, &Value::Null));
    let mut node = layer(disk.format, file, disk.is_read_only, &base.unwrap_or_default());
    if !disk.is_written() {
        node["node-name"] = node_name(disk.id).into();
        return vec![node];
    }
    if is_direct {
        node["file"]["cache"] = json!({ "direct": true });
    }
    node["node-name"] = Part::Own.name(disk.id).into();
    vec![node, top(disk.id, Part::Own)]
}

/// What the guest's device knows of a disk that it writes. What is below can be exchanged while it runs.
///
/// It is a filter: of any other driver, QEMU takes what comes from the disk's base for empty when it fills a copy.
pub(super) fn top(disk: Uuid, below: Part) -> Value {
    json!({
        "driver": "throttle",
        "throttle-group": UNLIMITED,
        "node-name": node_name(disk),
        "discard": "unmap",
        "file": below.name(disk),
    })
}

/// Reads come from this machine's own file.
pub(super) fn both(disk: Uuid) -> Value {
    json!({
        "driver": "quorum",
        "node-name": Part::Both.name(disk),
        "vote-threshold": 2,
        "read-pattern": "fifo",
        "children": [Part::Own.name(disk), Part::Far.name(disk)],
    })
}

/// The copy at another machine, behind an open connection that QEMU knows by this name.
pub(super) fn far(disk: Uuid, connection: &str) -> Value {
    json!({
        "driver": "nbd",
        "node-name": Part::Far.name(disk),
        "discard": "unmap",
        "server": { "type": "fd", "str": connection },
        "export": EXPORT,
        "tls-creds": key_name(disk),
    })
}

pub(super) fn wall(disk: Uuid, bytes: u64) -> Value {
    let fails = |what| json!({ "event": "none", "iotype": what, "errno": 5 });
    let all = ["read", "write", "write-zeroes", "discard"].map(fails);
    json!({
        "driver": "blkdebug",
        "node-name": Part::Wall.name(disk),
        "image": { "driver": "null-co", "size": bytes },
        // It can be flushed, or nobody could take it away.
        "inject-error": all,
    })
}

pub(super) fn void(disk: Uuid, bytes: u64) -> Value {
    json!({ "driver": "null-co", "node-name": Part::Void.name(disk), "size": bytes })
}

/// Who writes to the copy of a disk: whoever has what is in an open folder.
pub(super) fn key(disk: Uuid, folder: i64) -> Value {
    json!({
        "qom-type": "tls-creds-psk",
        "id": key_name(disk),
        "endpoint": "client",
        "username": WRITER,
        "dir": format!("/proc/self/fd/{folder}"),
    })
}

/// What a file has, and no other file that its header may name.
pub(super) fn layer(format: Format, file: &str, is_read_only: bool, base: &Value) -> Value {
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

/// A disk as the guest sees it. `boot` is how soon it is tried when the guest boots.
pub(super) fn disk_devices(disk: &Disk, seat: u16, boot: Option<usize>, has_thread: bool) -> Vec<Value> {
    let (name, node) = (disk_name(disk.id), node_name(disk.id));
    let (mut devices, mut last) = match disk.format {
        Format::Iso => (
            vec![seated(json!({ "driver": "virtio-scsi-pci", "id": name }), seat)],
            json!({ "driver": "scsi-cd", "id": format!("cd-{}", disk.id), "bus": format!("{name}.0"), "drive": node }),
        ),
        Format::Raw | Format::Qcow2 => {
            let mut device =
                json!({ "driver": "virtio-blk-pci", "id": name, "drive": node, "serial": serial(disk.id) });
            if disk.is_written() {
                // What could not be written is written again when the guest goes on.
                device["werror"] = "stop".into();
            }
            if has_thread {
                device["iothread"] = IO_THREAD.into();
            }
            (Vec::new(), seated(device, seat))
        }
    };
    if let Some(boot) = boot {
        last["bootindex"] = boot.into();
    }
    devices.push(last);
    devices
}

/// The disk that tells a guest who it is. It stays as long as the guest runs.
pub(super) fn seed_parts(file: &str, seat: u16) -> (Value, Value) {
    let mut node = layer(Format::Raw, file, true, &Value::Null);
    node["node-name"] = "seed".into();
    (node, seated(json!({ "driver": "virtio-blk-pci", "drive": "seed" }), seat))
}

/// What is behind a network interface: an open device, by its number or the name that QEMU knows it by.
pub(super) fn link(port: Uuid, file: &str, vhost: Option<String>) -> Value {
    let mut link = json!({ "type": "tap", "id": link_name(port), "fd": file });
    if let Some(vhost) = vhost {
        (link["vhost"], link["vhostfd"]) = (true.into(), vhost.into());
    }
    link
}

pub(super) fn nic_device(nic: &Nic, seat: u16) -> Value {
    let device = json!({
        "driver": "virtio-net-pci",
        "id": nic_name(nic.port),
        "netdev": link_name(nic.port),
        "mac": nic.mac,
        "host_mtu": nic.mtu,
        // It does not boot from there.
        "romfile": "",
    });
    seated(device, seat)
}

/// By this the guest finds a disk in `/dev/disk/by-id`: the end of its id without hyphens, of which 20 characters have room.
pub(super) fn serial(disk: Uuid) -> String {
    format!("{:020x}", disk.as_u128() & (u128::MAX >> 48))
}

/// Says at which port a device is. If QEMU were to choose, it might choose one that is taken.
fn seated(mut device: Value, seat: u16) -> Value {
    device["bus"] = seat_name(seat).into();
    device["addr"] = "0".into();
    device
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hypervisor::examples;

    #[test]
    fn names_are_short_enough_and_of_one_disk() {
        let id: Uuid = "0198c0de-1234-7abc-8def-0123456789ab".parse().unwrap();
        assert_eq!(node_name(id), "d98c0de12347abc8def0123456789ab");
        assert_eq!((node_name(id).len(), serial(id).as_str()), (31, "7abc8def0123456789ab"));
    }

    #[test]
    fn disk_has_no_base_but_the_one_that_is_said() {
        let disk = examples::disk(Uuid::now_v7());
        let [own, top] = &nodes(&disk, "/dev/fdset/1", None, false)[..] else { panic!() };
        assert_eq!((&own["backing"], &top["file"]), (&Value::Null, &own["node-name"]));
        let disk = Disk { base: Some(("image".into(), Format::Qcow2)), ..disk };
        let base = &nodes(&disk, "/dev/fdset/1", Some("/dev/fdset/2"), false)[0]["backing"];
        assert_eq!((&base["read-only"], &base["backing"]), (&Value::Bool(true), &Value::Null));
        assert_eq!(base["file"]["filename"], "/dev/fdset/2");
    }
}
