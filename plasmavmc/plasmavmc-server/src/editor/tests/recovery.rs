//! Instances whose machine is lost.

use plasmavmc_proto::v1::{CreateVolumeRequest, MoveMode};

use super::*;
use crate::{
    hosts::total,
    metadata::records::{LeaseRecord, VolumeRecord},
};

/// An instance that is started elsewhere when its machine is lost.
fn lasting() -> CreateInstanceRequest {
    CreateInstanceRequest { recovers: true, machine: "host-1".to_owned(), ..of("debian") }
}

impl Cloud {
    /// A machine writes the lease of this one, or of another one.
    async fn lease(&self, machine: &str, owner: &str) {
        let value = encode(&LeaseRecord::new(owner)).unwrap();
        let writes = vec![Write::Put { key: keys::lease(machine), value }];
        self.store.commit(Commit { writes, ..Commit::default() }).await.unwrap();
    }

    async fn owner(&self, machine: &str) -> Option<String> {
        let found = photon_records::read::<LeaseRecord>(&self.store, &keys::lease(machine)).await.unwrap();
        found.map(|(_, lease)| lease.owner)
    }

    /// The data of an instance's disks is at its machine, and these have a copy of it.
    async fn copy(&self, editor: &Editor, record: &InstanceRecord, copies: &[&str]) {
        for disk in &record.disks {
            let stored: Stored<VolumeRecord> = editor.get(Kind::Volume, "shop", disk.volume).await.unwrap();
            let copies = copies.iter().map(|&machine| machine.to_owned()).collect();
            let record = VolumeRecord { machine: Some(record.machine.clone()), copies, ..stored.record };
            let key = keys::object(Kind::Volume, "shop", disk.volume);
            let writes = vec![Write::Put { key, value: encode(&record).unwrap() }];
            self.store.commit(Commit { writes, ..Commit::default() }).await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_goes_where_its_data_is_when_its_machine_has_lost_its_lease() {
    let cloud = Cloud::new(&["host-1", "host-2", "host-3"]).await;
    let editor = cloud.editor();
    debian(&editor, "shop").await;
    let (id, record) = launched(&editor, "shop", &lasting()).await;
    assert_eq!((record.is_leased, cloud.owner("host-1").await.as_deref()), (true, Some("host-1")));
    let recover = RecoverInstance { id, lost: "host-1", owner: "host-2" };
    assert_eq!(edit(&editor, "shop", &recover).await.unwrap(), Recovery::NotOurs);
    cloud.lease("host-1", "host-2").await;
    cloud.copy(&editor, &record, &[]).await;
    assert_eq!(edit(&editor, "shop", &recover).await.unwrap(), Recovery::Stays);
    cloud.copy(&editor, &record, &["host-3"]).await;
    assert_eq!(edit(&editor, "shop", &recover).await.unwrap(), Recovery::At("host-3".to_owned()));
    assert_eq!(edit(&editor, "shop", &recover).await.unwrap(), Recovery::Stays);

    let now: Stored<InstanceRecord> = editor.get(Kind::Instance, "shop", id).await.unwrap();
    assert_eq!((now.record.machine.as_str(), now.record.epoch, now.record.generation), ("host-3", 2, 2));
    let volume = record.disks[0].volume;
    let volume: Stored<VolumeRecord> = editor.get(Kind::Volume, "shop", volume).await.unwrap();
    assert_eq!((volume.record.machine.as_deref(), volume.record.copies.len()), (Some("host-3"), 0));
    assert_eq!(cloud.owner("host-3").await.as_deref(), Some("host-3"), "it may be lost as well");
    assert!(cloud.reserved("host-1").await.instances.is_empty());
    assert_eq!(cloud.reserved("host-3").await.instances.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_without_data_goes_anywhere_with_its_room() {
    let cloud = Cloud::new(&["host-1", "host-2"]).await;
    let editor = cloud.editor();
    debian(&editor, "shop").await;
    let (id, _) = launched(&editor, "shop", &lasting()).await;
    let (other, _) = launched(&editor, "shop", &CreateInstanceRequest { recovers: false, ..lasting() }).await;
    cloud.lease("host-1", "host-2").await;
    let recover = |id| RecoverInstance { id, lost: "host-1", owner: "host-2" };
    assert_eq!(edit(&editor, "shop", &recover(id)).await.unwrap(), Recovery::At("host-2".to_owned()));
    assert_eq!(edit(&editor, "shop", &recover(other)).await.unwrap(), Recovery::Stays);
    let taken = Resources { cpus: 1, memory_mib: 1_024, disk_gib: 2 };
    assert_eq!([total(&cloud.reserved("host-1").await), total(&cloud.reserved("host-2").await)], [taken; 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn lease_is_given_up_only_while_nothing_new_needs_it() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    debian(&editor, "shop").await;
    let (id, _) = launched(&editor, "shop", &CreateInstanceRequest { recovers: false, ..lasting() }).await;
    assert_eq!(cloud.owner("host-1").await, None);
    let settle = SettleLease { id, machine: "host-1" };
    assert!(!edit(&editor, "shop", &settle).await.unwrap());
    let update = plasmavmc_proto::v1::UpdateInstanceRequest { recovers: Some(true), ..Default::default() };
    edit(&editor, "shop", &UpdateInstance { id, request: &update }).await.unwrap();
    assert!(edit(&editor, "shop", &settle).await.unwrap());
    assert!(refusal(&editor, "shop", &SettleLease { id, machine: "host-9" }).await.contains("no instance"));

    let (reserved, _) = photon_records::read::<ReservedRecord>(&cloud.store, &keys::reserved("host-1"))
        .await
        .unwrap()
        .unwrap();
    let end = |owner, reserved| EndLease { machine: "host-1", owner, reserved };
    assert!(!edit(&editor, "", &end("host-1", Version::ABSENT)).await.unwrap());
    assert!(!edit(&editor, "", &end("host-2", reserved)).await.unwrap());
    assert!(edit(&editor, "", &end("host-1", reserved)).await.unwrap());
    assert_eq!(cloud.owner("host-1").await, None);
    assert!(edit(&editor, "", &end("host-1", reserved)).await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_are_at_one_other_machine_which_is_in_another_zone_if_there_is_one() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    debian(&editor, "shop").await;
    let (id, record) = launched(&editor, "shop", &lasting()).await;
    cloud.copy(&editor, &record, &[]).await;
    let volume = record.disks[0].volume;
    let place = |near| PlaceCopy { id: volume, machine: "host-1", near };
    assert_eq!(refusal(&editor, "shop", &place(None)).await, "there is no other node");
    let capacity = Resources { cpus: 4, memory_mib: 4_096, disk_gib: 8 };
    for (name, zone) in [("host-2", ""), ("host-3", "b")] {
        let host = HostRecord { capacity, zone: zone.to_owned(), ..HostRecord::default() };
        let writes = vec![Write::Put { key: keys::host(name), value: encode(&host).unwrap() }];
        cloud.store.commit(Commit { writes, ..Commit::default() }).await.unwrap();
    }
    let editor = cloud.editor();
    let placed = edit(&editor, "shop", &place(None)).await.unwrap();
    assert_eq!(placed.twin.as_deref(), Some("host-3"));
    let count = |copy| CountCopy { id: volume, machine: "host-1", copy: Some(copy) };
    edit(&editor, "shop", &count("host-3")).await.unwrap();
    assert_eq!(edit(&editor, "shop", &place(None)).await.unwrap().copies, ["host-3".to_owned()].into());
    for wrong in [count("host-2"), CountCopy { machine: "host-3", ..count("host-3") }] {
        assert!(refusal(&editor, "shop", &wrong).await.starts_with("the data of volume "));
    }

    // The instance's other volumes have theirs elsewhere.
    let placed = edit(&editor, "shop", &place(Some("host-2"))).await.unwrap();
    assert_eq!((placed.twin.as_deref(), placed.copies.len()), (Some("host-2"), 0));
    let reserved = async |machine| cloud.reserved(machine).await.volumes.contains_key(&volume);
    assert_eq!([reserved("host-2").await, reserved("host-3").await], [true, false]);
    destroy(&editor, "shop", id).await;
    assert_eq!([reserved("host-1").await, reserved("host-2").await], [false, false]);
    let everywhere = ["host-1", "host-2", "host-3"].map(|machine| keys::deletion(machine, volume));
    assert_eq!(cloud.deletions().await, everywhere);
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_of_a_volume_does_not_count_for_its_next_instance() {
    let cloud = Cloud::new(&["host-1", "host-2"]).await;
    let editor = cloud.editor();
    debian(&editor, "shop").await;
    let (name, size_bytes) = ("data".to_owned(), GIB);
    let request = CreateVolumeRequest { name, size_bytes, ..CreateVolumeRequest::default() };
    let (volume, _) = edit(&editor, "shop", &CreateVolume { request: &request }).await.unwrap();
    let copies = async || {
        let stored: Stored<VolumeRecord> = editor.get(Kind::Volume, "shop", volume).await.unwrap();
        stored.record.copies.len()
    };
    let (first, _) = launched(&editor, "shop", &lasting()).await;
    let (second, _) = launched(&editor, "shop", &lasting()).await;
    let record =
        edit(&editor, "shop", &AttachVolume { device: String::new(), id: first, volume }).await.unwrap();
    cloud.copy(&editor, &record, &["host-2"]).await;
    edit(&editor, "shop", &DetachVolume { id: first, volume }).await.unwrap();
    assert_eq!(copies().await, 1);
    edit(&editor, "shop", &AttachVolume { device: String::new(), id: second, volume }).await.unwrap();
    assert_eq!(copies().await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_moves_with_its_room_when_its_data_is_there() {
    let cloud = Cloud::new(&["host-1", "host-2", "host-3"]).await;
    let editor = cloud.editor();
    debian(&editor, "shop").await;
    let (id, record) = launched(&editor, "shop", &lasting()).await;
    cloud.copy(&editor, &record, &[]).await;
    let go = |machine| MoveInstance { mode: MoveMode::Unspecified, id, machine, patience_s: 7 };
    let is_there = async |machine| {
        let reserved = cloud.reserved(machine).await;
        (reserved.instances.len(), reserved.volumes.len())
    };
    let moving = edit(&editor, "shop", &go(Some("host-2"))).await.unwrap();
    assert_eq!((moving.destination.as_deref(), moving.generation), (Some("host-2"), 2));
    assert_eq!(edit(&editor, "shop", &go(None)).await.unwrap(), moving, "it is on its way");
    assert_eq!([is_there("host-1").await, is_there("host-2").await], [(1, 1); 2]);
    // Somebody wants it elsewhere, or to stay.
    let moving = edit(&editor, "shop", &go(Some("host-3"))).await.unwrap();
    assert_eq!([is_there("host-2").await, is_there("host-3").await], [(0, 0), (1, 1)]);
    let arrive = ArriveInstance {
        generation: moving.generation,
        migration: None,
        id,
        machine: "host-1",
        is_clean: true,
    };
    assert!(refusal(&editor, "shop", &arrive).await.starts_with("the data of volume "));
    let volume = record.disks[0].volume;
    edit(&editor, "shop", &CountCopy { id: volume, machine: "host-1", copy: Some("host-3") }).await.unwrap();
    for _ in 0..2 {
        edit(&editor, "shop", &arrive).await.unwrap();
    }
    let now: Stored<InstanceRecord> = editor.get(Kind::Instance, "shop", id).await.unwrap();
    assert_eq!((now.record.machine.as_str(), now.record.epoch), ("host-3", 2));
    assert_eq!((now.record.destination, now.record.generation), (None, moving.generation));
    let volume: Stored<VolumeRecord> = editor.get(Kind::Volume, "shop", volume).await.unwrap();
    assert_eq!(volume.record.copies, ["host-1".to_owned()].into(), "what is left is as good");
    assert_eq!(cloud.deletions().await, [keys::deletion("host-2", volume.id)], "it was to be there");
    assert_eq!([is_there("host-1").await, is_there("host-3").await], [(0, 1), (1, 1)]);
    destroy(&editor, "shop", id).await;
    assert_eq!([is_there("host-1").await, is_there("host-3").await], [(0, 0); 2]);
}

#[tokio::test]
async fn of_arrival_and_rollback_only_the_first_takes_effect() {
    let cloud = Cloud::new(&["host-1", "host-2", "host-3"]).await;
    let editor = cloud.editor();
    debian(&editor, "shop").await;
    let (id, record) = launched(&editor, "shop", &lasting()).await;
    cloud.copy(&editor, &record, &[]).await;
    let volume = record.disks[0].volume;
    for arrives_first in [false, true] {
        let go = MoveInstance { id, machine: Some("host-2"), patience_s: 0, mode: MoveMode::Unspecified };
        let InstanceRecord { generation, epoch, .. } = edit(&editor, "shop", &go).await.unwrap();
        edit(&editor, "shop", &CountCopy { id: volume, machine: "host-1", copy: Some("host-2") })
            .await
            .unwrap();
        let arrive = ArriveInstance {
            id,
            machine: "host-1",
            is_clean: false,
            generation,
            migration: Some(Uuid::now_v7()),
        };
        if arrives_first {
            edit(&editor, "shop", &arrive).await.unwrap();
        }
        let stays =
            edit(&editor, "shop", &RollBack { id, epoch, generation, failed: Failed::Move, why: "lost" })
                .await
                .unwrap();
        edit(&editor, "shop", &arrive).await.unwrap();
        let now: InstanceRecord = editor.get(Kind::Instance, "shop", id).await.unwrap().record;
        assert_eq!((stays, now.machine == "host-1"), (!arrives_first, !arrives_first));
        assert_eq!((now.destination, now.migration), (None, arrive.migration.filter(|_| arrives_first)));
    }
}
