//! Tests of record updates, undecodable records and checkpoints.

use metadata_store::encode;
use photon_records::DesiredState as _;

use super::*;
use crate::{
    metadata::{keys::Kind, records::RemoteRecord},
    plan::fixtures,
};

fn port_key(id: Uuid) -> String {
    keys::object(Kind::Port, "shop", id)
}

#[test]
fn port_update_shares_unchanged_records() {
    let mut cloud = fixtures::Cloud::new();
    let first = cloud.add_network(1, "10.0.0.0/24");
    let second = cloud.add_network(2, "10.0.0.0/24");
    let ports = [first, first, second].map(|network| cloud.add_port(network, "10.0.0.5", "host-1"));
    let before = cloud.desired.clone();
    let mut changed = PortRecord::clone(before.port(ports[0]).unwrap());
    changed.is_enabled = false;
    cloud.put(&port_key(ports[0]), &changed);
    let DesiredState { networks, ports: after, .. } = &cloud.desired;
    assert!(networks.ptr_eq(&before.networks) && after[&second.0].ptr_eq(&before.ports[&second.0]));
    assert!(!after[&first.0].ptr_eq(&before.ports[&first.0]));
    assert!(Arc::ptr_eq(&after[&first.0][&ports[1]], &before.ports[&first.0][&ports[1]]));
    for port in &ports[..2] {
        cloud.desired.remove(&port_key(*port));
    }
    assert!(!cloud.desired.ports.contains_key(&first.0) && cloud.desired.port(ports[0]).is_none());
}

#[test]
fn irrelevant_keys_are_ignored() {
    let mut state = DesiredState::default();
    assert!(!state.put(&keys::node_status("host-1"), b"{}") && !state.remove(&keys::vni(7)));
}

#[test]
fn removing_group_removes_its_rules() {
    let mut state = DesiredState::default();
    let group = Uuid::now_v7();
    let id = Uuid::now_v7();
    let group_key = keys::object(Kind::Group, "shop", group);
    let rule_key = keys::rule_page("shop", group, id);
    state.put(&rule_key, &encode(&fixtures::rule_page(fixtures::rule(RemoteRecord::Anybody))).unwrap());
    assert_eq!(state.rules[&group].len(), 1);
    state.remove(&group_key);
    state.remove(&rule_key);
    assert!(state.rules.is_empty());
}

#[test]
fn undecodable_record_keeps_previous_version() {
    let mut cloud = fixtures::Cloud::new();
    let network = cloud.add_network(1, "10.0.0.0/24");
    let port = cloud.add_port(network, "10.0.0.5", "host-1");
    let newer = br#"{"kind":"NetworkPort","schema":99,"record":{}}"#;
    let key = port_key(port);
    cloud.desired.put(&key, newer);
    assert!(cloud.desired.port(port).is_some() && cloud.desired.has_unread());
    // Simulate a relist, which returns only the undecodable version.
    let mut relisted = DesiredState::default();
    relisted.put(&key, newer);
    assert!(relisted.port(port).is_none());
    let mut state = relisted.after(&cloud.desired);
    assert!(state.port(port).is_some());
    assert_eq!(state.undecodable().collect::<Vec<_>>(), [RecordKey::Port(port)]);
    state.remove(&key);
    assert!(state.port(port).is_none() && !state.has_unread());
}

#[test]
fn checkpoint_round_trips_and_rejects_corruption() {
    let mut cloud = fixtures::Cloud::new();
    let network = cloud.add_network(1, "10.0.0.0/24");
    let port = cloud.add_port(network, "10.0.0.5", "host-1");
    cloud.replan();
    let checkpoint = cloud.desired.save().unwrap();
    let loaded = DesiredState::load(&checkpoint).unwrap();
    assert_eq!((loaded.version, loaded.network_of(port)), (cloud.desired.version, Some(network.0)));
    assert_eq!((loaded.port(port), &loaded.hosts), (cloud.desired.port(port), &cloud.desired.hosts));
    assert!(DesiredState::load(&checkpoint[1..]).is_err());
}
