//! Tests of row compilation.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use prismnet_fabric::{
    Device, Direction, Fabric, Group, LocalState, Remote, Rule,
    rows::{Endpoint, Rows, Site},
    set_number,
};
use uuid::Uuid;

use crate::fixture::{ALL_PORTS, GROUP, address, change_network, id, rule, topology};

/// Compiles the set that contains only [`GROUP`], given that ports use `sets`.
fn rows<const N: usize>(rules: Vec<Rule>, sets: [&[Uuid]; N]) -> Rows {
    let fabric = Fabric { groups: BTreeMap::from([(GROUP, Arc::new(Group { rules }))]), ..Fabric::default() };
    let sets = sets.into_iter().map(|set| set.iter().copied().collect()).collect();
    fabric.set_rows(&BTreeSet::from([GROUP]), &sets)
}

fn ingress(number: u128, port: u16, prefix: &str) -> Rule {
    rule(number, Direction::Ingress, Some(6), port..=port, prefix)
}

#[test]
fn prefix_inherits_rules_of_wider_prefixes() {
    let rules = vec![
        ingress(1, 80, "0.0.0.0/0"),
        ingress(2, 22, "10.0.0.0/8"),
        ingress(3, 443, "10.1.0.0/16"),
        ingress(4, 53, "11.0.0.0/8"),
    ];
    let rows = rows(rules, []);
    let ports = |prefix: &str| -> Vec<(u16, u64)> {
        let (_, list) = rows.remotes.iter().find(|(remote, _)| remote.prefix.to_string() == prefix).unwrap();
        let services = rows.services.iter().filter(|(service, _)| service.list == *list);
        services.map(|(service, rule)| (service.port, *rule)).collect()
    };
    assert_eq!(ports("0.0.0.0/0"), [(80, 1)]);
    assert_eq!(ports("10.0.0.0/8"), [(22, 2), (80, 1)]);
    assert_eq!(ports("10.1.0.0/16"), [(22, 2), (80, 1), (443, 3)]);
    assert_eq!(ports("11.0.0.0/8"), [(53, 4), (80, 1)]);
}

#[test]
fn each_rule_and_prefix_costs_one_row() {
    let prefix = |number: u32| format!("10.{}.{}.0/24", number / 256, number % 256);
    let rules = (0..20_000_u32).map(|number| ingress(number.into(), 80, &prefix(number)));
    let separate = rows(rules.collect(), []);
    assert_eq!((separate.remotes.len(), separate.services.len()), (20_000, 20_000));

    let addresses = Remote::Prefixes((0..20_000).map(|number| prefix(number).parse().unwrap()).collect());
    let combined = rows(
        vec![Rule { remote: addresses, ..ingress(1, 80, "0.0.0.0/0") }, ingress(2, 22, "0.0.0.0/0")],
        [],
    );
    assert_eq!((combined.remotes.len(), combined.services.len()), (20_001, 3));
}

#[test]
fn remote_group_costs_one_row_per_set() {
    let rules = || {
        vec![Rule { remote: Remote::Group(GROUP), ..rule(1, Direction::Ingress, None, ALL_PORTS, "::/0") }]
    };
    let one = [GROUP];
    let both = [GROUP, id(101)];
    let other = [id(101)];
    assert_eq!(rows(rules(), [&one, &other]).peers.len(), 1);
    let more = rows(rules(), [&one, &both, &other]);
    assert_eq!((more.peers.len(), more.services.len(), more.remotes.len()), (2, 1, 0));
}

#[test]
fn sets_with_the_same_rules_share_no_rows() {
    let fabric = topology();
    let sets = BTreeSet::from([BTreeSet::from([GROUP]), BTreeSet::from([GROUP, id(101)])]);
    let set_rows: Vec<Rows> = sets.iter().map(|set| fabric.set_rows(set, &sets)).collect();
    assert_eq!(set_rows[0].services.len(), set_rows[1].services.len());
    assert!(set_rows[0].services.keys().all(|service| !set_rows[1].services.contains_key(service)));
}

#[test]
fn only_attached_ports_have_rows() {
    let mut fabric = topology();
    let device = Device { interface: 7, is_namespace: true };
    let local =
        LocalState { devices: BTreeMap::from([(id(10), device)]), outsides: BTreeMap::from([(4, 3)]) };
    change_network(&mut fabric, 1, |network| {
        Arc::make_mut(network.ports.get_mut(&id(11)).unwrap()).machine = None;
    });
    let rows = fabric.network_rows(1, &local);
    let expected_set = set_number(Some(&BTreeSet::from([GROUP])));
    let endpoint = |text| rows.endpoints.get(&(1, address(text)));
    assert!(
        matches!(endpoint("10.0.1.10"), Some(Endpoint::Here { interface: 7, set, .. }) if *set == expected_set)
    );
    assert!(matches!(endpoint("fd00:1::12"), Some(Endpoint::There { set: 0, .. })));
    assert_eq!(endpoint("10.0.1.11"), None);
    assert_eq!(endpoint("10.0.1.1"), Some(&Endpoint::Gateway));
    assert_eq!((rows.ports.len(), rows.sources.len(), rows.routes.len()), (1, 0, 6));
    assert_eq!(fabric.network_rows(4, &local).networks[&4], Site { mtu: 1450, interface: Some(3) });

    change_network(&mut fabric, 1, |network| network.is_enabled = false);
    assert_eq!(fabric.network_rows(1, &local), Rows::default());
}
