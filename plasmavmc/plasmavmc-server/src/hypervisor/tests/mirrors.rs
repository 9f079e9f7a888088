//! Tests of disk mirroring, with the replica exported over loopback.

use std::net::{Ipv4Addr, TcpStream};

use rustix::process::{Signal, kill_process};
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::*;

const KEY: &str = "000102030405060708090a0b0c0d0e0f000102030405060708090a0b0c0d0e0f";
const OTHER_KEY: &str = "ff0102030405060708090a0b0c0d0e0f000102030405060708090a0b0c0d0e0f";
const TIMEOUT: Duration = Duration::from_secs(30);

impl Fixture {
    /// Exports a replica under `key` and connects to it.
    async fn export_and_connect(&self, replica: &Disk, key: &str) -> MirrorTarget {
        let port = self.hypervisor.export(replica, key).await.unwrap();
        let connection = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).unwrap();
        connection.peek(&mut [0]).unwrap();
        MirrorTarget { connection, key: key.to_owned() }
    }

    /// Starts a guest with an active replica. Also returns the sync ID.
    async fn start_mirrored(&self, disk: &Disk, replica: &Disk) -> (Guest, Uuid) {
        // An export ignores backing images.
        let mut convert = process::Command::new("qemu-img");
        convert.args(["convert", "-O", "qcow2"]).args([&disk.path, &replica.path]);
        assert!(convert.status().unwrap().success());
        let spec = GuestSpec { disks: vec![disk.clone()], ..examples::guest_spec() };
        let guest = self.hypervisor.start(&spec).await.unwrap();
        guest.activate_mirror(disk.id, Some(self.export_and_connect(replica, KEY).await)).await.unwrap();
        let sync_id = guest.new_sync_id(disk.id, true).await.unwrap();
        (guest, sync_id)
    }
}

