//! Volumes with the real tools of QEMU, on files of this test alone.

use std::process::Command;

use tempfile::TempDir;

use super::*;
use crate::metadata::records;

const MIB: u64 = 1 << 20;

/// A machine's data folder, with a copy of an image that is full of ones.
fn machine() -> (TempDir, Volumes, Cached) {
    let folder = tempfile::tempdir().unwrap();
    let disk = folder.path().join("images").join(Uuid::now_v7().to_string()).join("disk");
    fs::create_dir_all(disk.parent().unwrap()).unwrap();
    fs::write(&disk, [1_u8].repeat(1 << 20)).unwrap();
    let volumes = Volumes::new(folder.path()).unwrap();
    let copy = Cached { format: records::Format::Raw, disk: Some(disk), kernel: None, initrd: None };
    (folder, volumes, copy)
}

/// Reads or writes as a guest would. It fails where something else is read than what was named.
fn guest(disk: &Path, commands: &[&str]) {
    let mut tool = Command::new("qemu-io");
    for command in commands {
        tool.args(["-c", command]);
    }
    let output = tool.args(["-f", "qcow2"]).arg(disk).output().unwrap();
    let words = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && !words.contains("failed"), "{commands:?}: {output:?}");
}

fn snapshot(disk: &Path, name: Uuid) {
    let made =
        Command::new("qemu-img").args(["snapshot", "-c", &name.to_string()]).arg(disk).status().unwrap();
    assert!(made.success());
}

#[tokio::test]
#[ignore = "needs qemu-img, qemu-io"]
async fn volume_goes_on_from_its_image_also_when_its_folder_was_moved() {
    let (folder, volumes, copy) = machine();
    let id = Uuid::now_v7();
    let disk = volumes.ready(id, 4 * MIB, Some(&copy)).await.unwrap();
    let base = disk.base.unwrap().0;
    assert_eq!((disk.id, disk.is_read_only, Some(&base)), (id, false, copy.disk.as_ref()));
    guest(&disk.path, &["read -P 1 0 1M", "read -P 0 1M 3M", "write -P 2 0 64k"]);
    assert_eq!(fs::read(&base).unwrap(), [1_u8].repeat(1 << 20));
    assert_eq!(volumes.present().await.unwrap(), [id].into());
    let image = base.parent().and_then(Path::file_name).unwrap().to_str().unwrap().parse::<Uuid>().unwrap();
    assert_eq!(bases(folder.path()).unwrap(), [image].into());

    let elsewhere = tempfile::tempdir().unwrap();
    let moved = elsewhere.path().join("moved");
    fs::rename(folder.path(), &moved).unwrap();
    // Its image may be deleted by now, and nobody knows what it was.
    let disk = Volumes::new(&moved).unwrap().ready(id, 4 * MIB, None).await.unwrap();
    assert!(disk.path.starts_with(&moved) && disk.base.unwrap().0.starts_with(&moved));
    guest(&disk.path, &["read -P 2 0 64k", "read -P 1 64k 64k"]);
}

#[tokio::test]
#[ignore = "needs qemu-img, qemu-io"]
async fn volume_that_is_there_is_never_made_anew() {
    let (_folder, volumes, copy) = machine();
    let id = Uuid::now_v7();
    let both = tokio::join!(volumes.ready(id, MIB, Some(&copy)), volumes.ready(id, MIB, Some(&copy)));
    let disk = both.0.unwrap();
    both.1.unwrap();
    guest(&disk.path, &["write -P 3 0 64k"]);
    volumes.make(id, MIB, None).await.unwrap();
    guest(&disk.path, &["read -P 3 0 64k"]);
    assert!(volumes.base(id).unwrap().is_some());
}

#[tokio::test]
#[ignore = "needs qemu-img, qemu-io"]
async fn volume_whose_data_is_missing_is_not_taken_for_a_new_one() {
    let (_folder, volumes, copy) = machine();
    let id = Uuid::now_v7();
    assert!(volumes.has_lost(id).unwrap());
    volumes.begin(id).unwrap();
    assert!(!volumes.has_lost(id).unwrap(), "its process may have ended before it was made");
    let disk = volumes.ready(id, MIB, Some(&copy)).await.unwrap();
    volumes.end(id).unwrap();
    assert!(!volumes.has_lost(id).unwrap());
    fs::remove_file(disk.path).unwrap();
    assert!(volumes.has_lost(id).unwrap());
}

#[tokio::test]
#[ignore = "needs qemu-img, qemu-io"]
async fn disk_with_what_others_have_written_can_be_made_anew_before_it_is_used() {
    let (_folder, volumes, copy) = machine();
    let [other, id] = [(); 2].map(|()| Uuid::now_v7());
    let template = volumes.ready(other, MIB, Some(&copy)).await.unwrap().path;
    guest(&template, &["write -P 6 0 64k"]);
    volumes.fill(id, File::open(template).unwrap(), &copy).await.unwrap();
    let disk = volumes.ready(id, MIB, None).await.unwrap().path;
    guest(&disk, &["read -P 6 0 64k"]);
    volumes.begin_anew(id).unwrap();
    assert!(!volumes.has_lost(id).unwrap());
    volumes.ready(id, MIB, Some(&copy)).await.unwrap();
    guest(&disk, &["read -P 1 0 64k"]);
}

#[tokio::test]
#[ignore = "needs qemu-img, qemu-io"]
async fn volume_grows_and_goes_back_to_a_snapshot() {
    let (_folder, volumes, copy) = machine();
    let (id, name) = (Uuid::now_v7(), Uuid::now_v7());
    let disk = volumes.ready(id, MIB, Some(&copy)).await.unwrap().path;
    guest(&disk, &["write -P 4 0 64k"]);
    snapshot(&disk, name);
    volumes.ready(id, 2 * MIB, Some(&copy)).await.unwrap();
    guest(&disk, &["read -P 0 1M 1M", "write -P 5 0 64k", "write -P 5 1M 1M"]);
    volumes.restore(id, name).await.unwrap();
    guest(&disk, &["read -P 4 0 64k", "read -P 1 64k 64k", "read -P 0 1M 1M"]);
    for _ in 0..2 {
        volumes.delete_snapshot(id, name).await.unwrap();
    }
    let gone = volumes.restore(id, name).await.unwrap_err();
    assert!(matches!(gone, VolumeError::NoSnapshot(_)) && gone.is_lasting(), "{gone:?}");
}

#[tokio::test]
#[ignore = "needs qemu-img, qemu-io"]
async fn header_that_a_guest_has_changed_is_not_believed() {
    let (folder, volumes, _) = machine();
    let id = Uuid::now_v7();
    let disk = volumes.ready(id, MIB, None).await.unwrap().path;
    let mut data = fs::read(&disk).unwrap();
    // Its data is said to be in another file.
    data[79] |= 4;
    fs::write(&disk, data).unwrap();
    let refused = volumes.grow(id, 2 * MIB).await.unwrap_err();
    assert!(matches!(refused, VolumeError::Header(Refusal::Elsewhere)), "{refused:?}");
    for _ in 0..2 {
        volumes.delete(id).await.unwrap();
        volumes.delete_snapshot(id, Uuid::now_v7()).await.unwrap();
    }
    assert_eq!(fs::read_dir(folder.path().join("volumes")).unwrap().count(), 0);
}
