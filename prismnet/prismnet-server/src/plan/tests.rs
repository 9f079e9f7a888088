//! Networks, routers, floating IPs and security groups, as one machine sees them.

use photon_records::DesiredState as _;
use prismnet_fabric::{Float, Remote};

use super::{examples::Cloud, *};
use crate::metadata::{
    keys::{self, Kind},
    records::{
        FloatingIpRecord, HostRecord, NetworkRecord, OutsideRecord, PhysicalRecord, PortRecord, RemoteRecord,
        RouteRecord, RouterRecord, TargetRecord,
    },
};

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn routes(plan: &Plan, vni: Vni) -> Vec<(String, Hop)> {
    plan.fabric.networks[&vni].routes.iter().map(|(prefix, hop)| (prefix.to_string(), *hop)).collect()
}

/// Two networks behind a router, the outside, and a network of somebody else with the same addresses as the first one. Only the first one has a
/// port here.
struct Shop {
    cloud: Cloud,
    networks: [(Uuid, Uuid); 4],
    port: Uuid,
    router: Uuid,
}

fn shop() -> Shop {
    let mut cloud = Cloud::new();
    let networks = [(1, "10.0.1.0/24"), (2, "10.0.2.0/24"), (3, "203.0.113.0/24"), (4, "10.0.1.0/24")];
    let networks = networks.map(|(vni, cidr)| cloud.network(vni, cidr));
    let [first, second, external, other] = networks;
    let port = cloud.port(first, "10.0.1.5", "host-1");
    cloud.port(second, "10.0.2.5", "host-2");
    cloud.port(other, "10.0.1.5", "host-2");
    let ends = [(first, "10.0.1.1"), (second, "10.0.2.1")];
    let ends = ends.map(|(place, address)| (place.1, cloud.own_port(place, address)));
    let address = ip("203.0.113.9");
    let outside = OutsideRecord {
        routed: [].into(),
        network: external.0,
        port: cloud.own_port(external, "203.0.113.9"),
        address,
        translates: true,
    };
    let router = Uuid::now_v7();
    cloud.put(&keys::object(Kind::Router, "shop", router), &examples::router(&ends, Some(outside)));
    cloud.next();
    Shop { cloud, networks, port, router }
}

#[test]
fn router_connects_networks_with_each_other_and_with_the_outside() {
    let Shop { cloud, .. } = shop();
    let outside = Hop::Outside { network: 3, from: Some(ip("203.0.113.9")) };
    let expected = |own, other| {
        let [first, second] = [own, other].map(|vni| (format!("10.0.{vni}.0/24"), Hop::Network(vni)));
        let mut routes = vec![("0.0.0.0/0".to_owned(), outside), first, second];
        routes.sort();
        routes
    };
    assert_eq!(routes(&cloud.plan, 1), expected(1, 2));
    assert_eq!(routes(&cloud.plan, 2), expected(2, 1));
    assert!(routes(&cloud.plan, 4).is_empty());
    let network = &cloud.plan.fabric.networks[&1];
    assert_eq!(network.gateways, BTreeSet::from([ip("10.0.1.1")]));
    // The router's own port is nobody.
    assert_eq!(network.ports.len(), 1);
    assert!(cloud.plan.fabric.networks[&3].gateways.contains(&ip("203.0.113.9")));
}

#[test]
fn router_that_is_disabled_leads_nowhere() {
    let Shop { mut cloud, router, .. } = shop();
    let mut record = RouterRecord::clone(&cloud.wanted.routers[&router]);
    record.is_enabled = false;
    cloud.put(&keys::object(Kind::Router, "shop", router), &record);
    assert!(routes(cloud.next(), 1).is_empty());
}

