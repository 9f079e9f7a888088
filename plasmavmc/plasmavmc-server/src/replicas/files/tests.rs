//! Tests of when volume files are kept or deleted.

use std::time::Duration;

use metadata_store::{EmbeddedStore, encode};
use photon_records::{BackupHolds, unix_ms};
use plasmavmc_placement::Resources;
use plasmavmc_proto::v1::{CreateSnapshotRequest, CreateVolumeRequest};
use tempfile::TempDir;

use super::*;
use crate::{
    editor::{AdoptVolume, Author, CreateVolume, DeleteVolume},
    hosts::Hosts,
    metadata::{
        NAMESPACE, ServiceStore,
        records::{HostRecord, SnapshotRecord, SnapshotState},
    },
    replicas::ReleaseTimes,
    volumes::ReplicaState,
};

const PROJECT: &str = "shop";

/// The files of node `host-1`, with an embedded metadata store.
struct Fixture {
    files: Files,
    author: Author,
    _dir: TempDir,
}

impl Fixture {
    async fn new() -> Self {
        let dir = TempDir::new().unwrap();
        let store_path = dir.path().join("metadata");
        let store = EmbeddedStore::open(&store_path, NAMESPACE, Duration::from_secs(20)).await.unwrap();
        let store = ServiceStore::over(Arc::new(store));
        let editor = Editor::new(store.clone(), Hosts::follow(&store, Arc::new(|_| false)));
        let volumes = Volumes::new(dir.path()).unwrap();
        let files = Files { node: "host-1".into(), editor, volumes, locks: VolumeLocks::default() };
        let fixture =
            Self { files, author: Author { is_operator: false, name: "ada".to_owned() }, _dir: dir };
        let value = encode(&HostRecord {
            capacity: Resources { disk_gib: 100, ..Resources::default() },
            ..HostRecord::default()
        })
        .unwrap();
        fixture.write(vec![Write::Put { key: keys::host("host-1"), value }]).await;
        fixture
    }

    async fn write(&self, writes: Vec<Write>) {
        self.files.editor.store().commit(Commit { writes, ..Commit::default() }).await.unwrap();
    }

    /// Creates a volume whose data is on this node.
    async fn create_volume(&self) -> Uuid {
        let request = CreateVolumeRequest { size_bytes: 1 << 30, ..CreateVolumeRequest::default() };
        let create = CreateVolume { request: &request };
        let ((id, record), _) = self.files.editor.edit(PROJECT, &self.author, &create).await.unwrap();
        let record = VolumeRecord { machine: Some("host-1".to_owned()), ..record };
        let key = keys::object(Kind::Volume, PROJECT, id);
        let value = encode(&record).unwrap();
        self.write(vec![Write::Put { key, value }]).await;
        self.files.volumes.ensure(id, 1 << 20, None).await.unwrap();
        id
    }

    /// Processes the volume's deletion record, if any, and returns whether its file still exists.
    async fn survives_discard(&self, id: Uuid) -> bool {
        self.files.discard(id, async { Ok(()) }).await.unwrap();
        self.files.volumes.exists(id).unwrap()
    }

