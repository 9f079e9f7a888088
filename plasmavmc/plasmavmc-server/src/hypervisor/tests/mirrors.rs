//! Tests of disk mirroring, with the replica exported over loopback.

use std::net::{Ipv4Addr, TcpStream};

use tokio::time::{sleep, timeout};

use super::*;

const KEY: &str = "000102030405060708090a0b0c0d0e0f000102030405060708090a0b0c0d0e0f";
const OTHER_KEY: &str = "ff0102030405060708090a0b0c0d0e0f000102030405060708090a0b0c0d0e0f";
const TIMEOUT: Duration = Duration::from_secs(30);

impl Fixture {
    /// Exports a replica under `key` and connects to it.
    async fn export_and_connect(&self, replica: &Disk, key: &str) -> MirrorTarget {
        let port = self.hypervisor.export(replica, key).await.unwrap();
        let connection = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).unwrap().into();
        MirrorTarget { connection, key: key.to_owned() }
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