#[test]
fn routes_of_routers_and_subnets_lead_to_ports_that_forward() {
    let Shop { mut cloud, router, networks, .. } = shop();
    let route = |destination: &str, next_hop| RouteRecord {
        destination: destination.parse().unwrap(),
        next_hop: ip(next_hop),
    };
    let mut record = RouterRecord::clone(&cloud.wanted.routers[&router]);
    record.routes = vec![route("172.16.0.0/16", "10.0.2.5")];
    cloud.put(&keys::object(Kind::Router, "shop", router), &record);
    let (network, subnet) = networks[3];
    let mut record = examples::subnet(network, "10.0.1.0/24");
    record.routes = vec![route("172.17.0.0/16", "10.0.1.5")];
    cloud.put(&keys::object(Kind::Subnet, "shop", subnet), &record);
    let plan = cloud.next();
    let found = |vni, prefix: &str| plan.fabric.networks[&vni].routes[&prefix.parse().unwrap()];
    assert_eq!(found(1, "172.16.0.0/16"), Hop::Network(2));
    assert_eq!(found(2, "172.16.0.0/16"), Hop::Port(ip("10.0.2.5")));
    assert_eq!(found(4, "172.17.0.0/16"), Hop::Port(ip("10.0.1.5")));
}

#[test]
fn port_with_the_address_of_the_gateway_is_the_gateway() {
    let mut cloud = Cloud::new();
    let place = cloud.network(1, "10.0.0.0/24");
    let port = cloud.port(place, "10.0.0.1", "host-1");
    let everywhere = ("0.0.0.0/0".to_owned(), Hop::Port(ip("10.0.0.1")));
    assert_eq!(routes(cloud.next(), 1), [everywhere, ("10.0.0.0/24".to_owned(), Hop::Network(1))]);
    assert!(cloud.plan.fabric.networks[&1].gateways.is_empty());
    // It has nobody to send to itself.
    assert!(cloud.plan.plugs().all(|(id, plug)| id == port && plug.routes.is_empty()));
}

#[test]
fn machine_needs_what_its_ports_can_reach_and_nothing_else() {
    let Shop { mut cloud, networks, port, router } = shop();
    let needed = |plan: &Plan| plan.needed.keys().copied().collect::<Vec<_>>();
    assert_eq!(needed(&cloud.plan), [1, 2, 3]);
    assert_eq!(cloud.plan.machines, BTreeSet::from([ip("192.0.2.2")]));
    // Somebody else's port gets a floating IP, and can be reached by that.
    let target = cloud.port(networks[3], "10.0.1.6", "host-2");
    let floating = FloatingIpRecord {
        dns_name: String::new(),
        network: networks[2].0,
        holder: cloud.own_port(networks[2], "203.0.113.10"),
        address: ip("203.0.113.10"),
        target: Some(TargetRecord { port: target, address: ip("10.0.1.6"), router }),
        description: String::new(),
        stamp: Default::default(),
        notes: Default::default(),
    };
    cloud.put(&keys::object(Kind::FloatingIp, "shop", Uuid::now_v7()), &floating);
    let plan = cloud.next();
    assert_eq!(needed(plan), [1, 2, 3]);
    let targets = plan.targets.iter().map(|(vni, (_, addresses))| (*vni, addresses.clone()));
    assert_eq!(targets.collect::<Vec<_>>(), [(4, BTreeSet::from([ip("10.0.1.6")]))]);
    let external = &plan.fabric.networks[&3];
    let float = Float { network: 4, address: ip("10.0.1.6") };
    assert_eq!(external.floats, BTreeMap::from([(ip("203.0.113.10"), float)]));
    assert!(external.ports.is_empty() && !external.gateways.contains(&ip("203.0.113.10")));
    cloud.wanted.remove(&keys::object(Kind::Port, "shop", port));
    let plan = cloud.next();
    assert!(needed(plan).is_empty() && plan.targets.is_empty());
}

#[test]
fn change_of_a_port_makes_nothing_else_anew() {
    let Shop { mut cloud, networks, port, .. } = shop();
    let (ports, others) = {
        let networks = &cloud.plan.fabric.networks;
        (networks[&1].ports.clone(), [2, 3, 4].map(|vni| Arc::clone(&networks[&vni])))
    };
    let plug = cloud.plan.plugs().next().map(|(_, plug)| Arc::clone(plug)).unwrap();
    let created = cloud.port(networks[0], "10.0.1.7", "host-2");
    let plan = cloud.next();
    let network = &plan.fabric.networks[&1];
    assert_eq!(network.ports[&created].machine, Some(ip("192.0.2.2")));
    assert!(Arc::ptr_eq(&network.ports[&port], &ports[&port]));
    assert!(
        others.iter().zip([2, 3, 4]).all(|(before, vni)| Arc::ptr_eq(before, &plan.fabric.networks[&vni]))
    );
    assert!(plan.plugs().all(|(id, found)| id == port && Arc::ptr_eq(found, &plug)));
}

