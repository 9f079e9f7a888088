//! Volumes: who has them, where they are, and how much room they take.

use plasmavmc_proto::v1::{CreateVolumeRequest, UpdateVolumeRequest};

use super::*;
use crate::metadata::records::VolumeRecord;

async fn volume(editor: &Editor, name: &str, size_bytes: u64) -> Uuid {
    let request = CreateVolumeRequest { name: name.to_owned(), size_bytes, ..CreateVolumeRequest::default() };
    edit(editor, "shop", &CreateVolume { request: &request }).await.unwrap().0
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_goes_where_the_data_of_its_volumes_is() {
    let cloud = Cloud::new(&["host-1", "host-2"]).await;
    let editor = cloud.editor();
    debian(&editor, "shop").await;
    let at = |machine: &str| CreateInstanceRequest { machine: machine.to_owned(), ..of("debian") };
    let mut volumes = Vec::new();
    for machine in ["host-1", "host-2"] {
        let id = volume(&editor, machine, GIB).await;
        let put = PutVolume { id, machine: machine.to_owned() };
        assert!(refusal(&editor, "shop", &put).await.starts_with("the instance does not have volume "));
        let request = CreateInstanceRequest { volumes: vec![id.to_string()], ..at(machine) };
        let (instance, _) = launched(&editor, "shop", &request).await;
        for _ in 0..2 {
            let put = edit(&editor, "shop", &put).await.unwrap();
            assert_eq!(put.machine.as_deref(), Some(machine));
        }
        let elsewhere = PutVolume { id, machine: "host-9".to_owned() };
        assert!(refusal(&editor, "shop", &elsewhere).await.contains(machine));
        let taken = CreateInstanceRequest { volumes: vec![machine.to_owned()], ..of("debian") };
        let refused = unlaunched(&editor, "shop", &taken).await;
        assert_eq!(refused, format!("the volume is in use by instance {instance}; detach it first"));
        destroy(&editor, "shop", instance).await;
        assert_eq!(cloud.reserved(machine).await.volumes, [(id, 1)].into());
        volumes.push(id);
    }
    for _ in 0..5 {
        let request = CreateInstanceRequest { volumes: vec!["host-2".to_owned()], ..of("debian") };
        let (instance, record) = launched(&editor, "shop", &request).await;
        assert_eq!(record.machine, "host-2");
        destroy(&editor, "shop", instance).await;
    }
    let both = CreateInstanceRequest {
        source: Some(Source::Volume("host-1".to_owned())),
        volumes: vec!["host-2".to_owned()],
        ..CreateInstanceRequest::default()
    };
    let apart = format!("the data of volume {} is at node host-2", volumes[1]);
    assert!(unlaunched(&editor, "shop", &both).await.starts_with(&apart));
    let request = CreateInstanceRequest { volumes: vec!["host-2".to_owned()], ..at("host-1") };
    assert!(unlaunched(&editor, "shop", &request).await.starts_with(&apart));
    let (instance, _) = launched(&editor, "shop", &at("host-1")).await;
    let attach = AttachVolume { device: String::new(), id: instance, volume: volumes[1] };
    assert!(refusal(&editor, "shop", &attach).await.starts_with(&apart));
}

#[tokio::test(flavor = "multi_thread")]
async fn volume_comes_and_goes_with_its_room() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    debian(&editor, "shop").await;
    let (id, record) = launched(&editor, "shop", &of("debian")).await;
    let root = record.disks[0].volume;
    let (data, large) = (volume(&editor, "data", GIB).await, volume(&editor, "large", 7 * GIB).await);
    let attached =
        edit(&editor, "shop", &AttachVolume { device: String::new(), id, volume: data }).await.unwrap();
    assert_eq!((attached.generation, attached.change.as_str(), attached.disks.len()), (2, "attach", 2));
    assert_eq!(
        edit(&editor, "shop", &AttachVolume { device: String::new(), id, volume: data }).await.unwrap(),
        attached
    );
    let refused = refusal(&editor, "shop", &AttachVolume { device: String::new(), id, volume: large }).await;
    assert_eq!(refused, "host-1 has too little disk space: 7 GiB are wanted, 5 are free");
    let delete = DeleteVolume { id: data, expected: Version::ABSENT };
    assert!(refusal(&editor, "shop", &delete).await.contains("is in use by instance"));
    let refused = refusal(&editor, "shop", &DetachVolume { id, volume: root }).await;
    assert!(refused.starts_with("the instance boots from volume "), "{refused}");
    for has_data in [false, true] {
        if has_data {
            edit(&editor, "shop", &AttachVolume { device: String::new(), id, volume: data }).await.unwrap();
            edit(&editor, "shop", &PutVolume { id: data, machine: "host-1".to_owned() }).await.unwrap();
        }
        let detached = edit(&editor, "shop", &DetachVolume { id, volume: data }).await.unwrap();
        assert_eq!((detached.change.as_str(), detached.disks.len()), ("detach", 1));
        assert_eq!(cloud.reserved("host-1").await.volumes.contains_key(&data), has_data);
    }
    let refused = refusal(&editor, "shop", &DetachVolume { id, volume: data }).await;
    assert!(refused.starts_with("the instance does not have volume "), "{refused}");
    assert!(cloud.deletions().await.is_empty());
    edit(&editor, "shop", &delete).await.unwrap();
    assert_eq!(cloud.deletions().await, [keys::deletion("host-1", data)]);
    assert_eq!(cloud.reserved("host-1").await.volumes, [(root, 2)].into());
}

