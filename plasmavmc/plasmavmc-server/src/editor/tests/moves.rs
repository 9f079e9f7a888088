//! Tests of reservations and concurrent changes while an instance moves.

use plasmavmc_proto::v1::{
    CreateGroupRequest, CreateSnapshotRequest, CreateVolumeRequest, GroupRule, MoveMode, UpdateVolumeRequest,
};

use super::*;
use crate::{
    hardware::{Capabilities, Hardware},
    platform::Platform,
};

fn on_node(node: &str) -> CreateInstanceRequest {
    CreateInstanceRequest { machine: node.to_owned(), ..from_image("debian") }
}

fn move_to(id: Uuid, node: &str) -> MoveInstance<'_> {
    MoveInstance { mode: MoveMode::Unspecified, id, node: Some(node), timeout_s: 0 }
}

/// The node has not created the instance's disk yet.
#[tokio::test(flavor = "multi_thread")]
async fn move_releases_reservations_of_disk_without_data() {
    let cloud = Cloud::new(&["host-1", "host-2", "host-3"]).await;
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    let request = CreateVolumeRequest { size_bytes: GIB, ..CreateVolumeRequest::default() };
    let (data, _) = edit(&editor, "shop", &CreateVolume { request: &request }).await.unwrap();
    let (id, record) = launch_ok(&editor, "shop", &on_node("host-1")).await;
    let root = record.disks[0].volume;
    for node in ["host-2", "host-3", "host-1"] {
        edit(&editor, "shop", &move_to(id, node)).await.unwrap();
        for other in ["host-2", "host-3"] {
            let has_reservation = cloud.reserved(other).await != ReservedRecord::default();
            assert_eq!(has_reservation, other == node, "{other} while moving to {node}");
        }
    }
    edit(&editor, "shop", &move_to(id, "host-2")).await.unwrap();
    let request = UpdateVolumeRequest { size_bytes: Some(3 * GIB), ..UpdateVolumeRequest::default() };
    edit(&editor, "shop", &UpdateVolume { id: root, request: &request }).await.unwrap();
    for node in ["host-1", "host-2"] {
        assert_eq!(cloud.reserved(node).await.volumes, [(root, 3)].into(), "{node}");
    }
    let attach_error =
        edit_error(&editor, "shop", &AttachVolume { device: String::new(), id, volume: data }).await;
    assert!(attach_error.starts_with("the instance is moving to another node"), "{attach_error}");
    assert_eq!(edit_error(&editor, "shop", &DetachVolume { id, volume: root }).await, attach_error);
    destroy(&editor, "shop", id).await;
    for node in ["host-1", "host-2", "host-3"] {
        assert_eq!(cloud.reserved(node).await, ReservedRecord::default(), "{node}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_moves_respect_anti_affinity() {
    let cloud = Cloud::new(&["host-1", "host-2", "host-3"]).await;
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    let request =
        CreateGroupRequest { name: "web".to_owned(), rule: GroupRule::Apart.into(), ..Default::default() };
    edit(&editor, "shop", &CreateGroup { request: &request }).await.unwrap();
    let member_on = |node| CreateInstanceRequest { group: "web".to_owned(), ..on_node(node) };
    let (first, _) = launch_ok(&editor, "shop", &member_on("host-1")).await;
    let (second, _) = launch_ok(&editor, "shop", &member_on("host-2")).await;
    edit(&editor, "shop", &move_to(first, "host-3")).await.unwrap();
    let result = edit(&editor, "shop", &move_to(second, "host-3")).await;
    assert!(matches!(result, Err(EditError::Unschedulable(_))), "{result:?}");
    // Cancel the first move.
    edit(&editor, "shop", &move_to(first, "host-1")).await.unwrap();
    edit(&editor, "shop", &move_to(second, "host-3")).await.unwrap();
}

/// A move whose transaction races with a snapshot from another editor.
struct MoveRacingSnapshot<'a> {
    id: Uuid,
    other: &'a Editor,
}

impl Change for MoveRacingSnapshot<'_> {
    type Output = InstanceRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<InstanceRecord, EditError> {
        let moving = move_to(self.id, "host-2").decide(transaction).await?;
        let request = CreateSnapshotRequest::default();
        edit(self.other, "shop", &CreateSnapshot { instance: self.id, request: &request }).await?;
        Ok(moving)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_snapshot_blocks_move() {
    let cloud = Cloud::new(&["host-1", "host-2"]).await;
    let editor = cloud.editor();
    let other_editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    let (id, _) = launch_ok(&editor, "shop", &on_node("host-1")).await;
    let error = edit_error(&editor, "shop", &MoveRacingSnapshot { id, other: &other_editor }).await;
    assert!(error.starts_with("the instance is in use by snapshot "), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn move_mode_follows_cpu_of_running_guest() {
    let cloud = Cloud::new(&[]).await;
    let host = HostRecord {
        capacity: Resources { cpus: 4, memory_mib: 4_096, disk_gib: 8 },
        capabilities: Some(Capabilities {
            cpu_models: [crate::hardware::BASE_CPU.to_owned()].into(),
            ..Capabilities::default()
        }),
        ..HostRecord::default()
    };
    let put = async |key, value| {
        let writes = vec![Write::Put { key, value }];
        cloud.store.commit(Commit { writes, ..Commit::default() }).await.unwrap();
    };
    for name in ["host-1", "host-2"] {
        put(keys::host(name), encode(&host).unwrap()).await;
    }
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    let (id, record) = launch_ok(&editor, "shop", &on_node("host-1")).await;
    let running = Hardware { cpu_model: Some("host".to_owned()), ..Hardware::default() };
    let report = GuestRecord {
        platform: Some(Platform::at_next_start(Some(&running), &host)),
        refusal: None,
        generation: record.generation,
        state: GuestState::Running,
        reason: String::new(),
        percent: 0,
        since_unix_ms: 0,
        is_unresponsive: false,
    };
    put(keys::guest("host-1", id), encode(&report).unwrap()).await;
    let live = MoveInstance { mode: MoveMode::Live, ..move_to(id, "host-2") };

    let error = edit_error(&editor, "shop", &live).await;
    assert!(error.contains("the CPU model host"), "{error}");
    assert_eq!(edit(&editor, "shop", &move_to(id, "host-2")).await.unwrap().live_move, None);

    cloud.report_guest("host-1", id, (record.generation, GuestState::Off)).await;
    assert!(edit(&editor, "shop", &live).await.unwrap().live_move.is_some());
}
