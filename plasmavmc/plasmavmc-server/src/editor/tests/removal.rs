//! Instances that go, and what goes with them.

use plasmavmc_proto::v1::{
    CreateGroupRequest, CreateSnapshotRequest, CreateVolumeRequest, GroupRule, UpdateInstanceRequest,
    UpdateVolumeRequest,
};

use super::*;
use crate::{metadata::records::VolumeRecord, quota::Quota};

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_left_of_an_instance_but_what_was_there_before() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    debian(&editor, "shop").await;
    let request = CreateVolumeRequest { name: "data".to_owned(), size_bytes: GIB, ..Default::default() };
    let (data, _) = edit(&editor, "shop", &CreateVolume { request: &request }).await.unwrap();
    let request =
        CreateGroupRequest { name: "web".to_owned(), rule: GroupRule::Apart.into(), ..Default::default() };
    edit(&editor, "shop", &CreateGroup { request: &request }).await.unwrap();
    let stored = async || cloud.records().await.into_iter().map(|(key, _)| key).collect::<Vec<_>>();
    // The first one leaves an empty record of what is reserved at the machine.
    let (id, _) = launched(&editor, "shop", &of("debian")).await;
    destroy(&editor, "shop", id).await;
    let before = stored().await;

    let request = CreateInstanceRequest {
        volumes: vec!["data".to_owned()],
        group: "web".to_owned(),
        client_token: "7".to_owned(),
        ..of("debian")
    };
    let (id, record) = launched(&editor, "shop", &request).await;
    for name in ["", "monday"] {
        let request = CreateSnapshotRequest { name: name.to_owned(), ..CreateSnapshotRequest::default() };
        edit(&editor, "shop", &CreateSnapshot { instance: id, request: &request }).await.unwrap();
    }
    cloud.guest(&record.machine, id, (1, GuestState::Running)).await;

    let refused = refusal(&editor, "shop", &ForgetInstance { id }).await;
    assert!(refused.starts_with("the instance has not been deleted"), "{refused}");
    edit(&editor, "shop", &DeleteInstance { id, expected: Version::ABSENT }).await.unwrap();
    for _ in 0..2 {
        edit(&editor, "shop", &ForgetInstance { id }).await.unwrap();
    }
    assert_eq!(stored().await, before);
    let held = editor.held("shop").await.unwrap();
    let left = Quota::ALL.map(|quota| held.of(quota).0);
    assert_eq!(left, [0, 0, 0, 1, 1, 0, 1, 1, 0, 1, 0, 0]);
    assert_eq!(cloud.reserved("host-1").await, ReservedRecord::default());
    let volume: Stored<VolumeRecord> = editor.get(Kind::Volume, "shop", data).await.unwrap();
    assert_eq!(volume.record.instance, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_that_goes_does_nothing_else() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    debian(&editor, "shop").await;
    let request = CreateVolumeRequest { size_bytes: GIB, ..CreateVolumeRequest::default() };
    let (volume, _) = edit(&editor, "shop", &CreateVolume { request: &request }).await.unwrap();
    let (id, record) = launched(&editor, "shop", &of("debian")).await;
    let outdated = DeleteInstance { id, expected: Version(1) };
    assert!(refusal(&editor, "shop", &outdated).await.starts_with("expected_version: "));
    let delete = DeleteInstance { id, expected: Version::ABSENT };
    let going = edit(&editor, "shop", &delete).await.unwrap();
    assert_eq!((going.is_going, going.generation, going.change.as_str()), (true, 2, "delete"));
    let before = cloud.records().await;
    assert_eq!(edit(&editor, "shop", &outdated).await.unwrap(), going);

    let root = record.disks[0].volume;
    let rename = UpdateInstanceRequest { name: Some("web".to_owned()), ..UpdateInstanceRequest::default() };
    let grow = UpdateVolumeRequest { size_bytes: Some(3 * GIB), ..UpdateVolumeRequest::default() };
    let snapshot = CreateSnapshotRequest::default();
    for refused in [
        refusal(&editor, "shop", &SetPower { id, order: PowerOrder::Start }).await,
        refusal(&editor, "shop", &UpdateInstance { id, request: &rename }).await,
        refusal(&editor, "shop", &AttachVolume { device: String::new(), id, volume }).await,
        refusal(&editor, "shop", &DetachVolume { id, volume: root }).await,
        refusal(&editor, "shop", &UpdateVolume { id: root, request: &grow }).await,
        refusal(&editor, "shop", &CreateSnapshot { instance: id, request: &snapshot }).await,
    ] {
        assert_eq!(refused, "the instance is being deleted");
    }
    assert_eq!(cloud.records().await, before);
}
