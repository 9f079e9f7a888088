//! Tests of the records of disks that come back from a backup of the cloud.

use std::collections::{BTreeMap, BTreeSet};

use plasmavmc_proto::v1::CreateVolumeRequest;

use super::*;
use crate::{
    backups::{Description, restored_volume_id, serial_number},
    metadata::records::{Power, VolumeRecord},
    spec::ImportedVolume,
};

/// Returns the restore of a deleted instance of the project `shop`, with one record for each disk.
fn restore_of<const N: usize>(
    id: Uuid,
    saved: &InstanceRecord,
    volumes: [VolumeRecord; N],
) -> RestoreArchived {
    let volumes: BTreeMap<_, _> = saved.disks.iter().map(|disk| disk.volume).zip(volumes).collect();
    let new_volume = |(id, record): (&Uuid, &VolumeRecord)| {
        let record = record.clone();
        (*id, ImportedVolume { id: restored_volume_id(*id), record, is_uefi_variables: false, is_copy: true })
    };
    let mark = serde_json::from_str(r#"{"file": "app", "name": "web"}"#).unwrap();
    RestoreArchived {
        id,
        saved_id: id,
        volumes: volumes.iter().map(new_volume).collect(),
        saved: Description {
            project: "shop".to_owned(),
            instance: Some(saved.clone()),
            volumes,
            declared: [(id, mark)].into(),
            ..Description::default()
        },
        new_name: String::new(),
        nics: Vec::new(),
        taken_macs: BTreeSet::new(),
        node: "a".to_owned(),
        replaces: false,
    }
}

/// Launches `web` with user data and the volume `data`, and returns its restore.
async fn launch_web(editor: &Editor, user_data: &str) -> RestoreArchived {
    let request = CreateInstanceRequest {
        name: "web".to_owned(),
        user_data: user_data.into(),
        volumes: vec!["data".to_owned()],
        ..from_image("debian")
    };
    let (id, saved) = launch_ok(editor, "shop", &request).await;
    let volume = |name: &str| VolumeRecord { name: name.to_owned(), size_bytes: GIB, ..Default::default() };
    restore_of(id, &saved, [volume(""), volume("data")])
}

async fn cloud_with_data_volume() -> (Cloud, Editor, Uuid) {
    let cloud = Cloud::new(&["a"]).await;
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    let request = CreateVolumeRequest { name: "data".to_owned(), size_bytes: GIB, ..Default::default() };
    let (data, _) = edit(&editor, "shop", &CreateVolume { request: &request }).await.unwrap();
    (cloud, editor, data)
}

async fn file_of(editor: &Editor, project: &str, id: Uuid) -> Option<String> {
    let description = Description { project: project.to_owned(), ..Description::default() };
    editor.marks(id, &description).await.unwrap().remove(&id).map(|mark| mark.file)
}

#[tokio::test]
async fn successor_gets_the_saved_identity_and_keeps_the_volume_that_outlived_the_original() {
    let (_cloud, editor, data) = cloud_with_data_volume().await;
    let backup = launch_web(&editor, "first").await;
    destroy(&editor, "shop", backup.id).await;
    let successor = launch_web(&editor, "second").await.id;

    let change = RestoreArchived { id: successor, replaces: true, ..backup.clone() };
    let notes = edit(&editor, "shop", &change).await.unwrap().notes;

    let after = editor.find::<InstanceRecord>(Kind::Instance, successor).await.unwrap().record;
    assert_eq!(after.first_boot.id_in_guest(successor), backup.id);
    assert_eq!(after.first_boot.user_data, backup.saved.instance.unwrap().first_boot.user_data);
    let restored: BTreeSet<_> = backup.volumes.values().map(|volume| volume.id).collect();
    assert_eq!(after.disks.iter().map(|disk| disk.volume).collect::<BTreeSet<_>>(), restored);
    assert_eq!(after.detaching, [data].into());
    assert_eq!(editor.resolve_id(Kind::Volume, "shop", "data").await.unwrap(), data);
    assert_eq!(notes, ["volume data still exists and is unchanged; the restored one is data-web"]);
    assert_eq!(file_of(&editor, "shop", successor).await.as_deref(), Some("app"));
}

#[tokio::test]
async fn copy_has_neither_user_data_nor_a_file_and_another_project_gets_no_keys() {
    let (_cloud, editor, _) = cloud_with_data_volume().await;
    let mut backup = launch_web(&editor, "first").await;
    let keys = &mut backup.saved.instance.as_mut().unwrap().first_boot.keys;
    keys.insert("ada".to_owned(), "ssh-ed25519 AAAA".to_owned());

    for (project, key_count) in [("shop", 1), ("other", 0)] {
        let mut change =
            RestoreArchived { id: Uuid::now_v7(), new_name: "copy".to_owned(), ..backup.clone() };
        change.volumes.values_mut().for_each(|volume| volume.id = restored_volume_id(volume.id));
        edit(&editor, project, &change).await.unwrap();

        let copy = editor.get::<InstanceRecord>(Kind::Instance, project, change.id).await.unwrap().record;
        assert!(copy.first_boot.is_copy && copy.first_boot.user_data.is_empty());
        assert_eq!((copy.first_boot.host_name.as_str(), copy.first_boot.keys.len()), ("copy", key_count));
        assert_eq!(file_of(&editor, project, change.id).await, None);
    }
}

#[tokio::test]
async fn only_instances_of_a_removed_node_are_reclaimed_even_without_capacity() {
    let cloud = Cloud::new(&["lost", "new"]).await;
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    let on = |node: &str| CreateInstanceRequest { machine: node.to_owned(), cpus: 3, ..from_image("debian") };
    let (resident, _) = launch_ok(&editor, "shop", &on("new")).await;
    let (id, before) = launch_ok(&editor, "shop", &on("lost")).await;
    let volume = before.disks[0].volume;
    edit(&editor, "shop", &SetVolumeNode { id: volume, node: "lost".to_owned() }).await.unwrap();
    let pools = [(volume, String::new())].into();
    let change = ReclaimDisks { instance: Some(id), node: "new".to_owned(), pools, ..Default::default() };
    assert!(edit_error(&editor, "shop", &change).await.contains("another node"));

    let writes = vec![Write::Delete { key: keys::host("lost") }];
    cloud.store.commit(Commit { writes, ..Commit::default() }).await.unwrap();
    assert!(edit(&editor, "shop", &change).await.unwrap());
    assert!(!edit(&editor, "shop", &change).await.unwrap());

    let after = editor.find::<InstanceRecord>(Kind::Instance, id).await.unwrap().record;
    assert_eq!((after.machine.as_str(), after.power, after.epoch), ("new", Power::Off, before.epoch + 1));
    assert_eq!(cloud.reserved("lost").await, ReservedRecord::default());
    destroy(&editor, "shop", resident).await;
    edit(&editor, "shop", &SetPower { id, action: PowerAction::Start }).await.unwrap();
    destroy(&editor, "shop", id).await;
    assert_eq!(cloud.reserved("new").await, ReservedRecord::default());
}

#[tokio::test]
async fn replacing_disks_keeps_serials_newer_volumes_and_usage() {
    let cloud = Cloud::new(&["a"]).await;
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    let (id, saved) = launch_ok(&editor, "shop", &from_image("debian")).await;
    let original = saved.disks[0].volume;
    let request = CreateVolumeRequest { name: "newer".to_owned(), size_bytes: GIB, ..Default::default() };
    let (newer, _) = edit(&editor, "shop", &CreateVolume { request: &request }).await.unwrap();
    edit(&editor, "shop", &AttachVolume { id, volume: newer, device: String::new() }).await.unwrap();

    for _round in 0..2 {
        let change = restore_of(id, &saved, [VolumeRecord { size_bytes: 2 * GIB, ..Default::default() }]);
        let restored = change.volumes[&original].id;
        edit(&editor, "shop", &RestoreArchived { replaces: true, ..change }).await.unwrap();

        let after = editor.find::<InstanceRecord>(Kind::Instance, id).await.unwrap().record;
        assert!(after.disks.iter().map(|disk| disk.volume).eq([restored, newer]));
        assert_eq!(serial_number(restored), serial_number(original));
        assert_eq!(cloud.reserved("a").await.volumes, [(restored, 2), (newer, 1)].into());
        let usage = editor.quota_usage("shop").await.unwrap();
        assert_eq!(usage.usage_and_limit(crate::quota::Quota::VolumeGib).0, 3);
    }
}
