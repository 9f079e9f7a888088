//! Tests of volume attachment, placement and reservations.

use plasmavmc_proto::v1::{CreateVolumeRequest, UpdateVolumeRequest};

use super::*;
use crate::metadata::records::VolumeRecord;

async fn create_volume(editor: &Editor, name: &str, size_bytes: u64) -> Uuid {
    let request = CreateVolumeRequest { name: name.to_owned(), size_bytes, ..CreateVolumeRequest::default() };
    edit(editor, "shop", &CreateVolume { request: &request }).await.unwrap().0
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_is_placed_with_its_volumes() {
    let cloud = Cloud::new(&["host-1", "host-2"]).await;
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    let on_node = |node: &str| CreateInstanceRequest { machine: node.to_owned(), ..from_image("debian") };
    let mut volumes = Vec::new();
    for node in ["host-1", "host-2"] {
        let id = create_volume(&editor, node, GIB).await;
        let put = SetVolumeNode { id, node: node.to_owned() };
        assert!(edit_error(&editor, "shop", &put).await.starts_with("the instance does not have volume "));
        let request = CreateInstanceRequest { volumes: vec![id.to_string()], ..on_node(node) };
        let (instance, _) = launch_ok(&editor, "shop", &request).await;
        for _ in 0..2 {
            let put = edit(&editor, "shop", &put).await.unwrap();
            assert_eq!(put.machine.as_deref(), Some(node));
        }
        let elsewhere = SetVolumeNode { id, node: "host-9".to_owned() };
        assert!(edit_error(&editor, "shop", &elsewhere).await.contains(node));
        let conflicting = CreateInstanceRequest { volumes: vec![node.to_owned()], ..from_image("debian") };
        let error = launch_error(&editor, "shop", &conflicting).await;
        assert_eq!(error, format!("the volume is in use by instance {instance}; detach it first"));
        destroy(&editor, "shop", instance).await;
        assert_eq!(cloud.reserved(node).await.volumes, [(id, 1)].into());
        volumes.push(id);
    }
    for _ in 0..5 {
        let request = CreateInstanceRequest { volumes: vec!["host-2".to_owned()], ..from_image("debian") };
        let (instance, record) = launch_ok(&editor, "shop", &request).await;
        assert_eq!(record.machine, "host-2");
        destroy(&editor, "shop", instance).await;
    }
    let both = CreateInstanceRequest {
        source: Some(Source::Volume("host-1".to_owned())),
        volumes: vec!["host-2".to_owned()],
        ..CreateInstanceRequest::default()
    };
    let mismatch = format!("the data of volume {} is at node host-2", volumes[1]);
    assert!(launch_error(&editor, "shop", &both).await.starts_with(&mismatch));
    let request = CreateInstanceRequest { volumes: vec!["host-2".to_owned()], ..on_node("host-1") };
    assert!(launch_error(&editor, "shop", &request).await.starts_with(&mismatch));
    let (instance, _) = launch_ok(&editor, "shop", &on_node("host-1")).await;
    let attach = AttachVolume { device: String::new(), id: instance, volume: volumes[1] };
    assert!(edit_error(&editor, "shop", &attach).await.starts_with(&mismatch));
}

#[tokio::test(flavor = "multi_thread")]
async fn attach_and_detach_update_reservations() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    let (id, record) = launch_ok(&editor, "shop", &from_image("debian")).await;
    let root = record.disks[0].volume;
    let data = create_volume(&editor, "data", GIB).await;
    let large = create_volume(&editor, "large", 7 * GIB).await;
    let attached =
        edit(&editor, "shop", &AttachVolume { device: String::new(), id, volume: data }).await.unwrap();
    assert_eq!((attached.generation, attached.change.as_str(), attached.disks.len()), (2, "attach", 2));
    assert_eq!(
        edit(&editor, "shop", &AttachVolume { device: String::new(), id, volume: data }).await.unwrap(),
        attached
    );
    let error = edit_error(&editor, "shop", &AttachVolume { device: String::new(), id, volume: large }).await;
    assert_eq!(error, "host-1 has too little disk space: 7 GiB are wanted, 5 are free");
    let delete = DeleteVolume { id: data, expected: Version::ABSENT };
    assert!(edit_error(&editor, "shop", &delete).await.contains("is in use by instance"));
    let error = edit_error(&editor, "shop", &DetachVolume { id, volume: root }).await;
    assert!(error.starts_with("the instance boots from volume "), "{error}");
    for has_data in [false, true] {
        if has_data {
            edit(&editor, "shop", &AttachVolume { device: String::new(), id, volume: data }).await.unwrap();
            edit(&editor, "shop", &SetVolumeNode { id: data, node: "host-1".to_owned() }).await.unwrap();
        }
        let detached = edit(&editor, "shop", &DetachVolume { id, volume: data }).await.unwrap();
        assert_eq!((detached.change.as_str(), detached.disks.len()), ("detach", 1));
        assert_eq!(cloud.reserved("host-1").await.volumes.contains_key(&data), has_data);
    }
    let error = edit_error(&editor, "shop", &DetachVolume { id, volume: data }).await;
    assert!(error.starts_with("the instance does not have volume "), "{error}");
    assert!(cloud.deletions().await.is_empty());
    edit(&editor, "shop", &delete).await.unwrap();
    assert_eq!(cloud.deletions().await, [keys::deletion("host-1", data)]);
    assert_eq!(cloud.reserved("host-1").await.volumes, [(root, 2)].into());
}

#[tokio::test(flavor = "multi_thread")]
async fn volume_reservation_survives_node_removal() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    let (id, _) = launch_ok(&editor, "shop", &from_image("debian")).await;
    let data = create_volume(&editor, "data", GIB).await;
    edit(&editor, "shop", &AttachVolume { device: String::new(), id, volume: data }).await.unwrap();
    edit(&editor, "shop", &SetVolumeNode { id: data, node: "host-1".to_owned() }).await.unwrap();
    destroy(&editor, "shop", id).await;
    assert!(edit(&editor, "", &RemoveNode { node: "host-1".to_owned() }).await.unwrap());
    assert_eq!(cloud.reserved("host-1").await.volumes, [(data, 1)].into());
    edit(&editor, "shop", &DeleteVolume { id: data, expected: Version::ABSENT }).await.unwrap();
    assert_eq!(cloud.reserved("host-1").await, ReservedRecord::default());
}

#[tokio::test(flavor = "multi_thread")]
async fn volume_grows_within_node_capacity() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    let (id, record) = launch_ok(&editor, "shop", &from_image("debian")).await;
    let volume = record.disks[0].volume;
    let resize_to =
        |size_bytes| UpdateVolumeRequest { size_bytes: Some(size_bytes), ..UpdateVolumeRequest::default() };
    let error = edit_error(&editor, "shop", &UpdateVolume { id: volume, request: &resize_to(9 * GIB) }).await;
    assert_eq!(error, "host-1 has too little disk space: 7 GiB are wanted, 6 are free");
    let grown: VolumeRecord =
        edit(&editor, "shop", &UpdateVolume { id: volume, request: &resize_to(8 * GIB) }).await.unwrap();
    assert_eq!(grown.size_bytes, 8 * GIB);
    let instance: Stored<InstanceRecord> = editor.get(Kind::Instance, "shop", id).await.unwrap();
    assert_eq!((instance.record.generation, instance.record.change.as_str()), (2, "grow"));
    assert_eq!(cloud.reserved("host-1").await.volumes[&volume], 8);
    assert_eq!(
        editor.quota_usage("shop").await.unwrap().usage_and_limit(crate::quota::Quota::VolumeGib).0,
        8
    );
}