#[tokio::test(flavor = "multi_thread")]
async fn volume_has_its_room_when_a_machine_comes_back_that_was_removed() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    debian(&editor, "shop").await;
    let (id, _) = launched(&editor, "shop", &of("debian")).await;
    let data = volume(&editor, "data", GIB).await;
    edit(&editor, "shop", &AttachVolume { device: String::new(), id, volume: data }).await.unwrap();
    edit(&editor, "shop", &PutVolume { id: data, machine: "host-1".to_owned() }).await.unwrap();
    destroy(&editor, "shop", id).await;
    assert!(edit(&editor, "", &RemoveMachine { machine: "host-1".to_owned() }).await.unwrap());
    assert_eq!(cloud.reserved("host-1").await.volumes, [(data, 1)].into());
    edit(&editor, "shop", &DeleteVolume { id: data, expected: Version::ABSENT }).await.unwrap();
    assert_eq!(cloud.reserved("host-1").await, ReservedRecord::default());
}

#[tokio::test(flavor = "multi_thread")]
async fn volume_grows_where_it_is() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    debian(&editor, "shop").await;
    let (id, record) = launched(&editor, "shop", &of("debian")).await;
    let volume = record.disks[0].volume;
    let to =
        |size_bytes| UpdateVolumeRequest { size_bytes: Some(size_bytes), ..UpdateVolumeRequest::default() };
    let refused = refusal(&editor, "shop", &UpdateVolume { id: volume, request: &to(9 * GIB) }).await;
    assert_eq!(refused, "host-1 has too little disk space: 7 GiB are wanted, 6 are free");
    let grown: VolumeRecord =
        edit(&editor, "shop", &UpdateVolume { id: volume, request: &to(8 * GIB) }).await.unwrap();
    assert_eq!(grown.size_bytes, 8 * GIB);
    let instance: Stored<InstanceRecord> = editor.get(Kind::Instance, "shop", id).await.unwrap();
    assert_eq!((instance.record.generation, instance.record.change.as_str()), (2, "grow"));
    assert_eq!(cloud.reserved("host-1").await.volumes[&volume], 8);
    assert_eq!(editor.held("shop").await.unwrap().of(crate::quota::Quota::VolumeGib).0, 8);
}