    async fn orphans(&self) -> BTreeSet<Uuid> {
        self.files.find_orphans(&BTreeSet::new()).await.unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs qemu-img"]
async fn file_without_deletion_record_is_kept() {
    let fixture = Fixture::new().await;
    let lost = fixture.create_volume().await;
    let deleted = fixture.create_volume().await;
    assert_eq!(fixture.orphans().await, BTreeSet::new());
    // As in a database that was restored from an older backup.
    let lost_keys = [keys::object(Kind::Volume, PROJECT, lost), keys::project_index(lost)];
    fixture.write(lost_keys.map(|key| Write::Delete { key }).into()).await;
    let delete = DeleteVolume { id: deleted, expected: Version::ABSENT };
    fixture.files.editor.edit(PROJECT, &fixture.author, &delete).await.unwrap();
    assert_eq!(fixture.orphans().await, [lost].into());
    assert_eq!(
        [fixture.survives_discard(lost).await, fixture.survives_discard(deleted).await],
        [true, false]
    );
    assert_eq!(
        fixture.files.deletion_record(deleted).await.unwrap(),
        None,
        "the deletion record should be removed"
    );
    assert_eq!(fixture.orphans().await, [lost].into());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs qemu-img"]
async fn returned_volume_survives_stale_deletion() {
    let fixture = Fixture::new().await;
    let id = fixture.create_volume().await;
    let value = encode(&DeletionRecord { copied_since: None }).unwrap();
    fixture.write(vec![Write::Put { key: keys::deletion("host-1", id), value }]).await;
    assert!(fixture.survives_discard(id).await);
    assert_eq!(fixture.files.deletion_record(id).await.unwrap(), None);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs qemu-img"]
async fn cancelled_move_deletes_only_its_own_copy() {
    let fixture = Fixture::new().await;
    let Files { editor, volumes, .. } = &fixture.files;
    let sole_copy = fixture.create_volume().await;
    let partial = fixture.create_volume().await;
    for (id, start_version) in [(sole_copy, 6), (partial, 7)] {
        volumes
            .set_replica_state(id, ReplicaState { start_version, ..ReplicaState::default() })
            .await
            .unwrap();
        let record: VolumeRecord = editor.get(Kind::Volume, PROJECT, id).await.unwrap().record;
        let value = encode(&VolumeRecord { machine: Some("host-2".to_owned()), ..record }).unwrap();
        let deletion = encode(&DeletionRecord { copied_since: Some(7) }).unwrap();
        let deletion = Write::Put { key: keys::deletion("host-1", id), value: deletion };
        fixture
            .write(vec![Write::Put { key: keys::object(Kind::Volume, PROJECT, id), value }, deletion])
            .await;
    }
    assert_eq!(
        [fixture.survives_discard(sole_copy).await, fixture.survives_discard(partial).await],
        [true, false]
    );
    fixture.files.publish(&fixture.orphans().await).await.unwrap();
    let adopt =
        async |id| editor.edit(PROJECT, &fixture.author, &AdoptVolume { id, node: "host-1", name: "" }).await;
    assert!(matches!(adopt(partial).await, Err(EditError::NotAnOrphan { .. })));
    adopt(sole_copy).await.unwrap();
    assert!(fixture.files.is_assigned_here(sole_copy).await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs qemu-img"]
async fn deleted_volume_is_kept_for_backup_until_space_is_low() {
    let fixture = Fixture::new().await;
    let Files { editor, volumes, .. } = &fixture.files;
    let ids = [fixture.create_volume().await, fixture.create_volume().await];
    let holds = BackupHolds::new(editor.store(), keys::PREFIX);
    holds.create("nightly", "/backups", unix_ms()).await.unwrap();
    let home = editor.store().fetch(&keys::project_index(ids[0])).await.unwrap();
    for id in ids {
        editor.edit(PROJECT, &fixture.author, &DeleteVolume { id, expected: Version::ABSENT }).await.unwrap();
        assert!(!fixture.survives_discard(id).await);
    }
    fixture.write(vec![Write::Put { key: home.key, value: home.value }]).await;
    for (free_bytes, is_lost) in [(1 << 39, false), (0, true)] {
        fixture.files.review_trash((free_bytes, 1 << 40), &mut ReleaseTimes::new()).await.unwrap();
        assert_eq!(ids.map(|id| volumes.exists(id).unwrap()), [true, false]);
        assert_eq!(volumes.trash().unwrap().is_empty(), is_lost);
        assert_eq!(holds.list().await.unwrap().0[0].is_incomplete, is_lost);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs qemu-img"]
async fn returned_file_is_set_aside_only_for_a_lost_snapshot() {
    let fixture = Fixture::new().await;
    let Files { editor, volumes, .. } = &fixture.files;
    let mut lost = Uuid::nil();
    for state in [SnapshotState::Ready, SnapshotState::Failed] {
        let id = fixture.create_volume().await;
        lost = Uuid::now_v7();
        volumes.snapshot(id, lost).await.unwrap();
        let volume: VolumeRecord = editor.get(Kind::Volume, PROJECT, id).await.unwrap().record;
        let volume =
            VolumeRecord { machine: Some("host-2".to_owned()), twin: Some("host-1".to_owned()), ..volume };
        let snapshot = crate::spec::new_snapshot(&CreateSnapshotRequest::default()).unwrap();
        let snapshot = SnapshotRecord { volumes: [id].into(), state, ..snapshot };
        let owner = editor.store().fetch(&keys::project_index(id)).await.unwrap();
        fixture
            .write(vec![
                Write::Put { key: keys::object(Kind::Volume, PROJECT, id), value: encode(&volume).unwrap() },
                Write::Put {
                    key: keys::object(Kind::Snapshot, PROJECT, lost),
                    value: encode(&snapshot).unwrap(),
                },
                Write::Put { key: keys::project_index(lost), value: owner.value },
            ])
            .await;

        fixture.orphans().await;

        assert_eq!(volumes.exists(id).unwrap(), state == SnapshotState::Ready);
    }
    let orphans = Vec::from_iter(fixture.orphans().await);
    assert_eq!(orphans.len(), 1);
    assert_eq!(fixture.files.lost_snapshots_in(orphans[0]).await.unwrap(), [lost].into());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs qemu-img"]
async fn replaced_replica_is_an_orphan_until_its_successor_is_complete() {
    let fixture = Fixture::new().await;
    let id = fixture.create_volume().await;
    fixture.files.volumes.set_replica_state(id, ReplicaState::default()).await.unwrap();

    fixture.files.keep_as_previous(id).await.unwrap();
    assert_eq!(fixture.orphans().await.len(), 1);
    fixture.files.delete_previous(id).await.unwrap();

    assert_eq!(fixture.files.volumes.list().await.unwrap(), BTreeSet::new());
}
