//! A disk whose copy is at another machine, which is this one as well.

use std::net::{Ipv4Addr, TcpStream};

use tokio::time::{sleep, timeout};

use super::*;

const KEY: &str = "000102030405060708090a0b0c0d0e0f000102030405060708090a0b0c0d0e0f";
const OTHER_KEY: &str = "ff0102030405060708090a0b0c0d0e0f000102030405060708090a0b0c0d0e0f";
const TIMEOUT: Duration = Duration::from_secs(30);

impl Site {
    /// Opens the way to a copy, for whoever has this key from now on.
    async fn way(&self, copy: &Disk, key: &str) -> MirrorTarget {
        let port = self.hypervisor.export(copy, key).await.unwrap();
        let connection = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).unwrap().into();
        MirrorTarget { connection, key: key.to_owned() }
    }
}

async fn until(guest: &Guest, disk: Uuid, wanted: MirrorState) {
    let is_so = async {
        while guest.pairs().await.unwrap()[&disk] != wanted {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(TIMEOUT, is_so).await.unwrap();
}

/// What both files have, without what they are made of.
fn is_same(one: &Path, other: &Path) -> bool {
    process::Command::new("qemu-img").arg("compare").args([one, other]).status().unwrap().success()
}

#[tokio::test]
#[ignore = "needs root, qemu-system-x86_64, qemu-img"]
async fn disk_is_written_twice_until_one_machine_fails() {
    let site = Site::new().await;
    let (disk, copy) = (site.disk(), site.disk());
    let order = GuestSpec { disks: vec![disk.clone()], ..examples::order() };
    let guest = site.hypervisor.start(&order).await.unwrap();
    until(&guest, disk.id, MirrorState::Alone).await;
    guest.fill(disk.id, site.way(&copy, KEY).await).await.unwrap();
    until(&guest, disk.id, MirrorState::Filled).await;
    guest.join(disk.id, None).await.unwrap();
    until(&guest, disk.id, MirrorState::Joined).await;
    // What is done to a file alone is done while they are apart.
    guest.snapshot(Uuid::now_v7()).await.unwrap();
    until(&guest, disk.id, MirrorState::Joined).await;
    assert_eq!(guest.activity().await.unwrap(), Activity::Running);

    site.hypervisor.end_export(copy.id).await.unwrap();
    // It writes what is left.
    guest.pause().await.unwrap();
    timeout(TIMEOUT, guest.has_torn()).await.unwrap();
    until(&guest, disk.id, MirrorState::Failed).await;
    guest.part(disk.id).await.unwrap();
    until(&guest, disk.id, MirrorState::Alone).await;
    guest.resume().await.unwrap();

    // Whoever has lost the right to write does not get in.
    let way = site.way(&copy, KEY).await;
    assert!(guest.join(disk.id, Some(MirrorTarget { key: OTHER_KEY.to_owned(), ..way })).await.is_err());
    assert_eq!(guest.activity().await.unwrap(), Activity::Running);
    guest.join(disk.id, Some(site.way(&copy, OTHER_KEY).await)).await.unwrap();
    guest.switch_off().await.unwrap();
    site.hypervisor.end_export(copy.id).await.unwrap();
    assert!(is_same(&disk.path, &copy.path));
}
