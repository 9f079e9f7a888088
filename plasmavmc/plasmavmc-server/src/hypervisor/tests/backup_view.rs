//! Tests of backup views and their bitmaps.

use std::collections::BTreeMap;

use serde_json::json;
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};

use super::*;
use crate::hypervisor::qmp::{JobStatus, QueryJobs};

const SIZE_BYTES: u64 = 4 << 20;

/// Starts a guest with one disk, whose first MiB consists of ones.
async fn start(fixture: &Fixture) -> (Guest, Uuid) {
    let disk = fixture.disk();
    let id = disk.id;
    let spec = GuestSpec { disks: vec![disk], begins_paused: true, ..examples::guest_spec() };
    let guest = fixture.hypervisor.start(&spec).await.unwrap();
    guest.grow_disk(id, SIZE_BYTES).await.unwrap();
    (guest, id)
}

/// Writes through the guest's device.
async fn write(guest: &Guest, disk: Uuid, arguments: &str) {
    let device = format!("/machine/peripheral/{}/virtio-backend", qemu_json::disk_name(disk));
    let command = json!({ "command-line": format!("qemu-io -d {device} \"write -q {arguments}\"") });
    assert_eq!(guest.monitor().call("human-monitor-command", command).await.unwrap(), "");
}

async fn open(guest: &Guest, target: &str, backups: &[Uuid]) -> (Uuid, BackupView) {
    let id = Uuid::now_v7();
    let backups = backups.iter().copied().collect();
    let series = BackupSeries { target: target.to_owned(), backups, is_cloud_upgraded: true };
    (id, guest.open_backup_view(id, &series).await.unwrap())
}

/// Returns the first byte of each chunk, by its offset in MiB.
async fn collect(mut chunks: mpsc::Receiver<crate::backups::Chunk>) -> BTreeMap<u64, u8> {
    let mut first_bytes = BTreeMap::new();
    while let Some(chunk) = chunks.recv().await {
        first_bytes.insert(chunk.offset >> 20, chunk.data.map_or(0, |data| data[0]));
    }
    first_bytes
}

async fn read(view: &BackupView, disk: Uuid) -> BTreeMap<u64, u8> {
    let (sender, receiver) = mpsc::channel(8);
    view.read(disk, SIZE_BYTES, view.base(disk), sender).await.unwrap();
    collect(receiver).await
}

#[tokio::test]
#[ignore = "needs root, qemu-system-x86_64, qemu-img"]
async fn view_keeps_old_data_and_bitmaps_survive_only_a_clean_exit() {
    let fixture = Fixture::new().await;
    let (guest, disk) = start(&fixture).await;
    let (first, view) = open(&guest, "local", &[]).await;
    write(&guest, disk, "-z 0 64k").await;
    write(&guest, disk, "-P 7 2M 512").await;
    assert_eq!(read(&view, disk).await, [(0, 1), (1, 0), (2, 0), (3, 0)].into());

    // Neither a failed backup nor one to another target disturbs the bitmap.
    open(&guest, "local", &[first]).await;
    assert_eq!(open(&guest, "far", &[]).await.1.base(disk), None);
    guest.power_off().await.unwrap();
    let guest = fixture.hypervisor.start(guest.spec()).await.unwrap();
    let (second, view) = open(&guest, "local", &[first]).await;
    // The late cleanup of an earlier backup leaves this view open.
    guest.delete_snapshot(first).await.unwrap();
    assert_eq!(read(&view, disk).await, [(0, 0), (2, 7)].into());
    assert_eq!(guest.monitor().bitmaps(disk).await.unwrap().len(), 3);

    fixture.guest_dir(guest.spec().id).kill_processes().await.unwrap();
    guest.wait_for_exit().await;
    let guest = fixture.hypervisor.start(guest.spec()).await.unwrap();
    assert_eq!(open(&guest, "local", &[first, second]).await.1.base(disk), None);
}

#[tokio::test]
#[ignore = "needs root, qemu-system-x86_64, qemu-img"]
async fn stalled_upload_blocks_neither_writes_nor_a_resize() {
    let fixture = Fixture::new().await;
    let (guest, disk) = start(&fixture).await;
    for is_resized in [false, true] {
        let (_, view) = open(&guest, "local", &[]).await;
        let (sender, receiver) = mpsc::channel(1);
        let upload = async {
            let is_paused = |job: &qmp::JobInfo| job.status == JobStatus::Paused;
            while !guest.monitor().execute(QueryJobs {}).await.unwrap().iter().any(is_paused) {
                sleep(Duration::from_millis(10)).await;
            }
            write(&guest, disk, "-P 9 3M 512").await;
            if is_resized {
                guest.grow_disk(disk, 2 * SIZE_BYTES).await.unwrap();
            }
            collect(receiver).await
        };
        let backup = futures::future::join(view.read(disk, SIZE_BYTES, None, sender), upload);

        let (result, chunks) = timeout(Duration::from_secs(30), Box::pin(backup)).await.unwrap();

        assert_eq!(result.is_err(), is_resized, "{result:?}");
        if !is_resized {
            assert_eq!(chunks, [(0, 1), (1, 0), (2, 0), (3, 0)].into());
        }
    }
}

#[tokio::test]
#[ignore = "needs root, qemu-system-x86_64, qemu-img"]
async fn bitmaps_are_saved_only_once_all_nodes_were_upgraded() {
    let fixture = Fixture::new().await;
    let (mut guest, disk) = start(&fixture).await;
    for (is_cloud_upgraded, saved_count) in [(false, 0), (true, 1), (false, 1)] {
        let series = BackupSeries { target: "local".to_owned(), backups: [].into(), is_cloud_upgraded };
        guest.open_backup_view(Uuid::now_v7(), &series).await.unwrap();

        guest.power_off().await.unwrap();
        guest = fixture.hypervisor.start(guest.spec()).await.unwrap();

        assert_eq!(guest.monitor().bitmaps(disk).await.unwrap().len(), saved_count);
    }
}
