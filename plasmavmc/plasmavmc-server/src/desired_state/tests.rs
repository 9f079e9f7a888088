//! What becomes of records that change, and of those that cannot be read.

use metadata_store::encode;
use photon_records::DesiredState as _;

use super::*;
use crate::{
    metadata::{keys::Kind, records::SnapshotState},
    plan::examples,
};

/// The instances of a machine.
fn at(wanted: &DesiredState, machine: &str) -> Vec<Uuid> {
    wanted.instances.of(&machine.to_owned()).map(|(id, _)| id).collect()
}

#[test]
fn instance_is_found_at_the_machine_that_it_is_at_now() {
    let (mut cloud, id) = (examples::Cloud::new(), Uuid::now_v7());
    let record = examples::instance(&[], &[]);
    cloud.put(Kind::Instance, id, &record);
    assert_eq!((at(&cloud.wanted, "host-1"), at(&cloud.wanted, "host-2")), (vec![id], vec![]));
    cloud.put(Kind::Instance, id, &InstanceRecord { machine: "host-2".to_owned(), ..record });
    assert_eq!((at(&cloud.wanted, "host-1"), at(&cloud.wanted, "host-2")), (vec![], vec![id]));
    cloud.remove(Kind::Instance, id);
    assert!(at(&cloud.wanted, "host-2").is_empty() && cloud.wanted.instances.get(id).is_none());
}

#[test]
fn records_of_others_change_nothing() {
    let (mut wanted, id) = (DesiredState::default(), Uuid::now_v7());
    assert!(!wanted.put(&keys::guest("host-1", id), b"{}") && !wanted.remove(&keys::home(id)));
}

#[test]
fn record_that_only_newer_programs_can_read_leaves_what_there_was() {
    let (mut cloud, id) = (examples::Cloud::new(), Uuid::now_v7());
    cloud.put(Kind::Instance, id, &examples::instance(&[], &[]));
    let newer = br#"{"kind":"Instance","schema":99,"record":{}}"#;
    let key = keys::object(Kind::Instance, "shop", id);
    cloud.wanted.put(&key, newer);
    assert!(cloud.wanted.instances.get(id).is_some() && cloud.wanted.has_unread());
    // All records are read anew, without any that this program could read.
    let mut listed = DesiredState::default();
    listed.put(&key, newer);
    assert!(listed.instances.get(id).is_none());
    let mut wanted = listed.after(&cloud.wanted);
    assert_eq!(at(&wanted, "host-1"), [id]);
    wanted.put(&key, &encode(&examples::instance(&[], &[])).unwrap());
    assert!(!wanted.has_unread());
}

#[test]
fn what_was_saved_is_loaded_and_what_is_damaged_is_not() {
    let (mut cloud, instance, snapshot) = (examples::Cloud::new(), Uuid::now_v7(), Uuid::now_v7());
    cloud.put(Kind::Instance, instance, &examples::instance(&[], &[]));
    cloud.put(Kind::Snapshot, snapshot, &examples::snapshot(instance, &[], SnapshotState::Ready));
    let saved = cloud.wanted.save().unwrap();
    let loaded = DesiredState::load(&saved).unwrap();
    assert_eq!((loaded.version, at(&loaded, "host-1")), (cloud.wanted.version, vec![instance]));
    assert_eq!(loaded.snapshots.of(&instance).map(|(id, _)| id).collect::<Vec<_>>(), [snapshot]);
    assert!(DesiredState::load(&saved[1..]).is_err());
}
