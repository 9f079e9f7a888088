//! Tests of volumes in a pool. Renaming the pool's directory stands for unmounting it.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::mpsc::sync_channel,
};

use metadata_store::Version;
use photon_runtime::errors::chain;
use uuid::Uuid;

use super::*;
use crate::{
    metadata::records::HostRecord,
    volumes::{
        TrashEntry, VolumeError, Volumes, backing_image_ids,
        tests::{guest_io, setup},
    },
};

const POOL: &str = "fast";
const MIB: u64 = 1 << 20;

/// Opens a node's volumes with one pool, as a new process does.
fn start(data_dir: &Path, node: &str, path: &Path) -> Volumes {
    fs::create_dir_all(path).unwrap();
    let config = PoolConfig { path: path.to_owned(), disk_gib: None, require_mount: false };
    let volumes =
        Volumes::new(data_dir).unwrap().with_pools(node, &[(POOL.to_owned(), config)].into()).unwrap();
    probe(&volumes);
    volumes.in_pool(POOL)
}

/// Runs one round of the monitor.
fn probe(volumes: &Volumes) -> Option<PoolProblem> {
    let directory = &volumes.pools.directories[POOL];
    directory.collect_garbage().unwrap();
    let state = directory.probe();
    volumes.pools.set_state(POOL, state.clone());
    state.err()
}

fn pool_files(volumes: &Volumes) -> Vec<PathBuf> {
    assert_eq!(probe(volumes), None);
    let entries = fs::read_dir(&volumes.pools.directories[POOL].path).unwrap();
    entries
        .map(|entry| entry.unwrap().path())
        .filter(|path| !path.ends_with("owner") && !path.ends_with(".probe"))
        .collect()
}

#[tokio::test]
#[ignore = "needs qemu-img, qemu-io"]
async fn unmounted_or_removed_pool_keeps_its_volumes() {
    let (dir, without_pool, image) = setup();
    let mount = dir.path().join("mount");
    let drive = dir.path().join("drive");
    let volumes = start(dir.path(), "a", &mount);
    let id = Uuid::now_v7();
    let deleted = Uuid::now_v7();
    volumes.mark_creating(id).unwrap();
    let disk = volumes.ensure(id, MIB, Some(&image)).await.unwrap();
    volumes.ensure(deleted, MIB, None).await.unwrap();
    guest_io(&disk.path, &["write -P 2 0 64k"]);

    fs::rename(&mount, &drive).unwrap();
    fs::create_dir(&mount).unwrap();
    volumes.delete(deleted).await.unwrap();
    // Before and after the probe notices it.
    for _ in 0..2 {
        let error = volumes.ensure(id, MIB, Some(&image)).await.unwrap_err();
        assert!(!error.is_permanent() && chain(&error).to_string().contains("may not be mounted"));
        volumes.ensure(Uuid::now_v7(), MIB, None).await.unwrap_err();
        assert_eq!(probe(&volumes), Some(PoolProblem::MissingDirectory));
    }
    assert_eq!(fs::read_dir(&mount).unwrap().count(), 0);
    assert_eq!(backing_image_ids(dir.path()).unwrap().len(), 1);
    assert!(matches!(without_pool.ensure(id, MIB, None).await, Err(VolumeError::NoPool(_))));

    let volumes = start(dir.path(), "a", &drive);
    let disk = volumes.ensure(id, 2 * MIB, None).await.unwrap();
    guest_io(&disk.path, &["read -P 2 0 64k", "read -P 1 64k 64k"]);
    volumes.delete(id).await.unwrap();
    assert!(pool_files(&volumes).is_empty());
}

#[tokio::test]
#[ignore = "needs qemu-img, qemu-io"]
async fn missing_file_is_not_recreated() {
    let dir = tempfile::tempdir().unwrap();
    let volumes = start(dir.path(), "a", &dir.path().join("pool"));
    let id = Uuid::now_v7();
    volumes.ensure(id, MIB, None).await.unwrap();
    fs::remove_file(&pool_files(&volumes)[0]).unwrap();
    assert!(matches!(volumes.ensure(id, MIB, None).await, Err(VolumeError::NotInPool(_))));
    volumes.delete_snapshot(id, Uuid::now_v7()).await.unwrap();
    assert!(pool_files(&volumes).is_empty());
}

#[tokio::test]
#[ignore = "needs qemu-img, qemu-io"]
async fn nodes_that_share_a_path_keep_separate_files() {
    let dir = tempfile::tempdir().unwrap();
    let shared = dir.path().join("nfs");
    let source = start(&dir.path().join("a"), "a", &shared);
    let destination = start(&dir.path().join("b"), "b", &shared);
    let other_cloud = start(&dir.path().join("other"), "b", &shared);
    let id = Uuid::now_v7();
    source.ensure(id, MIB, None).await.unwrap();
    let disk = destination.ensure(id, MIB, None).await.unwrap();
    guest_io(&disk.path, &["write -P 3 0 64k"]);

    source.delete(id).await.unwrap();
    other_cloud.delete(id).await.unwrap();

    assert!(pool_files(&source).is_empty());
    assert_eq!(probe(&other_cloud), Some(PoolProblem::Foreign));
    guest_io(&disk.path, &["read -P 3 0 64k"]);
}

