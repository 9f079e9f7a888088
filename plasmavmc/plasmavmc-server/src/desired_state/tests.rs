//! Tests of record updates, undecodable records and checkpoints.

use metadata_store::encode;
use photon_records::DesiredState as _;

use super::*;
use crate::{
    metadata::{keys::Kind, records::SnapshotState},
    plan::examples,
};

fn instances_on(desired: &DesiredState, node: &str) -> Vec<Uuid> {
    desired.instances.in_group(&node.to_owned()).map(|(id, _)| id).collect()
}

#[test]
fn index_follows_instance_to_new_node() {
    let mut cloud = examples::PlanFixture::new();
    let id = Uuid::now_v7();
    let record = examples::instance(&[], &[]);
    cloud.put(Kind::Instance, id, &record);
    assert_eq!(
        (instances_on(&cloud.desired, "host-1"), instances_on(&cloud.desired, "host-2")),
        (vec![id], vec![])
    );
    cloud.put(Kind::Instance, id, &InstanceRecord { machine: "host-2".to_owned(), ..record });
    assert_eq!(
        (instances_on(&cloud.desired, "host-1"), instances_on(&cloud.desired, "host-2")),
        (vec![], vec![id])
    );
    cloud.remove(Kind::Instance, id);
    assert!(instances_on(&cloud.desired, "host-2").is_empty() && cloud.desired.instances.get(id).is_none());
}

#[test]
fn unrelated_records_are_ignored() {
    let mut desired = DesiredState::default();
    let id = Uuid::now_v7();
    assert!(!desired.put(&keys::guest("host-1", id), b"{}") && !desired.remove(&keys::project_index(id)));
}

#[test]
fn undecodable_record_keeps_previous_version() {
    let mut cloud = examples::PlanFixture::new();
    let id = Uuid::now_v7();
    cloud.put(Kind::Instance, id, &examples::instance(&[], &[]));
    let newer = br#"{"kind":"Instance","schema":99,"record":{}}"#;
    let key = keys::object(Kind::Instance, "shop", id);
    cloud.desired.put(&key, newer);
    assert!(cloud.desired.instances.get(id).is_some() && cloud.desired.has_unread());
    // A full relisting contains only the undecodable version.
    let mut relisted = DesiredState::default();
    relisted.put(&key, newer);
    assert!(relisted.instances.get(id).is_none());
    let mut desired = relisted.after(&cloud.desired);
    assert_eq!(instances_on(&desired, "host-1"), [id]);
    desired.put(&key, &encode(&examples::instance(&[], &[])).unwrap());
    assert!(!desired.has_unread());
}

#[test]
fn checkpoint_round_trips_and_rejects_corruption() {
    let mut cloud = examples::PlanFixture::new();
    let instance = Uuid::now_v7();
    let snapshot = Uuid::now_v7();
    cloud.put(Kind::Instance, instance, &examples::instance(&[], &[]));
    cloud.put(Kind::Snapshot, snapshot, &examples::snapshot(instance, &[], SnapshotState::Ready));
    let saved = cloud.desired.save().unwrap();
    let loaded = DesiredState::load(&saved).unwrap();
    assert_eq!((loaded.version, instances_on(&loaded, "host-1")), (cloud.desired.version, vec![instance]));
    assert_eq!(loaded.snapshots.in_group(&instance).map(|(id, _)| id).collect::<Vec<_>>(), [snapshot]);
    assert!(DesiredState::load(&saved[1..]).is_err());
}
