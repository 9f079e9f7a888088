//! Tests of what happens to replicas and snapshots when drives fail, and of when a replica is given up.

use std::collections::BTreeSet;

use plasmavmc_proto::v1::{CreateSnapshotRequest, MoveMode, UpdateInstanceRequest};

use super::*;
use crate::{
    hosts::POOL_FULL,
    metadata::records::{
        PoolRecord, RestoreProgress, SnapshotCopy, SnapshotRecord, SnapshotState, VolumeRecord,
    },
    standby::Relocation,
};

const PROJECT: &str = "shop";
const DEAD: &str = "cannot be written: Input/output error";

/// Three nodes, and an instance on n1 whose replica is in sync on n2.
struct Fixture {
    cloud: Cloud,
    editor: Editor,
    id: Uuid,
    disk: Uuid,
}

impl Fixture {
    async fn new() -> Self {
        let cloud = Cloud::new(&[]).await;
        let editor = cloud.editor();
        let mut fixture = Self { cloud, editor, id: Uuid::nil(), disk: Uuid::nil() };
        for node in ["n1", "n2", "n3"] {
            fixture.report_pool(node, None, false).await;
        }
        create_debian_image(&fixture.editor, PROJECT).await;
        let request =
            CreateInstanceRequest { machine: "n1".to_owned(), recovers: true, ..from_image("debian") };
        let (id, record) = launch_ok(&fixture.editor, PROJECT, &request).await;
        fixture.id = id;
        fixture.disk = record.disks[0].volume;
        fixture.edit(&SetVolumeNode { id: fixture.disk, node: "n1".to_owned() }).await.unwrap();
        fixture
            .edit(&PlaceReplica { id: fixture.disk, node: "n1", preferred_node: Some("n2") })
            .await
            .unwrap();
        fixture.set_in_sync(Some("n2")).await;
        fixture
    }

    async fn edit<C: Change>(&self, change: &C) -> Result<C::Output, EditError> {
        self.editor.hosts().refresh().await.unwrap();
        Box::pin(edit(&self.editor, PROJECT, change)).await
    }

    async fn report_pool(&self, node: &str, problem: Option<&str>, has_failed: bool) {
        let pool = PoolRecord { problem: problem.map(str::to_owned), has_failed, ..PoolRecord::default() };
        let capacity = Resources { cpus: 8, memory_mib: 8_192, disk_gib: 100 };
        let host = HostRecord { capacity, default_pool: Some(pool), ..HostRecord::default() };
        let writes = vec![Write::Put { key: keys::host(node), value: encode(&host).unwrap() }];
        self.cloud.store.commit(Commit { writes, ..Commit::default() }).await.unwrap();
    }

    async fn set_in_sync(&self, replica: Option<&str>) {
        self.edit(&SetInSyncReplica { id: self.disk, node: "n1", replica }).await.unwrap();
    }

    async fn instance(&self) -> InstanceRecord {
        self.editor.get(Kind::Instance, PROJECT, self.id).await.unwrap().record
    }

    async fn volume(&self) -> VolumeRecord {
        self.editor.get(Kind::Volume, PROJECT, self.disk).await.unwrap().record
    }

