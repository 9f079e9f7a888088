//! Tests of the records of disks that come back from a backup of the cloud.

use plasmavmc_proto::v1::CreateVolumeRequest;

use super::*;
use crate::{
    backups::{Description, restored_volume_id, serial_number},
    metadata::records::{Power, VolumeRecord},
    spec::ImportedVolume,
};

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

    for round in 0..2 {
        let restored = restored_volume_id(original, round);
        let record = VolumeRecord { size_bytes: 2 * GIB, ..VolumeRecord::default() };
        let change = RestoreArchived {
            id,
            saved: Description { instance: Some(saved.clone()), ..Description::default() },
            new_name: String::new(),
            volumes: [(original, ImportedVolume { id: restored, record, is_uefi_variables: false })].into(),
            nics: Vec::new(),
            node: "a".to_owned(),
            replaces: true,
        };
        edit(&editor, "shop", &change).await.unwrap();

        let after = editor.find::<InstanceRecord>(Kind::Instance, id).await.unwrap().record;
        assert!(after.disks.iter().map(|disk| disk.volume).eq([restored, newer]));
        assert_eq!(serial_number(restored), serial_number(original));
        assert_eq!(cloud.reserved("a").await.volumes, [(restored, 2), (newer, 1)].into());
        let usage = editor.quota_usage("shop").await.unwrap();
        assert_eq!(usage.usage_and_limit(crate::quota::Quota::VolumeGib).0, 3);
    }
}
