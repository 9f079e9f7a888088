//! What becomes of records that change, and of those that cannot be read.

use metadata_store::encode;
use photon_records::DesiredState as _;

use super::*;
use crate::{
    metadata::{keys::Kind, records::RemoteRecord},
    plan::examples,
};

fn port_key(id: Uuid) -> String {
    keys::object(Kind::Port, "shop", id)
}

#[test]
fn change_of_a_port_leaves_all_other_records_as_they_are() {
    let mut cloud = examples::Cloud::new();
    let (first, second) = (cloud.network(1, "10.0.0.0/24"), cloud.network(2, "10.0.0.0/24"));
    let ports = [first, first, second].map(|network| cloud.port(network, "10.0.0.5", "host-1"));
    let before = cloud.wanted.clone();
    let mut changed = PortRecord::clone(before.port(ports[0]).unwrap());
    changed.is_enabled = false;
    cloud.put(&port_key(ports[0]), &changed);
    let DesiredState { networks, ports: now, .. } = &cloud.wanted;
    assert!(networks.is(&before.networks) && now[&second.0].is(&before.ports[&second.0]));
    assert!(!now[&first.0].is(&before.ports[&first.0]));
    assert!(Arc::ptr_eq(&now[&first.0][&ports[1]], &before.ports[&first.0][&ports[1]]));
    for port in &ports[..2] {
        cloud.wanted.remove(&port_key(*port));
    }
    assert!(!cloud.wanted.ports.contains_key(&first.0) && cloud.wanted.port(ports[0]).is_none());
}

#[test]
fn records_of_others_change_nothing() {
    let mut wanted = DesiredState::default();
    assert!(!wanted.put(&keys::machine("host-1"), b"{}") && !wanted.remove(&keys::vni(7)));
}

#[test]
fn group_takes_its_rules_with_it() {
    let (mut wanted, group, id) = (DesiredState::default(), Uuid::now_v7(), Uuid::now_v7());
    let (group_key, rule_key) = (keys::object(Kind::Group, "shop", group), keys::page("shop", group, id));
    wanted.put(&rule_key, &encode(&examples::rules(examples::rule(RemoteRecord::Anybody))).unwrap());
    assert_eq!(wanted.rules[&group].len(), 1);
    wanted.remove(&group_key);
    wanted.remove(&rule_key);
    assert!(wanted.rules.is_empty());
}

#[test]
fn record_that_only_newer_programs_can_read_leaves_what_there_was() {
    let mut cloud = examples::Cloud::new();
    let network = cloud.network(1, "10.0.0.0/24");
    let port = cloud.port(network, "10.0.0.5", "host-1");
    let newer = br#"{"kind":"NetworkPort","schema":99,"record":{}}"#;
    let key = port_key(port);
    cloud.wanted.put(&key, newer);
    assert!(cloud.wanted.port(port).is_some() && cloud.wanted.has_unread());
    // All records are read anew, without any that this program could read.
    let mut listed = DesiredState::default();
    listed.put(&key, newer);
    assert!(listed.port(port).is_none());
    let mut wanted = listed.after(&cloud.wanted);
    assert!(wanted.port(port).is_some());
    assert_eq!(wanted.unread().collect::<Vec<_>>(), [Place::Port(port)]);
    wanted.remove(&key);
    assert!(wanted.port(port).is_none() && !wanted.has_unread());
}

#[test]
fn what_was_saved_is_loaded_and_what_is_damaged_is_not() {
    let mut cloud = examples::Cloud::new();
    let network = cloud.network(1, "10.0.0.0/24");
    let port = cloud.port(network, "10.0.0.5", "host-1");
    cloud.next();
    let saved = cloud.wanted.save().unwrap();
    let loaded = DesiredState::load(&saved).unwrap();
    assert_eq!((loaded.version, loaded.network_of(port)), (cloud.wanted.version, Some(network.0)));
    assert_eq!((loaded.port(port), &loaded.hosts), (cloud.wanted.port(port), &cloud.wanted.hosts));
    assert!(DesiredState::load(&saved[1..]).is_err());
}
