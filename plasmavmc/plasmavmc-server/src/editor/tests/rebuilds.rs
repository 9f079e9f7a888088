//! Tests of rebuilds.

use plasmavmc_proto::v1::{CreateSnapshotRequest, CreateVolumeRequest, RebuildInstanceRequest};

use super::*;
use crate::metadata::records::{SnapshotRecord, SnapshotState};

async fn stored(editor: &Editor, id: Uuid) -> InstanceRecord {
    let stored: Stored<InstanceRecord> = editor.get(Kind::Instance, "shop", id).await.unwrap();
    stored.record
}

/// Returns the ID of the new boot disk.
async fn request_rebuild(editor: &Editor, id: Uuid) -> Uuid {
    let request = RebuildInstanceRequest {
        user_data: Some(b"#!/bin/sh".to_vec()),
        ..RebuildInstanceRequest::default()
    };
    let record = edit(editor, "shop", &RebuildInstance { id, request: &request, mark: None }).await.unwrap();
    record.rebuild.unwrap().volume
}

#[tokio::test(flavor = "multi_thread")]
async fn old_disk_stays_until_the_node_has_made_the_new_one() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    let (id, launched) = launch_ok(&editor, "shop", &from_image("debian")).await;
    let placement = SetVolumeNode { id: launched.disks[0].volume, node: launched.machine };
    edit(&editor, "shop", &placement).await.unwrap();
    let request = CreateVolumeRequest { size_bytes: GIB, ..CreateVolumeRequest::default() };
    let (data, _) = edit(&editor, "shop", &CreateVolume { request: &request }).await.unwrap();
    edit(&editor, "shop", &AttachVolume { device: String::new(), id, volume: data }).await.unwrap();
    let request = CreateSnapshotRequest::default();
    let (snapshot, _) =
        edit(&editor, "shop", &CreateSnapshot { instance: id, request: &request }).await.unwrap();
    let before = stored(&editor, id).await;

    let volume = request_rebuild(&editor, id).await;
    let pending = stored(&editor, id).await;
    assert_eq!((&pending.disks, &pending.first_boot), (&before.disks, &before.first_boot));
    assert!(cloud.deletions().await.is_empty());

    for _ in 0..2 {
        edit(&editor, "shop", &FinishRebuild { id, epoch: before.epoch, volume }).await.unwrap();
    }
    let after = stored(&editor, id).await;
    assert_eq!(after.disks.iter().map(|disk| disk.volume).collect::<Vec<_>>(), [volume, data]);
    assert_ne!(after.first_boot.user_data, before.first_boot.user_data);
    assert_ne!(after.first_boot.cloud_init_id, before.first_boot.cloud_init_id);
    assert_eq!(cloud.deletions().await.len(), 1);
    assert!(cloud.reserved("host-1").await.volumes.keys().all(|disk| [volume, data].contains(disk)));
    let snapshot: Stored<SnapshotRecord> = editor.get(Kind::Snapshot, "shop", snapshot).await.unwrap();
    assert_eq!(snapshot.record.state, SnapshotState::Going);
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_rebuild_leaves_the_instance_as_it_was() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    let (id, before) = launch_ok(&editor, "shop", &from_image("debian")).await;
    let volume = request_rebuild(&editor, id).await;
    let InstanceRecord { epoch, generation, .. } = stored(&editor, id).await;

    let failed = FailedChange::Rebuild(volume);
    edit(&editor, "shop", &RollBack { id, epoch, generation, failed, reason: "no space" }).await.unwrap();
    edit(&editor, "shop", &FinishRebuild { id, epoch, volume }).await.unwrap();

    let after = stored(&editor, id).await;
    assert!(after.rebuild.is_none());
    assert_eq!((after.disks, after.first_boot), (before.disks, before.first_boot));
    let deletions = cloud.deletions().await;
    assert!(matches!(&deletions[..], [key] if key.contains(&volume.to_string())), "{deletions:?}");
}
