//! Tests of failover, leases, replicas and move completion.

use plasmavmc_proto::v1::{CreateSnapshotRequest, CreateVolumeRequest, Firmware, Hardware, MoveMode};

use super::*;
use crate::{
    hardware::Capabilities,
    hosts::total_reserved,
    metadata::{leases::LeaseRecord, records::VolumeRecord},
};

/// Returns a request for an instance on `host-1` with failover enabled.
fn recoverable() -> CreateInstanceRequest {
    CreateInstanceRequest { recovers: true, machine: "host-1".to_owned(), ..from_image("debian") }
}

impl Cloud {
    /// Makes `owner` the holder of a node's lease.
    pub(super) async fn set_lease_owner(&self, node: &str, owner: &str) {
        let value = encode(&LeaseRecord::new(owner)).unwrap();
        let writes = vec![Write::Put { key: keys::lease(node), value }];
        self.store.commit(Commit { writes, ..Commit::default() }).await.unwrap();
    }

    async fn lease_owner(&self, node: &str) -> Option<String> {
        let entry = photon_records::read::<LeaseRecord>(&self.store, &keys::lease(node)).await.unwrap();
        entry.map(|(_, lease)| lease.owner)
    }

    /// Records that an instance's volumes have data on its node, with in-sync replicas on the given nodes.
    async fn set_replicas(&self, editor: &Editor, record: &InstanceRecord, copies: &[&str]) {
        for disk in &record.disks {
            let stored: Stored<VolumeRecord> = editor.get(Kind::Volume, "shop", disk.volume).await.unwrap();
            let copies = copies.iter().map(|&node| node.to_owned()).collect();
            let record = VolumeRecord { machine: Some(record.machine.clone()), copies, ..stored.record };
            let key = keys::object(Kind::Volume, "shop", disk.volume);
            let writes = vec![Write::Put { key, value: encode(&record).unwrap() }];
            self.store.commit(Commit { writes, ..Commit::default() }).await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_fails_over_to_replica_after_lease_takeover() {
    let cloud = Cloud::new(&["host-1", "host-2", "host-3"]).await;
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    let (id, record) = launch_ok(&editor, "shop", &recoverable()).await;
    assert_eq!((record.is_leased, cloud.lease_owner("host-1").await.as_deref()), (true, Some("host-1")));
    let recover = RecoverInstance { id, lost_node: "host-1", owner: "host-2" };
    assert_eq!(edit(&editor, "shop", &recover).await.unwrap(), Recovery::NotLeaseOwner);
    cloud.set_lease_owner("host-1", "host-2").await;
    cloud.set_replicas(&editor, &record, &[]).await;
    assert_eq!(edit(&editor, "shop", &recover).await.unwrap(), Recovery::NotMoved);
    cloud.set_replicas(&editor, &record, &["host-3"]).await;
    assert_eq!(edit(&editor, "shop", &recover).await.unwrap(), Recovery::MovedTo("host-3".to_owned()));
    assert_eq!(edit(&editor, "shop", &recover).await.unwrap(), Recovery::NotMoved);

    let current: Stored<InstanceRecord> = editor.get(Kind::Instance, "shop", id).await.unwrap();
    assert_eq!(
        (current.record.machine.as_str(), current.record.epoch, current.record.generation),
        ("host-3", 2, 2)
    );
    let volume = record.disks[0].volume;
    let volume: Stored<VolumeRecord> = editor.get(Kind::Volume, "shop", volume).await.unwrap();
    assert_eq!((volume.record.machine.as_deref(), volume.record.copies.len()), (Some("host-3"), 0));
    assert_eq!(
        cloud.lease_owner("host-3").await.as_deref(),
        Some("host-3"),
        "the new node needs a lease too"
    );
    assert!(cloud.reserved("host-1").await.instances.is_empty());
    assert_eq!(cloud.reserved("host-3").await.instances.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_without_data_fails_over_to_any_node() {
    let cloud = Cloud::new(&["host-1", "host-2"]).await;
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    let (id, _) = launch_ok(&editor, "shop", &recoverable()).await;
    let (other, _) =
        launch_ok(&editor, "shop", &CreateInstanceRequest { recovers: false, ..recoverable() }).await;
    cloud.set_lease_owner("host-1", "host-2").await;
    let recover = |id| RecoverInstance { id, lost_node: "host-1", owner: "host-2" };
    assert_eq!(edit(&editor, "shop", &recover(id)).await.unwrap(), Recovery::MovedTo("host-2".to_owned()));
    assert_eq!(edit(&editor, "shop", &recover(other)).await.unwrap(), Recovery::NotMoved);
    let per_node = Resources { cpus: 1, memory_mib: 1_024, disk_gib: 2 };
    assert_eq!(
        [total_reserved(&cloud.reserved("host-1").await), total_reserved(&cloud.reserved("host-2").await)],
        [per_node; 2]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn lease_release_checks_owner_and_reservations() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    let (id, _) =
        launch_ok(&editor, "shop", &CreateInstanceRequest { recovers: false, ..recoverable() }).await;
    assert_eq!(cloud.lease_owner("host-1").await, None);
    let sync_lease = SyncLeaseMode { id, node: "host-1" };
    assert!(!edit(&editor, "shop", &sync_lease).await.unwrap());
    let update = plasmavmc_proto::v1::UpdateInstanceRequest { recovers: Some(true), ..Default::default() };
    edit(&editor, "shop", &UpdateInstance { id, request: &update }).await.unwrap();
    assert!(edit(&editor, "shop", &sync_lease).await.unwrap());
    assert!(edit_error(&editor, "shop", &SyncLeaseMode { id, node: "host-9" }).await.contains("no instance"));

    let (reserved, _) = photon_records::read::<ReservedRecord>(&cloud.store, &keys::reserved("host-1"))
        .await
        .unwrap()
        .unwrap();
    let end = |owner, reserved| EndLease { node: "host-1", owner, reserved };
    assert!(!edit(&editor, "", &end("host-1", Version::ABSENT)).await.unwrap());
    assert!(!edit(&editor, "", &end("host-2", reserved)).await.unwrap());
    assert!(edit(&editor, "", &end("host-1", reserved)).await.unwrap());
    assert_eq!(cloud.lease_owner("host-1").await, None);
    assert!(edit(&editor, "", &end("host-1", reserved)).await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_placement_prefers_other_zone() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    let (id, record) = launch_ok(&editor, "shop", &recoverable()).await;
    cloud.set_replicas(&editor, &record, &[]).await;
    let volume = record.disks[0].volume;
    let place = |preferred_node| PlaceReplica { id: volume, node: "host-1", preferred_node };
    assert_eq!(edit_error(&editor, "shop", &place(None)).await, "there is no other node");
    let capacity = Resources { cpus: 4, memory_mib: 4_096, disk_gib: 8 };
    for (name, zone) in [("host-2", ""), ("host-3", "b")] {
        let host = HostRecord { capacity, zone: zone.to_owned(), ..HostRecord::default() };
        let writes = vec![Write::Put { key: keys::host(name), value: encode(&host).unwrap() }];
        cloud.store.commit(Commit { writes, ..Commit::default() }).await.unwrap();
    }
    let editor = cloud.editor();
    let placed = edit(&editor, "shop", &place(None)).await.unwrap();
    assert_eq!(placed.twin.as_deref(), Some("host-3"));
    let mark_in_sync = |replica| SetInSyncReplica { id: volume, node: "host-1", replica: Some(replica) };
    edit(&editor, "shop", &mark_in_sync("host-3")).await.unwrap();
    assert_eq!(edit(&editor, "shop", &place(None)).await.unwrap().copies, ["host-3".to_owned()].into());
    for invalid in [mark_in_sync("host-2"), SetInSyncReplica { node: "host-3", ..mark_in_sync("host-3") }] {
        assert!(edit_error(&editor, "shop", &invalid).await.starts_with("the data of volume "));
    }

    // The instance's other volumes are replicated to `host-2`.
    let placed = edit(&editor, "shop", &place(Some("host-2"))).await.unwrap();
    assert_eq!((placed.twin.as_deref(), placed.copies.len()), (Some("host-2"), 0));
    let reserved = async |node| cloud.reserved(node).await.volumes.contains_key(&volume);
    assert_eq!([reserved("host-2").await, reserved("host-3").await], [true, false]);
    assert!(cloud.deletions().await.is_empty(), "the earlier replica stays until the new one is in sync");
    destroy(&editor, "shop", id).await;
    assert_eq!([reserved("host-1").await, reserved("host-2").await], [false, false]);
    let everywhere = ["host-1", "host-2", "host-3"].map(|node| keys::deletion(node, volume));
    assert_eq!(cloud.deletions().await, everywhere);
}

#[tokio::test(flavor = "multi_thread")]
async fn reattaching_volume_invalidates_replica() {
    let cloud = Cloud::new(&["host-1", "host-2"]).await;
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    let name = "data".to_owned();
    let size_bytes = GIB;
    let request = CreateVolumeRequest { name, size_bytes, ..CreateVolumeRequest::default() };
    let (volume, _) = edit(&editor, "shop", &CreateVolume { request: &request }).await.unwrap();
    let copies = async || {
        let stored: Stored<VolumeRecord> = editor.get(Kind::Volume, "shop", volume).await.unwrap();
        stored.record.copies.len()
    };
    let (first, _) = launch_ok(&editor, "shop", &recoverable()).await;
    let (second, _) = launch_ok(&editor, "shop", &recoverable()).await;
    let record =
        edit(&editor, "shop", &AttachVolume { device: String::new(), id: first, volume }).await.unwrap();
    cloud.set_replicas(&editor, &record, &["host-2"]).await;
    edit(&editor, "shop", &DetachVolume { id: first, volume }).await.unwrap();
    assert_eq!(copies().await, 1);
    edit(&editor, "shop", &AttachVolume { device: String::new(), id: second, volume }).await.unwrap();
    assert_eq!(copies().await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn move_completes_once_replica_is_in_sync() {
    let cloud = Cloud::new(&["host-1", "host-2", "host-3"]).await;
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    let (id, record) = launch_ok(&editor, "shop", &recoverable()).await;
    cloud.set_replicas(&editor, &record, &[]).await;
    let move_to = |node| MoveInstance { mode: MoveMode::Unspecified, id, node, timeout_s: 7 };
    let reservation_counts = async |node| {
        let reserved = cloud.reserved(node).await;
        (reserved.instances.len(), reserved.volumes.len())
    };
    let moving = edit(&editor, "shop", &move_to(Some("host-2"))).await.unwrap();
    assert_eq!((moving.destination.as_deref(), moving.generation), (Some("host-2"), 2));
    assert_eq!(edit(&editor, "shop", &move_to(None)).await.unwrap(), moving, "a move is already in progress");
    assert_eq!([reservation_counts("host-1").await, reservation_counts("host-2").await], [(1, 1); 2]);
    // Redirect the move.
    let moving = edit(&editor, "shop", &move_to(Some("host-3"))).await.unwrap();
    assert_eq!([reservation_counts("host-2").await, reservation_counts("host-3").await], [(0, 0), (1, 1)]);
    let complete =
        CompleteMove { generation: moving.generation, migration: None, id, node: "host-1", is_clean: true };
    assert!(edit_error(&editor, "shop", &complete).await.starts_with("the data of volume "));
    let volume = record.disks[0].volume;
    edit(&editor, "shop", &SetInSyncReplica { id: volume, node: "host-1", replica: Some("host-3") })
        .await
        .unwrap();
    for _ in 0..2 {
        edit(&editor, "shop", &complete).await.unwrap();
    }
    let current: Stored<InstanceRecord> = editor.get(Kind::Instance, "shop", id).await.unwrap();
    assert_eq!((current.record.machine.as_str(), current.record.epoch), ("host-3", 2));
    assert_eq!((current.record.destination, current.record.generation), (None, moving.generation));
    let volume: Stored<VolumeRecord> = editor.get(Kind::Volume, "shop", volume).await.unwrap();
    assert_eq!(volume.record.copies, ["host-1".to_owned()].into(), "the source becomes the replica");
    assert_eq!(
        cloud.deletions().await,
        [keys::deletion("host-2", volume.id)],
        "the first destination is cleaned up"
    );
    assert_eq!([reservation_counts("host-1").await, reservation_counts("host-3").await], [(0, 1), (1, 1)]);
    destroy(&editor, "shop", id).await;
    assert_eq!([reservation_counts("host-1").await, reservation_counts("host-3").await], [(0, 0); 2]);
}

#[tokio::test]
async fn first_of_completion_and_rollback_wins() {
    let cloud = Cloud::new(&["host-1", "host-2", "host-3"]).await;
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    let (id, record) = launch_ok(&editor, "shop", &recoverable()).await;
    cloud.set_replicas(&editor, &record, &[]).await;
    let volume = record.disks[0].volume;
    for completes_first in [false, true] {
        let move_to = MoveInstance { id, node: Some("host-2"), timeout_s: 0, mode: MoveMode::Unspecified };
        let InstanceRecord { generation, epoch, .. } = edit(&editor, "shop", &move_to).await.unwrap();
        edit(&editor, "shop", &SetInSyncReplica { id: volume, node: "host-1", replica: Some("host-2") })
            .await
            .unwrap();
        let complete =
            CompleteMove { id, node: "host-1", is_clean: false, generation, migration: Some(Uuid::now_v7()) };
        if completes_first {
            edit(&editor, "shop", &complete).await.unwrap();
        }
        let is_on_source = edit(
            &editor,
            "shop",
            &RollBack { id, epoch, generation, failed: FailedChange::Move, reason: "lost" },
        )
        .await
        .unwrap();
        edit(&editor, "shop", &complete).await.unwrap();
        let current: InstanceRecord = editor.get(Kind::Instance, "shop", id).await.unwrap().record;
        assert_eq!((is_on_source, current.machine == "host-1"), (!completes_first, !completes_first));
        assert_eq!(
            (current.destination, current.migration),
            (None, complete.migration.filter(|_| completes_first))
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn move_to_full_replica_node_reports_shortage() {
    let cloud = Cloud::new(&["host-1", "host-2", "host-3"]).await;
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    let (id, record) = launch_ok(&editor, "shop", &recoverable()).await;
    cloud.set_replicas(&editor, &record, &[]).await;
    let place = PlaceReplica { id: record.disks[0].volume, node: "host-1", preferred_node: Some("host-2") };
    edit(&editor, "shop", &place).await.unwrap();
    let whole_node = CreateInstanceRequest { cpus: 4, machine: "host-2".to_owned(), ..from_image("debian") };
    launch_ok(&editor, "shop", &whole_node).await;
    let move_to = |node| MoveInstance { id, node: Some(node), timeout_s: 0, mode: MoveMode::Unspecified };

    let error = edit_error(&editor, "shop", &move_to("host-2")).await;

    assert!(error.starts_with("host-2 has too few processors"), "{error}");
    assert_eq!(edit_error(&editor, "shop", &move_to("host-9")).await, r#"there is no node "host-9""#);
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_placement_and_failover_respect_hardware() {
    let cloud = Cloud::new(&[]).await;
    for (name, zone, has_uefi) in [("host-1", "a", true), ("host-2", "a", true), ("host-3", "b", false)] {
        let host = HostRecord {
            capacity: Resources { cpus: 4, memory_mib: 4_096, disk_gib: 8 },
            zone: zone.to_owned(),
            capabilities: Some(Capabilities { has_uefi, ..Capabilities::default() }),
            ..HostRecord::default()
        };
        let writes = vec![Write::Put { key: keys::host(name), value: encode(&host).unwrap() }];
        cloud.store.commit(Commit { writes, ..Commit::default() }).await.unwrap();
    }
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    let hardware = Hardware { firmware: Firmware::Uefi.into(), ..Hardware::default() };
    let request = CreateInstanceRequest { hardware: Some(hardware), ..recoverable() };
    let (id, record) = launch_ok(&editor, "shop", &request).await;
    cloud.set_replicas(&editor, &record, &[]).await;
    let place = PlaceReplica { id: record.disks[0].volume, node: "host-1", preferred_node: None };
    assert_eq!(edit(&editor, "shop", &place).await.unwrap().twin.as_deref(), Some("host-2"));

    cloud.set_lease_owner("host-1", "host-2").await;
    let recover = RecoverInstance { id, lost_node: "host-1", owner: "host-2" };
    cloud.set_replicas(&editor, &record, &["host-3"]).await;
    let error = edit_error(&editor, "shop", &recover).await;
    assert!(error.starts_with("node host-3 cannot run the instance"), "{error}");
    cloud.set_replicas(&editor, &record, &["host-2", "host-3"]).await;
    assert_eq!(edit(&editor, "shop", &recover).await.unwrap(), Recovery::MovedTo("host-2".to_owned()));
}

/// Launches an instance on `host-1` that has a replica on `host-2`, and returns the change that restores its snapshot.
async fn launch_with_snapshot(cloud: &Cloud, editor: &Editor) -> RestoreSnapshot {
    create_debian_image(editor, "shop").await;
    let (id, record) = launch_ok(editor, "shop", &recoverable()).await;
    cloud.set_replicas(editor, &record, &["host-2"]).await;
    RestoreSnapshot { id, snapshot: take_snapshot(editor, id).await }
}

async fn take_snapshot(editor: &Editor, instance: Uuid) -> Uuid {
    let request = CreateSnapshotRequest::default();
    let (id, _) = edit(editor, "shop", &CreateSnapshot { instance, request: &request }).await.unwrap();
    edit(editor, "shop", &FinishSnapshot { id, outcome: Ok(()), copies: Vec::new() }).await.unwrap();
    id
}

async fn fail_over(cloud: &Cloud, editor: &Editor, id: Uuid) -> InstanceRecord {
    cloud.set_lease_owner("host-1", "host-2").await;
    let recover = RecoverInstance { id, lost_node: "host-1", owner: "host-2" };
    assert_eq!(edit(editor, "shop", &recover).await.unwrap(), Recovery::MovedTo("host-2".to_owned()));
    editor.get(Kind::Instance, "shop", id).await.unwrap().record
}

#[tokio::test(flavor = "multi_thread")]
async fn failover_reports_only_a_restore_that_was_not_applied() {
    let reason = "the snapshot was not restored, because node host-1 was lost";
    for (applied_generation, expected) in [(1, Some((3, reason.to_owned()))), (2, None)] {
        let cloud = Cloud::new(&["host-1", "host-2"]).await;
        let editor = cloud.editor();
        let restore = launch_with_snapshot(&cloud, &editor).await;
        edit(&editor, "shop", &restore).await.unwrap();
        cloud.report_guest("host-1", restore.id, (applied_generation, GuestState::Running)).await;

        let record = fail_over(&cloud, &editor, restore.id).await;

        assert_eq!((record.generation, record.rollback), (3, expected));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_is_refused_until_the_new_node_has_reported() {
    let cloud = Cloud::new(&["host-1", "host-2"]).await;
    let editor = cloud.editor();
    let id = launch_with_snapshot(&cloud, &editor).await.id;
    let record = fail_over(&cloud, &editor, id).await;
    let restore = RestoreSnapshot { id, snapshot: take_snapshot(&editor, id).await };

    assert!(edit_error(&editor, "shop", &restore).await.contains("still arriving"));
    cloud.report_guest("host-2", id, (record.generation, GuestState::Running)).await;
    edit(&editor, "shop", &restore).await.unwrap();
}
