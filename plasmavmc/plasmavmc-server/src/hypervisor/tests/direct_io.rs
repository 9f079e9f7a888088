//! Disks that bypass the host's page cache.

use rustix::fs::{OFlags, fcntl_getfl};

use super::*;
use crate::hardware::Hardware;

fn spec(disk: &Disk) -> GuestSpec {
    GuestSpec { hardware: Some(Hardware::default()), disks: vec![disk.clone()], ..examples::guest_spec() }
}

/// Checks the rule of QEMU 9.1 and newer, whichever version is installed.
#[tokio::test]
#[ignore = "needs root, qemu-system-x86_64, qemu-img"]
async fn descriptor_flags_match_the_block_node() {
    let fixture = Fixture::new().await;
    let disk = fixture.disk();
    let cases = [
        (spec(&disk), files::has_direct_io(&disk.path)),
        (GuestSpec { hardware: None, ..spec(&disk) }, false),
        (spec(&Disk { is_read_only: true, ..disk.clone() }), false),
        (spec(&Disk { format: Format::Raw, ..disk.clone() }), false),
        // This file rejects O_DIRECT, as some file systems do.
        (spec(&Disk { path: "/dev/null".into(), ..disk }), false),
    ];
    for (guest, expected) in cases {
        let dir = GuestDir::create(fixture.hypervisor.guest_path(guest.id)).unwrap();
        let (open, fds) = OpenFiles::for_guest(&dir, &guest).unwrap();
        let is_direct = |fd| {
            let file = open.0.iter().find(|file| file.as_raw_fd() == fd).unwrap();
            fcntl_getfl(file).unwrap().contains(OFlags::DIRECT)
        };
        let (volume_fd, base) = fds.disks[0];
        let nodes = qemu_json::nodes(&guest.disks[0], "own", Some("base"), fds.has_direct_io);

        assert_eq!(nodes[0]["file"]["cache"]["direct"] == true, expected, "{guest:?}");
        assert_eq!(is_direct(volume_fd), expected, "{guest:?}");
        assert!(!is_direct(base.unwrap()), "{guest:?}");
    }
}

#[tokio::test]
#[ignore = "needs root, qemu-system-x86_64, qemu-img"]
async fn boot_disk_and_hot_plugged_disk_use_direct_io() {
    let fixture = Fixture::new().await;
    let disk = fixture.disk();
    let guest = fixture.hypervisor.start(&spec(&disk)).await.unwrap();
    guest.add_disk(&fixture.disk()).await.unwrap();

    let nodes = guest.monitor().call("query-named-block-nodes", serde_json::json!({})).await.unwrap();
    let nodes = nodes.as_array().unwrap();
    let writable = nodes.iter().filter(|node| node["drv"] == "file" && node["ro"] == false);
    let modes: Vec<_> = writable.map(|node| node["cache"]["direct"] == true).collect();
    assert_eq!(modes, [files::has_direct_io(&disk.path); 2]);
}
