//! Tests of volumes with the real QEMU tools, in temporary directories.

use std::process::Command;

use tempfile::TempDir;

use super::*;
use crate::metadata::records;

const MIB: u64 = 1 << 20;

/// Creates a data directory with a cached 1 MiB image in which every byte is 1.
pub(super) fn setup() -> (TempDir, Volumes, CachedImage) {
    let dir = tempfile::tempdir().unwrap();
    let disk = dir.path().join("images").join(Uuid::now_v7().to_string()).join("disk");
    fs::create_dir_all(disk.parent().unwrap()).unwrap();
    fs::write(&disk, [1_u8].repeat(1 << 20)).unwrap();
    let volumes = Volumes::new(dir.path()).unwrap();
    let cached = CachedImage { format: records::Format::Raw, disk: Some(disk), kernel: None, initrd: None };
    (dir, volumes, cached)
}

/// Runs `qemu-io` commands on a disk in place of a guest. Panics if a read does not match its pattern.
pub(super) fn guest_io(disk: &Path, commands: &[&str]) {
    let mut tool = Command::new("qemu-io");
    for command in commands {
        tool.args(["-c", command]);
    }
    let output = tool.args(["-f", "qcow2"]).arg(disk).output().unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && !stdout.contains("failed"), "{commands:?}: {output:?}");
}

fn snapshot(disk: &Path, name: Uuid) {
    let status =
        Command::new("qemu-img").args(["snapshot", "-c", &name.to_string()]).arg(disk).status().unwrap();
    assert!(status.success());
}

#[tokio::test]
#[ignore = "needs qemu-img, qemu-io"]
async fn backing_image_is_found_after_data_dir_moves() {
    let (dir, volumes, cached) = setup();
    let id = Uuid::now_v7();
    let disk = volumes.ensure(id, 4 * MIB, Some(&cached)).await.unwrap();
    let base = disk.base.unwrap().0;
    assert_eq!((disk.id, disk.is_read_only, Some(&base)), (id, false, cached.disk.as_ref()));
    guest_io(&disk.path, &["read -P 1 0 1M", "read -P 0 1M 3M", "write -P 2 0 64k"]);
    assert_eq!(fs::read(&base).unwrap(), [1_u8].repeat(1 << 20));
    assert_eq!(volumes.list().await.unwrap(), [id].into());
    let image = base.parent().and_then(Path::file_name).unwrap().to_str().unwrap().parse::<Uuid>().unwrap();
    assert_eq!(backing_image_ids(dir.path()).unwrap(), [image].into());

    let other_dir = tempfile::tempdir().unwrap();
    let new_path = other_dir.path().join("moved");
    fs::rename(dir.path(), &new_path).unwrap();
    // Pass no base, as when the image's record has been deleted.
    let disk = Volumes::new(&new_path).unwrap().ensure(id, 4 * MIB, None).await.unwrap();
    assert!(disk.path.starts_with(&new_path) && disk.base.unwrap().0.starts_with(&new_path));
    guest_io(&disk.path, &["read -P 2 0 64k", "read -P 1 64k 64k"]);
}

#[tokio::test]
#[ignore = "needs qemu-img, qemu-io"]
async fn existing_volume_is_never_recreated() {
    let (_dir, volumes, cached) = setup();
    let id = Uuid::now_v7();
    let results =
        tokio::join!(volumes.ensure(id, MIB, Some(&cached)), volumes.ensure(id, MIB, Some(&cached)));
    let disk = results.0.unwrap();
    results.1.unwrap();
    guest_io(&disk.path, &["write -P 3 0 64k"]);
    volumes.create_volume(id, MIB, None).await.unwrap();
    guest_io(&disk.path, &["read -P 3 0 64k"]);
    assert!(volumes.backing_image(id).unwrap().is_some());
}

#[tokio::test]
#[ignore = "needs qemu-img, qemu-io"]
async fn missing_file_counts_as_lost_unless_being_created() {
    let (_dir, volumes, cached) = setup();
    let id = Uuid::now_v7();
    assert!(volumes.is_lost(id).unwrap());
    volumes.mark_creating(id).unwrap();
    assert!(!volumes.is_lost(id).unwrap(), "the process may have exited before creating the file");
    let disk = volumes.ensure(id, MIB, Some(&cached)).await.unwrap();
    volumes.clear_markers(id).unwrap();
    assert!(!volumes.is_lost(id).unwrap());
    fs::remove_file(disk.path).unwrap();
    assert!(volumes.is_lost(id).unwrap());
}