#[tokio::test]
#[ignore = "needs qemu-img, qemu-io"]
async fn reinstalled_node_recovers_unambiguous_volumes() {
    let (dir, _, image) = setup();
    let path = dir.path().join("pool");
    let volumes = start(dir.path(), "a", &path);
    let id = Uuid::now_v7();
    let disk = volumes.ensure(id, MIB, Some(&image)).await.unwrap();
    guest_io(&disk.path, &["write -P 4 0 64k"]);
    let ambiguous = Uuid::now_v7();
    volumes.ensure(ambiguous, MIB, None).await.unwrap();
    volumes.put_in_trash(TrashEntry { is_deleted: false, revision: Version(1), id: ambiguous }).unwrap();
    volumes.ensure(ambiguous, MIB, None).await.unwrap();
    let file_count = pool_files(&volumes).len();

    fs::remove_dir_all(volumes.dir()).unwrap();
    let volumes = start(dir.path(), "a", &path);
    assert_eq!(probe(&volumes), Some(PoolProblem::Foreign));
    fs::remove_file(path.join("fast@a/owner")).unwrap();

    assert_eq!(pool_files(&volumes).len(), file_count);
    assert_eq!(volumes.list().await.unwrap(), [id].into());
    assert_eq!(volumes.ensure(id, MIB, None).await.unwrap().base, disk.base);
    guest_io(&disk.path, &["read -P 4 0 64k"]);
}

#[tokio::test]
#[ignore = "needs qemu-img, qemu-io"]
async fn trash_stays_in_its_pool() {
    let dir = tempfile::tempdir().unwrap();
    let volumes = start(dir.path(), "a", &dir.path().join("pool"));
    let id = Uuid::now_v7();
    let disk = volumes.ensure(id, MIB, None).await.unwrap();
    guest_io(&disk.path, &["write -P 5 0 1M"]);
    let files = pool_files(&volumes);
    let entry = TrashEntry { is_deleted: true, revision: Version(1), id };
    volumes.put_in_trash(entry).unwrap();
    volumes.delete(id).await.unwrap();
    assert_eq!(pool_files(&volumes), files);
    assert_ne!(volumes.trash().unwrap()[0].1, 0);
    assert!(volumes.in_pool("").trash().unwrap().is_empty());

    volumes.undelete(id).unwrap();
    guest_io(&disk.path, &["read -P 5 0 1M"]);
    volumes.put_in_trash(entry).unwrap();
    volumes.purge(entry).unwrap();
    assert!(pool_files(&volumes).is_empty());
}

#[tokio::test]
#[ignore = "needs qemu-img, qemu-io"]
async fn unpublished_files_are_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("pool");
    let volumes = start(dir.path(), "a", &path);
    let id = Uuid::now_v7();
    drop(volumes.stage(id, MIB).await.unwrap());
    let interrupted = volumes.stage(id, MIB).await.unwrap();
    let volumes = start(dir.path(), "a", &path);
    volumes.commit(interrupted).await.unwrap_err();
    assert!(pool_files(&volumes).is_empty());

    volumes.ensure(id, MIB, None).await.unwrap();
    let files = pool_files(&volumes);
    let duplicate = volumes.stage(id, MIB).await.unwrap();
    volumes.commit(duplicate).await.unwrap();
    assert_eq!(pool_files(&volumes), files);
}

#[tokio::test]
#[ignore = "needs qemu-img, qemu-io"]
async fn hung_operation_is_abandoned() {
    let dir = tempfile::tempdir().unwrap();
    let volumes = start(dir.path(), "a", &dir.path().join("pool"));
    let pools = volumes.pools.clone();
    let (_release, released) = sync_channel::<()>(0);
    let hang = move || {
        pools.set_state(POOL, Err(PoolProblem::Unresponsive));
        released.recv().map_err(io::Error::other)
    };
    let error = volumes.pools.run(POOL, hang).await.unwrap_err();
    assert_eq!(error.to_string(), "storage pool fast does not respond");
    volumes.in_pool("").ensure(Uuid::now_v7(), MIB, None).await.unwrap();
}

#[tokio::test]
#[ignore = "needs qemu-img, qemu-io"]
async fn report_shows_a_failed_write_and_a_lost_file() {
    let (dir, _, _) = setup();
    let volumes = start(dir.path(), "a", &dir.path().join("mount"));
    let id = Uuid::now_v7();
    volumes.ensure(id, MIB, None).await.unwrap();
    volumes.verify_readable(id, &|_, _| ()).await.unwrap();
    let report = || volumes.pools.describe(&HostRecord::default()).pools.remove(POOL).unwrap();

    let probe_file = volumes.pools.directories[POOL].path.join(".probe");
    fs::remove_file(&probe_file).unwrap();
    fs::create_dir(&probe_file).unwrap();
    volumes.verify_readable(id, &|_, _| ()).await.unwrap_err();
    probe(&volumes);
    assert!(report().problem.unwrap().starts_with("cannot be written"));

    fs::remove_dir(probe_file).unwrap();
    fs::remove_file(&pool_files(&volumes)[0]).unwrap();
    probe(&volumes);
    assert_eq!((report().problem, report().lost_volumes), (None, [id].into()));
}
