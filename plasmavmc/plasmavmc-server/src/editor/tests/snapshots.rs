//! Snapshots, from the wish for one to its end.

use plasmavmc_proto::v1::{CreateSnapshotRequest, CreateVolumeRequest};

use super::*;
use crate::metadata::records::{RestoreRecord, SnapshotRecord, SnapshotState};

async fn state(editor: &Editor, id: Uuid) -> Option<SnapshotState> {
    let found: Result<Stored<SnapshotRecord>, _> = editor.get(Kind::Snapshot, "shop", id).await;
    found.ok().map(|found| found.record.state)
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshot_is_used_when_it_was_taken() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    debian(&editor, "shop").await;
    let (instance, record) = launched(&editor, "shop", &of("debian")).await;
    let request = CreateSnapshotRequest { name: "monday".to_owned(), ..CreateSnapshotRequest::default() };
    let create = CreateSnapshot { instance, request: &request };
    let (id, made) = edit(&editor, "shop", &create).await.unwrap();
    assert_eq!((made.state, made.volumes), (SnapshotState::Wanted, [record.disks[0].volume].into()));
    assert_eq!(refusal(&editor, "shop", &create).await, r#"the project already has a snapshot "monday""#);
    let restore = RestoreSnapshot { id: instance, snapshot: id };
    assert!(refusal(&editor, "shop", &restore).await.ends_with("is not available"));
    for outcome in [Ok(()), Err("too late".to_owned())] {
        edit(&editor, "shop", &EndSnapshot { id, outcome }).await.unwrap();
        assert_eq!(state(&editor, id).await, Some(SnapshotState::Ready));
    }
    for count in [1, 2] {
        let restored = edit(&editor, "shop", &restore).await.unwrap();
        assert_eq!(restored.restore, Some(RestoreRecord { count, snapshot: id }));
        assert_eq!((restored.generation, restored.change.as_str()), (1 + count, "restore"));
    }
    let request = CreateVolumeRequest { size_bytes: GIB, ..CreateVolumeRequest::default() };
    let (volume, _) = edit(&editor, "shop", &CreateVolume { request: &request }).await.unwrap();
    edit(&editor, "shop", &AttachVolume { device: String::new(), id: instance, volume }).await.unwrap();
    let refused = refusal(&editor, "shop", &restore).await;
    assert!(refused.starts_with(&format!("the snapshot does not include volume {volume}")), "{refused}");

    for _ in 0..2 {
        edit(&editor, "shop", &DeleteSnapshot { id, expected: Version::ABSENT }).await.unwrap();
        assert_eq!(state(&editor, id).await, Some(SnapshotState::Going));
    }
    for _ in 0..2 {
        edit(&editor, "shop", &ForgetSnapshot { id }).await.unwrap();
        assert_eq!(state(&editor, id).await, None);
    }
    edit(&editor, "shop", &EndSnapshot { id, outcome: Ok(()) }).await.unwrap();
    edit(&editor, "shop", &create).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshot_that_has_failed_says_why() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    debian(&editor, "shop").await;
    let (instance, _) = launched(&editor, "shop", &of("debian")).await;
    let request = CreateSnapshotRequest::default();
    let (id, _) = edit(&editor, "shop", &CreateSnapshot { instance, request: &request }).await.unwrap();
    let outcome = Err("the disk is full".to_owned());
    edit(&editor, "shop", &EndSnapshot { id, outcome }).await.unwrap();
    let refused = refusal(&editor, "shop", &RestoreSnapshot { id: instance, snapshot: id }).await;
    assert!(refused.ends_with("is not available: the disk is full"), "{refused}");
    let (other, _) = launched(&editor, "shop", &of("debian")).await;
    let refused = refusal(&editor, "shop", &RestoreSnapshot { id: other, snapshot: id }).await;
    assert!(refused.starts_with("there is no snapshot "), "{refused}");
}
