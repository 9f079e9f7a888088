//! Tests of the snapshot lifecycle.

use plasmavmc_proto::v1::{CreateSnapshotRequest, CreateVolumeRequest};

use super::*;
use crate::metadata::records::{RestoreRecord, SnapshotRecord, SnapshotState};

async fn state(editor: &Editor, id: Uuid) -> Option<SnapshotState> {
    let stored: Result<Stored<SnapshotRecord>, _> = editor.get(Kind::Snapshot, "shop", id).await;
    stored.ok().map(|stored| stored.record.state)
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshot_is_restorable_once_ready() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    let (instance, record) = launch_ok(&editor, "shop", &from_image("debian")).await;
    let request = CreateSnapshotRequest { name: "monday".to_owned(), ..CreateSnapshotRequest::default() };
    let create = CreateSnapshot { instance, request: &request };
    let (id, created) = edit(&editor, "shop", &create).await.unwrap();
    assert_eq!((created.state, created.volumes), (SnapshotState::Wanted, [record.disks[0].volume].into()));
    assert_eq!(edit_error(&editor, "shop", &create).await, r#"the project already has a snapshot "monday""#);
    let restore = RestoreSnapshot { id: instance, snapshot: id };
    assert!(edit_error(&editor, "shop", &restore).await.ends_with("is not available"));
    for outcome in [Ok(()), Err("too late".to_owned())] {
        edit(&editor, "shop", &FinishSnapshot { id, outcome, copies: Vec::new() }).await.unwrap();
        assert_eq!(state(&editor, id).await, Some(SnapshotState::Ready));
    }
    for count in [1, 2] {
        let restored = edit(&editor, "shop", &restore).await.unwrap();
        assert_eq!(
            restored.restore,
            Some(RestoreRecord { count, snapshot: id, generation: 1 + count, progress: Default::default() })
        );
        assert_eq!((restored.generation, restored.change.as_str()), (1 + count, "restore"));
    }
    let request = CreateVolumeRequest { size_bytes: GIB, ..CreateVolumeRequest::default() };
    let (volume, _) = edit(&editor, "shop", &CreateVolume { request: &request }).await.unwrap();
    edit(&editor, "shop", &AttachVolume { device: String::new(), id: instance, volume }).await.unwrap();
    let error = edit_error(&editor, "shop", &restore).await;
    assert!(error.starts_with(&format!("the snapshot does not include volume {volume}")), "{error}");

    for _ in 0..2 {
        edit(&editor, "shop", &DeleteSnapshot { id, expected: Version::ABSENT }).await.unwrap();
        assert_eq!(state(&editor, id).await, Some(SnapshotState::Going));
    }
    for _ in 0..2 {
        edit(&editor, "shop", &PurgeSnapshot { id }).await.unwrap();
        assert_eq!(state(&editor, id).await, None);
    }
    edit(&editor, "shop", &FinishSnapshot { id, outcome: Ok(()), copies: Vec::new() }).await.unwrap();
    edit(&editor, "shop", &create).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn restoring_failed_snapshot_reports_its_error() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    let (instance, _) = launch_ok(&editor, "shop", &from_image("debian")).await;
    let request = CreateSnapshotRequest::default();
    let (id, _) = edit(&editor, "shop", &CreateSnapshot { instance, request: &request }).await.unwrap();
    let outcome = Err("the disk is full".to_owned());
    edit(&editor, "shop", &FinishSnapshot { id, outcome, copies: Vec::new() }).await.unwrap();
    let error = edit_error(&editor, "shop", &RestoreSnapshot { id: instance, snapshot: id }).await;
    assert!(error.ends_with("is not available: the disk is full"), "{error}");
    let (other, _) = launch_ok(&editor, "shop", &from_image("debian")).await;
    let error = edit_error(&editor, "shop", &RestoreSnapshot { id: other, snapshot: id }).await;
    assert!(error.starts_with("there is no snapshot "), "{error}");
}
