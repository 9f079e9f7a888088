//! Tests of instance deletion.

use plasmavmc_proto::v1::{
    CreateGroupRequest, CreateSnapshotRequest, CreateVolumeRequest, GroupRule, UpdateInstanceRequest,
    UpdateVolumeRequest,
};

use super::*;
use crate::{metadata::records::VolumeRecord, quota::Quota};

#[tokio::test(flavor = "multi_thread")]
async fn deletion_leaves_no_records_behind() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    let request = CreateVolumeRequest { name: "data".to_owned(), size_bytes: GIB, ..Default::default() };
    let (data, _) = edit(&editor, "shop", &CreateVolume { request: &request }).await.unwrap();
    let request =
        CreateGroupRequest { name: "web".to_owned(), rule: GroupRule::Apart.into(), ..Default::default() };
    edit(&editor, "shop", &CreateGroup { request: &request }).await.unwrap();
    let stored_keys = async || cloud.records().await.into_iter().map(|(key, _)| key).collect::<Vec<_>>();
    // The first launch leaves an empty reservation record for the node.
    let (id, _) = launch_ok(&editor, "shop", &from_image("debian")).await;
    destroy(&editor, "shop", id).await;
    let before = stored_keys().await;

    let request = CreateInstanceRequest {
        volumes: vec!["data".to_owned()],
        group: "web".to_owned(),
        client_token: "7".to_owned(),
        ..from_image("debian")
    };
    let (id, record) = launch_ok(&editor, "shop", &request).await;
    for name in ["", "monday"] {
        let request = CreateSnapshotRequest { name: name.to_owned(), ..CreateSnapshotRequest::default() };
        edit(&editor, "shop", &CreateSnapshot { instance: id, request: &request }).await.unwrap();
    }
    cloud.report_guest(&record.machine, id, (1, GuestState::Running)).await;

    let error = edit_error(&editor, "shop", &PurgeInstance { id }).await;
    assert!(error.starts_with("the instance has not been deleted"), "{error}");
    edit(&editor, "shop", &DeleteInstance { id, expected: Version::ABSENT }).await.unwrap();
    for _ in 0..2 {
        edit(&editor, "shop", &PurgeInstance { id }).await.unwrap();
    }
    assert_eq!(stored_keys().await, before);
    let usage = editor.quota_usage("shop").await.unwrap();
    let counts = Quota::ALL.map(|quota| usage.usage_and_limit(quota).0);
    assert_eq!(counts, [0, 0, 0, 1, 1, 0, 1, 1, 0, 1, 0, 0]);
    assert_eq!(cloud.reserved("host-1").await, ReservedRecord::default());
    let volume: Stored<VolumeRecord> = editor.get(Kind::Volume, "shop", data).await.unwrap();
    assert_eq!(volume.record.instance, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_instance_rejects_other_changes() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    let request = CreateVolumeRequest { size_bytes: GIB, ..CreateVolumeRequest::default() };
    let (volume, _) = edit(&editor, "shop", &CreateVolume { request: &request }).await.unwrap();
    let (id, record) = launch_ok(&editor, "shop", &from_image("debian")).await;
    let outdated = DeleteInstance { id, expected: Version(1) };
    assert!(edit_error(&editor, "shop", &outdated).await.starts_with("expected_version: "));
    let delete = DeleteInstance { id, expected: Version::ABSENT };
    let deleting = edit(&editor, "shop", &delete).await.unwrap();
    assert_eq!((deleting.is_going, deleting.generation, deleting.change.as_str()), (true, 2, "delete"));
    let before = cloud.records().await;
    assert_eq!(edit(&editor, "shop", &outdated).await.unwrap(), deleting);

    let root = record.disks[0].volume;
    let rename = UpdateInstanceRequest { name: Some("web".to_owned()), ..UpdateInstanceRequest::default() };
    let grow = UpdateVolumeRequest { size_bytes: Some(3 * GIB), ..UpdateVolumeRequest::default() };
    let snapshot = CreateSnapshotRequest::default();
    for error in [
        edit_error(&editor, "shop", &SetPower { id, action: PowerAction::Start }).await,
        edit_error(&editor, "shop", &UpdateInstance { id, request: &rename }).await,
        edit_error(&editor, "shop", &AttachVolume { device: String::new(), id, volume }).await,
        edit_error(&editor, "shop", &DetachVolume { id, volume: root }).await,
        edit_error(&editor, "shop", &UpdateVolume { id: root, request: &grow }).await,
        edit_error(&editor, "shop", &CreateSnapshot { instance: id, request: &snapshot }).await,
    ] {
        assert_eq!(error, "the instance is being deleted");
    }
    assert_eq!(cloud.records().await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn deletion_protection_covers_instances_and_their_volumes() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    let request = CreateInstanceRequest {
        name: "db".to_owned(),
        deletion_protection: Some(true),
        ..from_image("debian")
    };
    let not_upgraded = cloud.editor().with_lifecycle_features(FeatureGate::closed());
    assert!(launch_error(&not_upgraded, "shop", &request).await.contains("needs all nodes at feature level"));
    let (id, record) = launch_ok(&editor, "shop", &request).await;
    let volume = record.disks[0].volume;
    let protect_volume = async |is_protected| {
        let request = UpdateVolumeRequest { deletion_protection: Some(is_protected), ..Default::default() };
        edit(&editor, "shop", &UpdateVolume { id: volume, request: &request }).await
    };
    protect_volume(true).await.unwrap();
    let delete = DeleteInstance { id, expected: Version::ABSENT };
    assert!(edit_error(&editor, "shop", &delete).await.starts_with("instance db has deletion protection"));

    let request = UpdateInstanceRequest { deletion_protection: Some(false), ..Default::default() };
    edit(&editor, "shop", &UpdateInstance { id, request: &request }).await.unwrap();
    let message = format!("volume {volume} has deletion protection; turn that off first");
    assert_eq!(edit_error(&editor, "shop", &delete).await, message);
    assert_eq!(
        edit_error(&editor, "shop", &DeleteVolume { id: volume, expected: Version::ABSENT }).await,
        message
    );

    protect_volume(false).await.unwrap();
    edit(&editor, "shop", &delete).await.unwrap();
    assert!(matches!(protect_volume(true).await, Err(EditError::Deleting(Kind::Instance))));
}