    async fn nodes_with_reservation(&self) -> Vec<&'static str> {
        let mut nodes = Vec::new();
        for node in ["n1", "n2", "n3"] {
            nodes.extend(self.cloud.reserved(node).await.volumes.contains_key(&self.disk).then_some(node));
        }
        nodes
    }

    async fn take_snapshot(&self, is_copied: bool) -> Uuid {
        let request = CreateSnapshotRequest::default();
        let (id, _) = self.edit(&CreateSnapshot { instance: self.id, request: &request }).await.unwrap();
        let copy = CopiedSnapshot { volume: self.disk, node: "n2".to_owned(), copy: SnapshotCopy::Identical };
        let copies = is_copied.then_some(copy).into_iter().collect();
        self.edit(&FinishSnapshot { id, outcome: Ok(()), copies }).await.unwrap();
        id
    }

    async fn hand_over(&self, is_readable: bool) -> Result<String, String> {
        let change = HandOver { id: self.id, node: "n1", epoch: 1, reason: "its drive died", is_readable };
        self.edit(&change).await.map_err(|error| error.to_string())
    }

    async fn move_to(&self, node: &str) {
        self.edit(&MoveInstance { id: self.id, node: Some(node), timeout_s: 0, mode: MoveMode::Restart })
            .await
            .unwrap();
    }

    async fn assign_standby(
        &self,
        relocation: Relocation,
        is_source_verified: bool,
    ) -> Result<Option<String>, EditError> {
        self.edit(&AssignStandby { id: self.id, node: "n1", relocation, is_source_verified }).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn handover_needs_no_lease_and_keeps_the_copied_snapshots() {
    let fixture = Fixture::new().await;
    let snapshots = [fixture.take_snapshot(true).await, fixture.take_snapshot(false).await];

    assert_eq!(fixture.hand_over(false).await.unwrap(), "n2");

    let instance = fixture.instance().await;
    assert_eq!((instance.epoch, instance.handover.unwrap().reason.as_str()), (2, "its drive died"));
    let volume = fixture.volume().await;
    assert_eq!((volume.machine.as_deref(), volume.twin.as_deref()), (Some("n2"), Some("n1")));
    assert!(volume.copies.is_empty() && volume.replica_snapshots.is_empty());
    for (id, expected) in snapshots.into_iter().zip([SnapshotState::Ready, SnapshotState::Failed]) {
        let snapshot: SnapshotRecord = fixture.editor.get(Kind::Snapshot, PROJECT, id).await.unwrap().record;
        assert_eq!(snapshot.state, expected);
    }
    assert!(fixture.hand_over(false).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn handover_needs_a_replica_in_sync_with_room() {
    let fixture = Fixture::new().await;
    for problem in [POOL_FULL, DEAD] {
        fixture.report_pool("n2", Some(problem), false).await;
        assert_eq!(
            fixture.hand_over(false).await.unwrap_err(),
            format!("storage pool default on n2 {problem}")
        );
    }
    fixture.report_pool("n2", None, false).await;
    fixture.set_in_sync(None).await;

    assert!(fixture.hand_over(false).await.unwrap_err().contains("in sync"));
    assert_eq!(fixture.instance().await.machine, "n1");
}

#[tokio::test(flavor = "multi_thread")]
async fn stopped_instance_keeps_its_file_on_a_full_drive_as_its_replica() {
    let fixture = Fixture::new().await;
    let snapshot = fixture.take_snapshot(true).await;
    fixture.edit(&SetPower { id: fixture.id, action: PowerAction::Stop { timeout_s: 0 } }).await.unwrap();

    fixture.hand_over(true).await.unwrap();

    let volume = fixture.volume().await;
    assert!(volume.copies.contains("n1") && volume.replica_snapshots.contains_key(&snapshot));
}

#[tokio::test(flavor = "multi_thread")]
async fn failover_waits_for_an_unreadable_replica_but_uses_a_full_one() {
    let fixture = Fixture::new().await;
    fixture.cloud.set_lease_owner("n1", "n3").await;
    let recover = RecoverInstance { id: fixture.id, lost_node: "n1", owner: "n3" };

    fixture.report_pool("n2", Some("is not mounted"), true).await;
    assert!(matches!(fixture.edit(&recover).await, Err(EditError::ReplicaFault(_))));
    fixture.report_pool("n2", Some(POOL_FULL), true).await;
    assert_eq!(fixture.edit(&recover).await.unwrap(), Recovery::MovedTo("n2".to_owned()));
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_that_was_changing_replicas_is_repeated_on_their_node() {
    for (progress, expected) in [
        (RestoreProgress::Reverting, RestoreProgress::Interrupted),
        (RestoreProgress::Done, RestoreProgress::Done),
    ] {
        let fixture = Fixture::new().await;
        let id = fixture.id;
        fixture.edit(&RestoreSnapshot { id, snapshot: fixture.take_snapshot(true).await }).await.unwrap();
        fixture.edit(&SetRestoreProgress { id, node: "n1", count: 1, progress }).await.unwrap();

        fixture.hand_over(false).await.unwrap();

        let instance = fixture.instance().await;
        assert_eq!((instance.restore.unwrap().progress, instance.rollback), (expected, None));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_leaves_a_drive_only_once_its_fault_has_lasted() {
    let fixture = Fixture::new().await;
    fixture.take_snapshot(true).await;
    fixture.report_pool("n2", Some(DEAD), false).await;
    assert_eq!(fixture.assign_standby(Relocation::FromLiveNodes, false).await.unwrap(), None);

    fixture.report_pool("n2", Some(DEAD), true).await;
    assert_eq!(
        fixture.assign_standby(Relocation::FromLiveNodes, false).await.unwrap().as_deref(),
        Some("n3")
    );

    assert!(fixture.volume().await.replica_snapshots.is_empty());
    assert_eq!(fixture.nodes_with_reservation().await, ["n1", "n3"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_whose_copies_keep_failing_moves_only_if_another_node_can_take_it() {
    let fixture = Fixture::new().await;
    fixture.set_in_sync(None).await;
    for (is_cancelled, expected) in [(false, "n2"), (true, "n3")] {
        fixture.edit(&CordonNode { node: "n3".to_owned(), is_cancelled }).await.unwrap();

        assert_eq!(
            fixture.assign_standby(Relocation::Preferred, true).await.unwrap().as_deref(),
            Some(expected)
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_waits_out_a_cordon_and_leaves_a_drained_node_after_the_source_is_read() {
    let fixture = Fixture::new().await;
    fixture.edit(&CordonNode { node: "n2".to_owned(), is_cancelled: false }).await.unwrap();
    assert_eq!(fixture.assign_standby(Relocation::FromLiveNodes, true).await.unwrap(), None);

    fixture.edit(&DrainNode { node: "n2".to_owned() }).await.unwrap();
    fixture.assign_standby(Relocation::FromLiveNodes, false).await.unwrap_err();
    assert!(fixture.volume().await.copies.contains("n2"));

    assert_eq!(fixture.assign_standby(Relocation::FromLiveNodes, true).await.unwrap().as_deref(), Some("n3"));
}

#[tokio::test(flavor = "multi_thread")]
async fn move_keeps_the_replica_until_the_source_redirects_it_and_its_file_for_longer() {
    let fixture = Fixture::new().await;
    fixture.move_to("n3").await;
    assert!(fixture.volume().await.copies.contains("n2"));

    fixture.edit(&RedirectReplicas { id: fixture.id, node: "n1", destination: "n3" }).await.unwrap();
    assert_eq!(fixture.volume().await.former_replicas, ["n2".to_owned()].into());
    assert_eq!(fixture.nodes_with_reservation().await, ["n1", "n3"]);
    assert!(fixture.cloud.deletions().await.is_empty());

    fixture.set_in_sync(Some("n3")).await;
    assert_eq!(fixture.cloud.deletions().await, [keys::deletion("n2", fixture.disk)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn move_that_ends_before_the_redirection_frees_its_destination() {
    let fixture = Fixture::new().await;
    fixture.move_to("n3").await;
    fixture.move_to("n1").await;
    assert_eq!(fixture.nodes_with_reservation().await, ["n1", "n2"]);

    fixture.move_to("n3").await;
    assert_eq!(fixture.hand_over(false).await.unwrap(), "n2");
    assert_eq!(fixture.nodes_with_reservation().await, ["n1", "n2"]);
    assert!(fixture.cloud.reserved("n3").await.instances.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn outdated_replica_can_be_adopted() {
    let fixture = Fixture::new().await;
    fixture.set_in_sync(None).await;

    fixture.edit(&AdoptVolume { id: fixture.disk, node: "n2", name: "" }).await.unwrap();

    assert_eq!(fixture.instance().await.machine, "n2");
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_is_dropped_only_when_nothing_needs_it() {
    let fixture = Fixture::new().await;
    let drop_replica = DropReplica { id: fixture.disk, node: "n1" };
    fixture.edit(&drop_replica).await.unwrap();
    assert_eq!(fixture.nodes_with_reservation().await, ["n1", "n2"]);

    let request = UpdateInstanceRequest { recovers: Some(false), ..Default::default() };
    fixture.edit(&UpdateInstance { id: fixture.id, request: &request }).await.unwrap();
    fixture.edit(&drop_replica).await.unwrap();

    let volume = fixture.volume().await;
    assert_eq!((volume.twin, volume.copies), (None, BTreeSet::new()));
    assert_eq!(fixture.nodes_with_reservation().await, ["n1"]);
    assert_eq!(fixture.cloud.deletions().await, [keys::deletion("n2", fixture.disk)]);
}
