//! Tests of changes to an instance's interfaces, CD drives and limits on disk I/O.

use std::collections::HashMap;

use plasmavmc_proto::v1::{GuestOs, Hardware, UpdateInstanceRequest};

use super::*;
use crate::{
    hardware::Capabilities,
    metadata::records::{Format, ImageRecord},
    plan::examples::nic,
};

/// Returns a cloud with one current node and one instance.
async fn setup() -> (Cloud, Editor, Uuid) {
    let cloud = Cloud::new(&[]).await;
    let capacity = Resources { cpus: 4, memory_mib: 4_096, disk_gib: 8 };
    let host = HostRecord { capacity, capabilities: Some(Capabilities::default()), ..HostRecord::default() };
    let writes = vec![Write::Put { key: keys::host("host-1"), value: encode(&host).unwrap() }];
    cloud.store.commit(Commit { writes, ..Commit::default() }).await.unwrap();
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    let (id, _) = launch_ok(&editor, "shop", &from_image("debian")).await;
    (cloud, editor, id)
}

fn windows() -> Option<Hardware> {
    Some(Hardware { os: GuestOs::Windows.into(), ..Hardware::default() })
}

#[tokio::test]
async fn new_settings_wait_for_all_nodes() {
    let (cloud, editor, id) = setup().await;
    let port = Uuid::now_v7();
    edit(&editor, "shop", &AttachInterface { id, nic: &nic(port) }).await.unwrap();
    let editor = editor.with_features(FeatureGate::closed());
    let before = cloud.records().await;
    let launch_windows = CreateInstanceRequest { hardware: windows(), ..from_image("debian") };
    let launch_limited = CreateInstanceRequest { disk_iops: Some(1), ..from_image("debian") };
    let set_windows = UpdateInstanceRequest { hardware: windows(), ..Default::default() };
    let set_limit = UpdateInstanceRequest { disk_mibps: Some(1), ..Default::default() };
    let limits = HashMap::from([("instance_disk_iops".to_owned(), 1)]);
    for message in [
        launch_error(&editor, "shop", &launch_windows).await,
        launch_error(&editor, "shop", &launch_limited).await,
        edit_error(&editor, "shop", &UpdateInstance { id, request: &set_windows }).await,
        edit_error(&editor, "shop", &UpdateInstance { id, request: &set_limit }).await,
        edit_error(&editor, "shop", &LimitProject { limits: &limits }).await,
        edit_error(&editor, "shop", &AttachInterface { id, nic: &nic(Uuid::now_v7()) }).await,
        edit_error(&editor, "shop", &DetachInterface { id, port }).await,
    ] {
        assert!(message.contains("needs all nodes at feature level"), "{message}");
    }
    assert_eq!(cloud.records().await, before);
}

#[tokio::test]
async fn image_is_referenced_while_in_either_drive() {
    let (cloud, editor, id) = setup().await;
    let iso = Uuid::now_v7();
    let record = ImageRecord { format: Format::Iso, disk_bytes: 0, ..image("cd") };
    edit(&editor, "shop", &CreateImage { id: iso, record }).await.unwrap();
    let mut request = UpdateInstanceRequest { driver_cdrom: Some("cd".to_owned()), ..Default::default() };
    let message = edit_error(&editor, "shop", &UpdateInstance { id, request: &request }).await;
    assert!(message.contains("--os windows"), "{message}");

    let is_referenced =
        async || cloud.records().await.iter().any(|(key, _)| *key == keys::image_use(iso, id));
    request.hardware = windows();
    for (first, second) in [("cd", "cd"), ("cd", ""), ("", "cd"), ("", ""), ("", "cd")] {
        request.cdrom = Some(first.to_owned());
        request.driver_cdrom = Some(second.to_owned());
        edit(&editor, "shop", &UpdateInstance { id, request: &request }).await.unwrap();
        assert_eq!(is_referenced().await, first == "cd" || second == "cd", "{first:?} {second:?}");
    }
    destroy(&editor, "shop", id).await;
    assert!(!is_referenced().await);
}

#[tokio::test]
async fn detaching_port_cannot_be_attached_until_released() {
    let (_cloud, editor, id) = setup().await;
    let port = Uuid::now_v7();
    let attach = AttachInterface { id, nic: &nic(port) };
    let attached = edit(&editor, "shop", &attach).await.unwrap();
    assert_eq!(edit(&editor, "shop", &attach).await.unwrap(), attached);
    let detached = edit(&editor, "shop", &DetachInterface { id, port }).await.unwrap();
    assert!(detached.nics.is_empty());
    assert!(edit_error(&editor, "shop", &attach).await.contains("still being detached"));
    edit(&editor, "shop", &ForgetInterface { id, port }).await.unwrap();
    assert_eq!(edit(&editor, "shop", &attach).await.unwrap().nics, attached.nics);
}