#[test]
fn machine_that_moves_takes_its_ports_with_it() {
    let Shop { mut cloud, .. } = shop();
    let first = Arc::clone(&cloud.plan.fabric.networks[&1]);
    cloud.put(&keys::host("host-2"), &HostRecord { links: None, address: ip("192.0.2.7") });
    let plan = cloud.next();
    let moved = plan.fabric.networks[&2].ports.values().map(|port| port.machine);
    assert_eq!(moved.collect::<Vec<_>>(), [Some(ip("192.0.2.7"))]);
    assert!(Arc::ptr_eq(&first, &plan.fabric.networks[&1]));
}

#[test]
fn member_more_in_a_group_changes_no_rule() {
    let (mut cloud, group, other) = (Cloud::new(), Uuid::now_v7(), Uuid::now_v7());
    let place = cloud.network(1, "10.0.0.0/24");
    let rules = keys::page("shop", group, Uuid::now_v7());
    cloud.put(&rules, &examples::rules(examples::rule(RemoteRecord::Group(other))));
    let put = |cloud: &mut Cloud, address: &str, machine: &str, groups: &[Uuid]| {
        let port = examples::port(place, ip(address), machine);
        let port = PortRecord { groups: groups.iter().copied().collect(), ..port };
        cloud.put(&keys::object(Kind::Port, "shop", Uuid::now_v7()), &port);
    };
    put(&mut cloud, "10.0.0.5", "host-1", &[group]);
    put(&mut cloud, "10.0.0.6", "host-2", &[other]);
    let rows = |plan: &Plan| plan.rules().map(|(part, rows)| (part, Arc::clone(rows))).collect::<Vec<_>>();
    let before = rows(cloud.next());
    let [(part, known)] = &before[..] else { panic!("only one set of groups is here") };
    assert!(matches!(cloud.plan.fabric.groups[&group].rules[0].remote, Remote::Group(id) if id == other));
    put(&mut cloud, "10.0.0.7", "host-2", &[other]);
    put(&mut cloud, "10.0.0.8", "host-1", &[group]);
    let after = rows(cloud.next());
    assert!(after.len() == 1 && after[0].0 == *part && Arc::ptr_eq(&after[0].1, known));
    // Who is in another set of groups is another peer.
    put(&mut cloud, "10.0.0.9", "host-2", &[other, group]);
    assert!(!Arc::ptr_eq(&rows(cloud.next())[0].1, known));
}

#[test]
fn physical_network_goes_on_outside() {
    let mut cloud = Cloud::new();
    let (network, subnet) = cloud.network(1, "192.168.1.0/24");
    let physical = Some(PhysicalRecord { name: "office".to_owned(), vlan: None });
    let record = NetworkRecord { physical, ..examples::network(1) };
    cloud.put(&keys::object(Kind::Network, "shop", network), &record);
    cloud.port((network, subnet), "192.168.1.5", "host-1");
    let outside = |next| Hop::Outside { network: 1, from: next };
    let expected = [("0.0.0.0/0", Some(ip("192.168.1.1"))), ("192.168.1.0/24", None)];
    let expected = expected.map(|(prefix, next)| (prefix.to_owned(), outside(next)));
    assert_eq!(routes(cloud.next(), 1), expected);
    // The gateway is somebody outside.
    assert!(cloud.plan.fabric.networks[&1].gateways.is_empty());
}

#[test]
fn port_that_cannot_be_read_as_it_is_now_is_told_of() {
    let Shop { mut cloud, port, .. } = shop();
    let newer = br#"{"kind":"NetworkPort","schema":99,"record":{}}"#;
    let unknown = Uuid::now_v7();
    for id in [port, unknown] {
        cloud.wanted.put(&keys::object(Kind::Port, "shop", id), newer);
    }
    let outdated = &cloud.next().outdated;
    assert!(outdated[&port].ends_with("so that stays as it was"), "{outdated:?}");
    assert!(outdated[&unknown].ends_with("cannot read the port"), "{outdated:?}");
}