#[tokio::test]
#[ignore = "needs qemu-img, qemu-io"]
async fn unused_template_copy_can_be_recreated_from_image() {
    let (_dir, volumes, cached) = setup();
    let template_id = Uuid::now_v7();
    let id = Uuid::now_v7();
    let template = volumes.ensure(template_id, MIB, Some(&cached)).await.unwrap().path;
    guest_io(&template, &["write -P 6 0 64k"]);
    volumes.create_from_file(id, File::open(template).unwrap(), &cached).await.unwrap();
    let disk = volumes.ensure(id, MIB, None).await.unwrap().path;
    guest_io(&disk, &["read -P 6 0 64k"]);
    volumes.restart_creation(id).unwrap();
    assert!(!volumes.is_lost(id).unwrap());
    volumes.ensure(id, MIB, Some(&cached)).await.unwrap();
    guest_io(&disk, &["read -P 1 0 64k"]);
}

#[tokio::test]
#[ignore = "needs qemu-img, qemu-io"]
async fn restore_reverts_content_and_keeps_grown_size() {
    let (_dir, volumes, cached) = setup();
    let id = Uuid::now_v7();
    let name = Uuid::now_v7();
    let disk = volumes.ensure(id, MIB, Some(&cached)).await.unwrap().path;
    guest_io(&disk, &["write -P 4 0 64k"]);
    snapshot(&disk, name);
    volumes.ensure(id, 2 * MIB, Some(&cached)).await.unwrap();
    guest_io(&disk, &["read -P 0 1M 1M", "write -P 5 0 64k", "write -P 5 1M 1M"]);
    volumes.restore(id, name).await.unwrap();
    guest_io(&disk, &["read -P 4 0 64k", "read -P 1 64k 64k", "read -P 0 1M 1M"]);
    for _ in 0..2 {
        volumes.delete_snapshot(id, name).await.unwrap();
    }
    let error = volumes.restore(id, name).await.unwrap_err();
    assert!(matches!(error, VolumeError::NoSnapshot(_)) && error.is_permanent(), "{error:?}");
}

#[tokio::test]
#[ignore = "needs qemu-img, qemu-io"]
async fn tampered_header_is_rejected() {
    let (dir, volumes, _) = setup();
    let id = Uuid::now_v7();
    let disk = volumes.ensure(id, MIB, None).await.unwrap().path;
    let mut data = fs::read(&disk).unwrap();
    // Set the "external data file" feature bit.
    data[79] |= 4;
    fs::write(&disk, data).unwrap();
    let error = volumes.grow(id, 2 * MIB).await.unwrap_err();
    assert!(matches!(error, VolumeError::Header(InvalidImage::ExternalData)), "{error:?}");
    for _ in 0..2 {
        volumes.delete(id).await.unwrap();
        volumes.delete_snapshot(id, Uuid::now_v7()).await.unwrap();
    }
    assert_eq!(fs::read_dir(dir.path().join("volumes")).unwrap().count(), 0);
}

#[tokio::test]
#[ignore = "needs qemu-img, qemu-io"]
async fn bitmaps_survive_resize_but_not_crash_or_rollback() {
    let (_dir, volumes, _cached) = setup();
    let id = Uuid::now_v7();
    let path = volumes.ensure(id, MIB, None).await.unwrap().path;
    let try_add_bitmap = || {
        let mut command = Command::new("qemu-img");
        command.args(["bitmap", "--add"]).arg(&path).arg("changes").output().unwrap().status.success()
    };
    snapshot(&path, id);
    assert!(try_add_bitmap());
    volumes.grow(id, 2 * MIB).await.unwrap();
    assert!(!try_add_bitmap(), "the bitmap still exists");

    Command::new("qemu-io").args(["-c", "sigraise 9"]).arg(&path).status().unwrap();
    volumes.grow(id, 3 * MIB).await.unwrap();
    assert!(try_add_bitmap());

    volumes.restore(id, id).await.unwrap();
    assert!(try_add_bitmap());
}

#[tokio::test]
#[ignore = "needs qemu-img, qemu-io"]
async fn promotion_and_recreation_remove_sync_id() {
    let (_dir, volumes, _cached) = setup();
    let id = Uuid::now_v7();
    let state = ReplicaState { start_version: 7, sync_id: Some(Uuid::now_v7()), is_incomplete: true };
    volumes.set_replica_state(id, state).await.unwrap();
    assert_eq!(volumes.replica_state(id).unwrap(), Some(state));
    // Older releases write only the version.
    fs::write(volumes.replica_marker(id), "7").unwrap();
    assert_eq!(volumes.replica_state(id).unwrap().unwrap().sync_id, None);

    volumes.clear_markers(id).unwrap();
    assert_eq!(volumes.replica_state(id).unwrap(), None);
    assert!(!volumes.has_trusted_bitmaps(id).unwrap());
    volumes.trust_new_bitmaps(id).await.unwrap();
    volumes.clear_markers(id).unwrap();
    assert!(volumes.has_trusted_bitmaps(id).unwrap());
    assert!(!volumes.is_copied_since(id, 0));
}