async fn wait_for_state(guest: &Guest, disk: Uuid, expected: MirrorState) {
    let poll = async {
        while guest.mirror_states().await.unwrap()[&disk] != expected {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(TIMEOUT, poll).await.unwrap();
}

/// Writes into a 64 KiB block through the guest's device, without a flush.
async fn write_block(guest: &Guest, disk: Uuid, block: u32) {
    let device = format!("/machine/peripheral/disk-{disk}/virtio-backend");
    let command = format!("qemu-io -d {device} \"write -P 7 {} 4k\"", block << 16);
    let output = guest.monitor().call("human-monitor-command", json!({ "command-line": command })).await;
    assert_eq!(output.unwrap(), "");
}

/// Waits until the background task has emptied all bitmaps.
async fn wait_for_checkpoint(guest: &Guest) {
    let is_clean = async || {
        let nodes = guest.monitor().call("query-named-block-nodes", json!({ "flat": true })).await.unwrap();
        let lists = nodes.as_array().unwrap().iter().filter_map(|node| node["dirty-bitmaps"].as_array());
        lists.flatten().all(|bitmap| bitmap["count"] == 0)
    };
    let poll = async {
        while !is_clean().await {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(TIMEOUT, poll).await.unwrap();
}

/// Whether two disk images have the same guest-visible contents.
fn has_same_contents(left: &Path, right: &Path) -> bool {
    process::Command::new("qemu-img").arg("compare").args([left, right]).status().unwrap().success()
}

#[tokio::test]
#[ignore = "needs root, qemu-system-x86_64, qemu-img"]
async fn mirror_syncs_fails_and_reconnects() {
    let fixture = Fixture::new().await;
    let disk = fixture.disk();
    let replica = fixture.disk();
    let spec = GuestSpec { disks: vec![disk.clone()], ..examples::guest_spec() };
    let guest = fixture.hypervisor.start(&spec).await.unwrap();
    wait_for_state(&guest, disk.id, MirrorState::Unmirrored).await;
    guest.start_mirror_sync(disk.id, fixture.export_and_connect(&replica, KEY).await).await.unwrap();
    wait_for_state(&guest, disk.id, MirrorState::Synced).await;
    guest.activate_mirror(disk.id, None).await.unwrap();
    wait_for_state(&guest, disk.id, MirrorState::Active).await;
    // A snapshot suspends the mirror and then restores it.
    guest.snapshot(Uuid::now_v7()).await.unwrap();
    wait_for_state(&guest, disk.id, MirrorState::Active).await;
    assert_eq!(guest.activity().await.unwrap(), Activity::Running);

    fixture.hypervisor.stop_export(replica.id).await.unwrap();
    // Pausing flushes the disk, which reveals the failure.
    guest.pause().await.unwrap();
    timeout(TIMEOUT, guest.wait_for_mirror_failure()).await.unwrap();
    wait_for_state(&guest, disk.id, MirrorState::Failed).await;
    guest.detach_mirror(disk.id).await.unwrap();
    wait_for_state(&guest, disk.id, MirrorState::Unmirrored).await;
    guest.resume().await.unwrap();

    // A writer with the wrong key is rejected.
    let target = fixture.export_and_connect(&replica, KEY).await;
    assert!(
        guest
            .activate_mirror(disk.id, Some(MirrorTarget { key: OTHER_KEY.to_owned(), ..target }))
            .await
            .is_err()
    );
    assert_eq!(guest.activity().await.unwrap(), Activity::Running);
    guest
        .activate_mirror(disk.id, Some(fixture.export_and_connect(&replica, OTHER_KEY).await))
        .await
        .unwrap();
    guest.power_off().await.unwrap();
    fixture.hypervisor.stop_export(replica.id).await.unwrap();
    assert!(has_same_contents(&disk.path, &replica.path));
}

#[tokio::test]
#[ignore = "needs root, qemu-system-x86_64, qemu-img"]
async fn catch_up_sends_exactly_the_unflushed_and_missed_blocks() {
    let fixture = Fixture::new().await;
    let disk = fixture.disk();
    let replica = fixture.disk();
    let (guest, sync_id) = fixture.start_mirrored(&disk, &replica).await;
    // The lock keeps the background task from taking checkpoints.
    let lock = guest.lock_devices().await;
    write_block(&guest, disk.id, 1).await;
    guest.monitor().checkpoint(disk.id).await.unwrap();
    let durable = fs::read(&replica.path).unwrap();
    write_block(&guest, disk.id, 3).await;

    // The replica's node loses power, and with it the acknowledged write.
    fixture.hypervisor.stop_export(replica.id).await.unwrap();
    fs::write(&replica.path, durable).unwrap();
    guest.monitor().checkpoint(disk.id).await.unwrap_err();
    drop(lock);
    guest.detach_mirror(disk.id).await.unwrap();
    write_block(&guest, disk.id, 5).await;
    guest.power_off().await.unwrap();

    let guest = fixture.hypervisor.start(guest.spec()).await.unwrap();
    assert_eq!(guest.sync_ids(disk.id).await.unwrap(), [sync_id]);
    let target = fixture.export_and_connect(&replica, KEY).await;
    let second = TcpStream::connect(target.connection.peer_addr().unwrap()).unwrap();
    guest.start_catch_up(disk.id, sync_id, target, second).await.unwrap();
    write_block(&guest, disk.id, 7).await;
    wait_for_state(&guest, disk.id, MirrorState::Synced).await;
    let jobs = guest.monitor().execute(qmp::QueryJobs {}).await.unwrap();
    assert_eq!(jobs[0].total_progress, 2 << 16);
    guest.activate_mirror(disk.id, None).await.unwrap();
    wait_for_state(&guest, disk.id, MirrorState::Active).await;
    guest.pause().await.unwrap();

    fixture.hypervisor.kill(guest.spec().id).await.unwrap();
    guest.wait_for_exit().await;
    fixture.hypervisor.stop_export(replica.id).await.unwrap();
    assert!(has_same_contents(&disk.path, &replica.path));
    let guest = fixture.hypervisor.start(guest.spec()).await.unwrap();
    assert!(guest.sync_ids(disk.id).await.unwrap().is_empty(), "a crash leaves the bitmap untrusted");
    guest.remove_bitmaps(disk.id, true).await.unwrap();
    guest.grow_disk(disk.id, 2 << 20).await.unwrap();
}

#[tokio::test]
#[ignore = "needs root, qemu-system-x86_64, qemu-img"]
async fn replica_of_adopted_guest_has_checkpoints_and_a_deadline() {
    let fixture = Fixture::new().await;
    let disk = fixture.disk();
    let replica = fixture.disk();
    let id = fixture.start_mirrored(&disk, &replica).await.0.spec().id;
    let guest = fixture.hypervisor.adopt(id).await.unwrap().unwrap();
    write_block(&guest, disk.id, 2).await;
    wait_for_checkpoint(&guest).await;
    assert!(!guest.has_failed_mirror());
    let port = fixture.hypervisor.export_port(replica.id).unwrap().unwrap();
    assert_eq!(guest.replica_ports(disk.id), [u16::try_from(port).unwrap()]);
    let export =
        GuestDir::open(fixture.hypervisor.0.exports_dir.join(replica.id.to_string())).unwrap().unwrap();
    kill_process(export.guest_pid().unwrap().unwrap(), Signal::STOP).unwrap();

    // This write also blocks QEMU's monitor.
    let result = timeout(TIMEOUT, write_block(&guest, disk.id, 1)).await;

    fixture.hypervisor.stop_export(replica.id).await.unwrap();
    result.unwrap();
    wait_for_state(&guest, disk.id, MirrorState::Failed).await;
    guest.detach_mirror(disk.id).await.unwrap();
    assert_eq!(guest.activity().await.unwrap(), Activity::Running);
}
