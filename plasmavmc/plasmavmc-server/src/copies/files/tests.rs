//! What stays of volumes, and what does not.

use std::time::Duration;

use metadata_store::{EmbeddedStore, encode};
use photon_records::{BackupHolds, unix_ms};
use plasmavmc_placement::Resources;
use plasmavmc_proto::v1::CreateVolumeRequest;
use tempfile::TempDir;

use super::*;
use crate::{
    copies::Released,
    editor::{AdoptVolume, Author, CreateVolume, DeleteVolume},
    hosts::Hosts,
    metadata::{NAMESPACE, ServiceStore, records::HostRecord},
};

const PROJECT: &str = "shop";

/// `host-1` with all records.
struct Site {
    files: Files,
    author: Author,
    _folder: TempDir,
}

impl Site {
    async fn new() -> Self {
        let folder = TempDir::new().unwrap();
        let place = folder.path().join("metadata");
        let store = EmbeddedStore::open(&place, NAMESPACE, Duration::from_secs(20)).await.unwrap();
        let store = ServiceStore::over(Arc::new(store));
        let editor = Editor::new(store.clone(), Hosts::follow(&store, Arc::new(|_| false)));
        let volumes = Volumes::new(folder.path()).unwrap();
        let files = Files { machine: "host-1".into(), editor, volumes };
        let site =
            Self { files, author: Author { is_operator: false, name: "ada".to_owned() }, _folder: folder };
        let value = encode(&HostRecord {
            capacity: Resources { disk_gib: 100, ..Resources::default() },
            ..HostRecord::default()
        })
        .unwrap();
        site.write(vec![Write::Put { key: keys::host("host-1"), value }]).await;
        site
    }

    async fn write(&self, writes: Vec<Write>) {
        self.files.editor.store().commit(Commit { writes, ..Commit::default() }).await.unwrap();
    }

    /// A volume whose data is here.
    async fn volume(&self) -> Uuid {
        let request = CreateVolumeRequest { size_bytes: 1 << 30, ..CreateVolumeRequest::default() };
        let create = CreateVolume { request: &request };
        let ((id, record), _) = self.files.editor.edit(PROJECT, &self.author, &create).await.unwrap();
        let record = VolumeRecord { machine: Some("host-1".to_owned()), ..record };
        let (key, value) = (keys::object(Kind::Volume, PROJECT, id), encode(&record).unwrap());
        self.write(vec![Write::Put { key, value }]).await;
        self.files.volumes.ready(id, 1 << 20, None).await.unwrap();
        id
    }

    /// Follows the order to delete a volume, if there is one. Returns whether its file is there afterwards.
    async fn keeps(&self, id: Uuid) -> bool {
        self.files.discard(id, async { Ok(()) }).await.unwrap();
        self.files.volumes.has(id).unwrap()
    }

    async fn unknown(&self) -> BTreeSet<Uuid> {
        self.files.unknown(&BTreeSet::new()).await.unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs qemu-img"]
async fn file_whose_record_has_vanished_without_an_order_stays() {
    let site = Site::new().await;
    let [lost, deleted] = [site.volume().await, site.volume().await];
    assert_eq!(site.unknown().await, BTreeSet::new());
    // As in a database that was restored from an older backup.
    let gone = [keys::object(Kind::Volume, PROJECT, lost), keys::home(lost)];
    site.write(gone.map(|key| Write::Delete { key }).into()).await;
    let delete = DeleteVolume { id: deleted, expected: Version::ABSENT };
    site.files.editor.edit(PROJECT, &site.author, &delete).await.unwrap();
    assert_eq!(site.unknown().await, [lost].into());
    assert_eq!([site.keeps(lost).await, site.keeps(deleted).await], [true, false]);
    assert_eq!(site.files.order(deleted).await.unwrap(), None, "it was followed");
    assert_eq!(site.unknown().await, [lost].into());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs qemu-img"]
async fn volume_that_has_come_back_outlives_an_order() {
    let site = Site::new().await;
    let id = site.volume().await;
    let value = encode(&DeletionRecord { copied_since: None }).unwrap();
    site.write(vec![Write::Put { key: keys::deletion("host-1", id), value }]).await;
    assert!(site.keeps(id).await);
    assert_eq!(site.files.order(id).await.unwrap(), None);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs qemu-img"]
async fn cancelled_move_deletes_only_its_own_copy_and_the_other_file_is_adopted() {
    let site = Site::new().await;
    let Files { editor, volumes, .. } = &site.files;
    let [only, partial] = [site.volume().await, site.volume().await];
    for (id, begun) in [(only, 6), (partial, 7)] {
        volumes.begin_copy(id, begun).unwrap();
        let record: VolumeRecord = editor.get(Kind::Volume, PROJECT, id).await.unwrap().record;
        let value = encode(&VolumeRecord { machine: Some("host-2".to_owned()), ..record }).unwrap();
        let order = encode(&DeletionRecord { copied_since: Some(7) }).unwrap();
        let order = Write::Put { key: keys::deletion("host-1", id), value: order };
        site.write(vec![Write::Put { key: keys::object(Kind::Volume, PROJECT, id), value }, order]).await;
    }
    assert_eq!([site.keeps(only).await, site.keeps(partial).await], [true, false]);
    site.files.publish(&site.unknown().await).await.unwrap();
    let adopt =
        async |id| editor.edit(PROJECT, &site.author, &AdoptVolume { id, machine: "host-1", name: "" }).await;
    assert!(matches!(adopt(partial).await, Err(EditError::NoOrphan { .. })));
    adopt(only).await.unwrap();
    assert!(site.files.is_wanted(only).await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs qemu-img"]
async fn deleted_volume_stays_for_its_backup_until_space_is_short() {
    let site = Site::new().await;
    let Files { editor, volumes, .. } = &site.files;
    let ids = [site.volume().await, site.volume().await];
    let holds = BackupHolds::new(editor.store(), keys::PREFIX);
    holds.create("nightly", "/backups", unix_ms()).await.unwrap();
    let home = editor.store().fetch(&keys::home(ids[0])).await.unwrap();
    for id in ids {
        editor.edit(PROJECT, &site.author, &DeleteVolume { id, expected: Version::ABSENT }).await.unwrap();
        assert!(!site.keeps(id).await);
    }
    site.write(vec![Write::Put { key: home.key, value: home.value }]).await;
    for (free_bytes, is_lost) in [(1 << 39, false), (0, true)] {
        site.files.review_trash((free_bytes, 1 << 40), &mut Released::new()).await.unwrap();
        assert_eq!(ids.map(|id| volumes.has(id).unwrap()), [true, false]);
        assert_eq!(volumes.trash().unwrap().is_empty(), is_lost);
        assert_eq!(holds.list().await.unwrap().0[0].is_incomplete, is_lost);
    }
}
