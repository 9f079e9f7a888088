//! Tests of imported disks and of changing the firmware.

use plasmavmc_proto::v1::{
    CreateSnapshotRequest, CreateVolumeRequest, Firmware, Hardware, ImportDisk, ImportSpec,
    UpdateInstanceRequest,
};

use super::*;
use crate::{
    hardware::{Capabilities, UEFI_VARIABLES_BYTES},
    spec::imported_volumes,
};

async fn cloud_with_uefi() -> Cloud {
    let cloud = Cloud::new(&[]).await;
    let host = HostRecord {
        capacity: Resources { cpus: 4, memory_mib: 4_096, disk_gib: 8 },
        capabilities: Some(Capabilities { has_uefi: true, ..Capabilities::default() }),
        ..HostRecord::default()
    };
    let writes = vec![Write::Put { key: keys::host("a"), value: encode(&host).unwrap() }];
    cloud.store.commit(Commit { writes, ..Commit::default() }).await.unwrap();
    cloud
}

fn hardware(firmware: Firmware) -> Option<Hardware> {
    Some(Hardware { firmware: firmware.into(), ..Hardware::default() })
}

fn disk(size_bytes: u64) -> ImportDisk {
    ImportDisk { size_bytes, ..ImportDisk::default() }
}

fn uefi_import() -> ImportSpec {
    let instance = CreateInstanceRequest {
        name: "web".to_owned(),
        hardware: hardware(Firmware::Uefi),
        ..Default::default()
    };
    let variables = ImportDisk { is_uefi_variables: true, ..disk(UEFI_VARIABLES_BYTES) };
    ImportSpec {
        instance: Some(instance),
        disks: vec![disk(GIB), disk(2 * GIB), variables],
        ..Default::default()
    }
}

#[tokio::test]
async fn dry_run_stores_nothing_and_import_owns_its_volumes() {
    let cloud = cloud_with_uefi().await;
    let editor = cloud.editor();
    let spec = uefi_import();
    let volumes = imported_volumes(&spec).unwrap();
    let id = Uuid::now_v7();
    let request = spec.instance.as_ref().unwrap();
    let change =
        CreateInstance { id, request, host_name: "web", nics: Vec::new(), backup: None, imported: &volumes };
    let before = cloud.records().await;

    assert_eq!(editor.dry_run("shop", &author(), &change).await.unwrap().record.machine, "a");
    assert_eq!(cloud.records().await, before);

    let record = edit(&editor, "shop", &change).await.unwrap().record;
    assert!(record.disks.iter().map(|disk| disk.volume).eq(volumes.iter().map(|volume| volume.id)));
    assert_eq!(record.firmware_volume(), Some(volumes[2].id));
    assert_eq!(cloud.reserved("a").await.volumes.values().sum::<u64>(), 4);
    assert!(matches!(editor.dry_run("shop", &author(), &change).await, Err(EditError::Exists { .. })));
    destroy(&editor, "shop", id).await;
    assert!(cloud.reserved("a").await.volumes.is_empty());
}

#[test]
fn inconsistent_imports_are_rejected() {
    let faults: [fn(&mut ImportSpec); 8] = [
        |spec| spec.disks.clear(),
        |spec| spec.disks.swap(1, 2),
        |spec| spec.disks = vec![disk(GIB); 17],
        |spec| spec.disks[0].size_bytes = 1,
        |spec| spec.disks[2].size_bytes = GIB,
        |spec| spec.volume = Some(CreateVolumeRequest::default()),
        |spec| spec.instance.as_mut().unwrap().hardware = None,
        |spec| spec.instance.as_mut().unwrap().source = from_image("debian").source,
    ];
    for fault in faults {
        let mut spec = uefi_import();
        fault(&mut spec);
        assert!(imported_volumes(&spec).is_err(), "{spec:?}");
    }
}

#[tokio::test]
async fn firmware_changes_while_off_and_without_snapshots() {
    let cloud = cloud_with_uefi().await;
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    let (id, mut record) = launch_ok(&editor, "shop", &from_image("debian")).await;
    let update = |firmware| UpdateInstanceRequest { hardware: hardware(firmware), ..Default::default() };
    let to_uefi = UpdateInstance { id, request: &update(Firmware::Uefi) };
    assert!(edit_error(&editor, "shop", &to_uefi).await.starts_with("stop the instance"));

    for (firmware, disk_count) in [(Firmware::Uefi, 2), (Firmware::SecureBoot, 2), (Firmware::Bios, 1)] {
        let variables = record.firmware_volume();
        cloud.report_guest("a", id, (record.generation, GuestState::Off)).await;
        record = edit(&editor, "shop", &UpdateInstance { id, request: &update(firmware) }).await.unwrap();
        assert_ne!(record.firmware_volume(), variables);
        assert_eq!(record.disks.len(), disk_count);
        assert_eq!(cloud.reserved("a").await.volumes.len(), disk_count);
    }

    cloud.report_guest("a", id, (record.generation, GuestState::Off)).await;
    let snapshot = CreateSnapshot { instance: id, request: &CreateSnapshotRequest::default() };
    edit(&editor, "shop", &snapshot).await.unwrap();
    assert!(edit_error(&editor, "shop", &to_uefi).await.contains("snapshots"));
}
