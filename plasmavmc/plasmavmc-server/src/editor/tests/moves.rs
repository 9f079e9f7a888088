//! Instances on their way to another machine: what they take there, and what others do meanwhile.

use plasmavmc_proto::v1::{
    CreateGroupRequest, CreateSnapshotRequest, CreateVolumeRequest, GroupRule, MoveMode, UpdateVolumeRequest,
};

use super::*;

fn at(machine: &str) -> CreateInstanceRequest {
    CreateInstanceRequest { machine: machine.to_owned(), ..of("debian") }
}

fn go(id: Uuid, machine: &str) -> MoveInstance<'_> {
    MoveInstance { mode: MoveMode::Unspecified, id, machine: Some(machine), patience_s: 0 }
}

/// Its machine has not made its disk yet.
#[tokio::test(flavor = "multi_thread")]
async fn room_of_a_disk_without_data_is_given_back_wherever_it_was_taken() {
    let cloud = Cloud::new(&["host-1", "host-2", "host-3"]).await;
    let editor = cloud.editor();
    debian(&editor, "shop").await;
    let request = CreateVolumeRequest { size_bytes: GIB, ..CreateVolumeRequest::default() };
    let (data, _) = edit(&editor, "shop", &CreateVolume { request: &request }).await.unwrap();
    let (id, record) = launched(&editor, "shop", &at("host-1")).await;
    let root = record.disks[0].volume;
    for machine in ["host-2", "host-3", "host-1"] {
        edit(&editor, "shop", &go(id, machine)).await.unwrap();
        for other in ["host-2", "host-3"] {
            let is_there = cloud.reserved(other).await != ReservedRecord::default();
            assert_eq!(is_there, other == machine, "{other} on the way to {machine}");
        }
    }
    edit(&editor, "shop", &go(id, "host-2")).await.unwrap();
    let request = UpdateVolumeRequest { size_bytes: Some(3 * GIB), ..UpdateVolumeRequest::default() };
    edit(&editor, "shop", &UpdateVolume { id: root, request: &request }).await.unwrap();
    for machine in ["host-1", "host-2"] {
        assert_eq!(cloud.reserved(machine).await.volumes, [(root, 3)].into(), "{machine}");
    }
    let attached = refusal(&editor, "shop", &AttachVolume { device: String::new(), id, volume: data }).await;
    assert!(attached.starts_with("the instance is moving to another node"), "{attached}");
    assert_eq!(refusal(&editor, "shop", &DetachVolume { id, volume: root }).await, attached);
    destroy(&editor, "shop", id).await;
    for machine in ["host-1", "host-2", "host-3"] {
        assert_eq!(cloud.reserved(machine).await, ReservedRecord::default(), "{machine}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn two_of_a_group_do_not_go_to_one_machine() {
    let cloud = Cloud::new(&["host-1", "host-2", "host-3"]).await;
    let editor = cloud.editor();
    debian(&editor, "shop").await;
    let request =
        CreateGroupRequest { name: "web".to_owned(), rule: GroupRule::Apart.into(), ..Default::default() };
    edit(&editor, "shop", &CreateGroup { request: &request }).await.unwrap();
    let of_group = |machine| CreateInstanceRequest { group: "web".to_owned(), ..at(machine) };
    let (one, _) = launched(&editor, "shop", &of_group("host-1")).await;
    let (other, _) = launched(&editor, "shop", &of_group("host-2")).await;
    edit(&editor, "shop", &go(one, "host-3")).await.unwrap();
    let refused = edit(&editor, "shop", &go(other, "host-3")).await;
    assert!(matches!(refused, Err(EditError::NoRoom(_))), "{refused:?}");
    // The first one stays after all.
    edit(&editor, "shop", &go(one, "host-1")).await.unwrap();
    edit(&editor, "shop", &go(other, "host-3")).await.unwrap();
}

/// A move, during whose decision another process wants a snapshot.
struct Interrupted<'a> {
    id: Uuid,
    other: &'a Editor,
}

impl Change for Interrupted<'_> {
    type Made = InstanceRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<InstanceRecord, EditError> {
        let moving = go(self.id, "host-2").decide(transaction).await?;
        let request = CreateSnapshotRequest::default();
        edit(self.other, "shop", &CreateSnapshot { instance: self.id, request: &request }).await?;
        Ok(moving)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshot_that_comes_first_keeps_its_instance() {
    let cloud = Cloud::new(&["host-1", "host-2"]).await;
    let [one, other] = [(); 2].map(|()| cloud.editor());
    debian(&one, "shop").await;
    let (id, _) = launched(&one, "shop", &at("host-1")).await;
    let refused = refusal(&one, "shop", &Interrupted { id, other: &other }).await;
    assert!(refused.starts_with("the instance is in use by snapshot "), "{refused}");
}
