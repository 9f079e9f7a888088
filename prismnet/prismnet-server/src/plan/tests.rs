//! Tests of one node's plan for networks, routers, floating IPs and security groups.

use photon_records::DesiredState as _;
use prismnet_fabric::{Float, Remote};

use super::{fixtures::Cloud, *};
use crate::metadata::{
    keys::{self, Kind},
    records::{
        ExternalGatewayRecord, FloatingIpRecord, HostRecord, NetworkRecord, PhysicalRecord, PortRecord,
        RemoteRecord, RouteRecord, RouterRecord, TargetRecord,
    },
};

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn routes(plan: &Plan, vni: Vni) -> Vec<(String, Hop)> {
    plan.fabric.networks[&vni].routes.iter().map(|(prefix, hop)| (prefix.to_string(), *hop)).collect()
}

/// Two networks behind a router, an external network, and an unrelated network with the same prefix as the
/// first. Only the first has a local port.
struct Fixture {
    cloud: Cloud,
    networks: [(Uuid, Uuid); 4],
    port: Uuid,
    router: Uuid,
}

fn fixture() -> Fixture {
    let mut cloud = Cloud::new();
    let networks = [(1, "10.0.1.0/24"), (2, "10.0.2.0/24"), (3, "203.0.113.0/24"), (4, "10.0.1.0/24")];
    let networks = networks.map(|(vni, cidr)| cloud.add_network(vni, cidr));
    let [first, second, external, other] = networks;
    let port = cloud.add_port(first, "10.0.1.5", "host-1");
    cloud.add_port(second, "10.0.2.5", "host-2");
    cloud.add_port(other, "10.0.1.5", "host-2");
    let interfaces = [(first, "10.0.1.1"), (second, "10.0.2.1")];
    let interfaces = interfaces.map(|(network_and_subnet, address)| {
        (network_and_subnet.1, cloud.add_system_port(network_and_subnet, address))
    });
    let address = ip("203.0.113.9");
    let outside = ExternalGatewayRecord {
        routed: [].into(),
        network: external.0,
        port: cloud.add_system_port(external, "203.0.113.9"),
        address,
        translates: true,
    };
    let router = Uuid::now_v7();
    cloud.put(&keys::object(Kind::Router, "shop", router), &fixtures::router(&interfaces, Some(outside)));
    cloud.replan();
    Fixture { cloud, networks, port, router }
}

#[test]
fn router_adds_internal_and_external_routes() {
    let Fixture { cloud, .. } = fixture();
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
    // The router's interface is not a data plane port.
    assert_eq!(network.ports.len(), 1);
    assert!(cloud.plan.fabric.networks[&3].gateways.contains(&ip("203.0.113.9")));
}

#[test]
fn disabled_router_adds_no_routes() {
    let Fixture { mut cloud, router, .. } = fixture();
    let mut record = RouterRecord::clone(&cloud.desired.routers[&router]);
    record.is_enabled = false;
    cloud.put(&keys::object(Kind::Router, "shop", router), &record);
    assert!(routes(cloud.replan(), 1).is_empty());
}

#[test]
fn static_routes_point_to_next_hop_ports() {
    let Fixture { mut cloud, router, networks, .. } = fixture();
    let route = |destination: &str, next_hop| RouteRecord {
        destination: destination.parse().unwrap(),
        next_hop: ip(next_hop),
    };
    let mut record = RouterRecord::clone(&cloud.desired.routers[&router]);
    record.routes = vec![route("172.16.0.0/16", "10.0.2.5")];
    cloud.put(&keys::object(Kind::Router, "shop", router), &record);
    let (network, subnet) = networks[3];
    let mut record = fixtures::subnet(network, "10.0.1.0/24");
    record.routes = vec![route("172.17.0.0/16", "10.0.1.5")];
    cloud.put(&keys::object(Kind::Subnet, "shop", subnet), &record);
    let plan = cloud.replan();
    let hop = |vni, prefix: &str| plan.fabric.networks[&vni].routes[&prefix.parse().unwrap()];
    assert_eq!(hop(1, "172.16.0.0/16"), Hop::Network(2));
    assert_eq!(hop(2, "172.16.0.0/16"), Hop::Port(ip("10.0.2.5")));
    assert_eq!(hop(4, "172.17.0.0/16"), Hop::Port(ip("10.0.1.5")));
}

#[test]
fn port_with_gateway_address_becomes_default_route() {
    let mut cloud = Cloud::new();
    let network_and_subnet = cloud.add_network(1, "10.0.0.0/24");
    let port = cloud.add_port(network_and_subnet, "10.0.0.1", "host-1");
    let default_route = ("0.0.0.0/0".to_owned(), Hop::Port(ip("10.0.0.1")));
    assert_eq!(routes(cloud.replan(), 1), [default_route, ("10.0.0.0/24".to_owned(), Hop::Network(1))]);
    assert!(cloud.plan.fabric.networks[&1].gateways.is_empty());
    // The gateway port itself gets no default route.
    assert!(cloud.plan.plugs().all(|(id, plug)| id == port && plug.routes.is_empty()));
}

#[test]
fn node_needs_only_reachable_networks() {
    let Fixture { mut cloud, networks, port, router } = fixture();
    let needed = |plan: &Plan| plan.needed.keys().copied().collect::<Vec<_>>();
    assert_eq!(needed(&cloud.plan), [1, 2, 3]);
    assert_eq!(cloud.plan.peers, BTreeSet::from([ip("192.0.2.2")]));
    // A port in the unrelated network becomes reachable through a floating IP.
    let target = cloud.add_port(networks[3], "10.0.1.6", "host-2");
    let floating = FloatingIpRecord {
        dns_project: None,
        dns_name: String::new(),
        network: networks[2].0,
        holder: cloud.add_system_port(networks[2], "203.0.113.10"),
        address: ip("203.0.113.10"),
        target: Some(TargetRecord { port: target, address: ip("10.0.1.6"), router }),
        description: String::new(),
        stamp: Default::default(),
        notes: Default::default(),
    };
    cloud.put(&keys::object(Kind::FloatingIp, "shop", Uuid::now_v7()), &floating);
    let plan = cloud.replan();
    assert_eq!(needed(plan), [1, 2, 3]);
    let targets = plan.targets.iter().map(|(vni, (_, addresses))| (*vni, addresses.clone()));
    assert_eq!(targets.collect::<Vec<_>>(), [(4, BTreeSet::from([ip("10.0.1.6")]))]);
    let external = &plan.fabric.networks[&3];
    let float = Float { network: 4, address: ip("10.0.1.6") };
    assert_eq!(external.floats, BTreeMap::from([(ip("203.0.113.10"), float)]));
    assert!(external.ports.is_empty() && !external.gateways.contains(&ip("203.0.113.10")));
    cloud.desired.remove(&keys::object(Kind::Port, "shop", port));
    let plan = cloud.replan();
    assert!(needed(plan).is_empty() && plan.targets.is_empty());
}

#[test]
fn adding_a_port_reuses_unchanged_objects() {
    let Fixture { mut cloud, networks, port, .. } = fixture();
    let ports = cloud.plan.fabric.networks[&1].ports.clone();
    let other_networks = [2, 3, 4].map(|vni| Arc::clone(&cloud.plan.fabric.networks[&vni]));
    let plug = cloud.plan.plugs().next().map(|(_, plug)| Arc::clone(plug)).unwrap();
    let created = cloud.add_port(networks[0], "10.0.1.7", "host-2");
    let plan = cloud.replan();
    let network = &plan.fabric.networks[&1];
    assert_eq!(network.ports[&created].machine, Some(ip("192.0.2.2")));
    assert!(Arc::ptr_eq(&network.ports[&port], &ports[&port]));
    assert!(
        other_networks
            .iter()
            .zip([2, 3, 4])
            .all(|(before, vni)| Arc::ptr_eq(before, &plan.fabric.networks[&vni]))
    );
    assert!(plan.plugs().all(|(id, current)| id == port && Arc::ptr_eq(current, &plug)));
}

#[test]
fn node_address_change_updates_its_ports() {
    let Fixture { mut cloud, .. } = fixture();
    let first = Arc::clone(&cloud.plan.fabric.networks[&1]);
    cloud.put(&keys::host("host-2"), &HostRecord { links: None, address: ip("192.0.2.7") });
    let plan = cloud.replan();
    let moved = plan.fabric.networks[&2].ports.values().map(|port| port.machine);
    assert_eq!(moved.collect::<Vec<_>>(), [Some(ip("192.0.2.7"))]);
    assert!(Arc::ptr_eq(&first, &plan.fabric.networks[&1]));
}

#[test]
fn new_group_member_does_not_recompile_rules() {
    let mut cloud = Cloud::new();
    let group = Uuid::now_v7();
    let other = Uuid::now_v7();
    let network_and_subnet = cloud.add_network(1, "10.0.0.0/24");
    let rules = keys::rule_page("shop", group, Uuid::now_v7());
    cloud.put(&rules, &fixtures::rule_page(fixtures::rule(RemoteRecord::Group(other))));
    let put = |cloud: &mut Cloud, address: &str, node: &str, groups: &[Uuid]| {
        let port = fixtures::port(network_and_subnet, ip(address), node);
        let port = PortRecord { groups: groups.iter().copied().collect(), ..port };
        cloud.put(&keys::object(Kind::Port, "shop", Uuid::now_v7()), &port);
    };
    put(&mut cloud, "10.0.0.5", "host-1", &[group]);
    put(&mut cloud, "10.0.0.6", "host-2", &[other]);
    let rows = |plan: &Plan| plan.rules().map(|(part, rows)| (part, Arc::clone(rows))).collect::<Vec<_>>();
    let before = rows(cloud.replan());
    let [(part, original_rows)] = &before[..] else { panic!("expected exactly one local group set") };
    assert!(matches!(cloud.plan.fabric.groups[&group].rules[0].remote, Remote::Group(id) if id == other));
    put(&mut cloud, "10.0.0.7", "host-2", &[other]);
    put(&mut cloud, "10.0.0.8", "host-1", &[group]);
    let after = rows(cloud.replan());
    assert!(after.len() == 1 && after[0].0 == *part && Arc::ptr_eq(&after[0].1, original_rows));
    // A port with a new combination of groups adds a remote set.
    put(&mut cloud, "10.0.0.9", "host-2", &[other, group]);
    assert!(!Arc::ptr_eq(&rows(cloud.replan())[0].1, original_rows));
}

#[test]
fn physical_network_routes_to_lan() {
    let mut cloud = Cloud::new();
    let (network, subnet) = cloud.add_network(1, "192.168.1.0/24");
    let physical = Some(PhysicalRecord { name: "office".to_owned(), vlan: None });
    let record = NetworkRecord { physical, ..fixtures::network(1) };
    cloud.put(&keys::object(Kind::Network, "shop", network), &record);
    cloud.add_port((network, subnet), "192.168.1.5", "host-1");
    let outside = |next| Hop::Outside { network: 1, from: next };
    let expected = [("0.0.0.0/0", Some(ip("192.168.1.1"))), ("192.168.1.0/24", None)];
    let expected = expected.map(|(prefix, next)| (prefix.to_owned(), outside(next)));
    assert_eq!(routes(cloud.replan(), 1), expected);
    // The gateway is on the LAN, so PrismNET does not emulate it.
    assert!(cloud.plan.fabric.networks[&1].gateways.is_empty());
}

#[test]
fn port_with_newer_schema_is_reported_outdated() {
    let Fixture { mut cloud, port, .. } = fixture();
    let newer = br#"{"kind":"NetworkPort","schema":99,"record":{}}"#;
    let unknown = Uuid::now_v7();
    for id in [port, unknown] {
        cloud.desired.put(&keys::object(Kind::Port, "shop", id), newer);
    }
    let outdated = &cloud.replan().outdated;
    assert!(outdated[&port].ends_with("so the previous configuration remains in effect"), "{outdated:?}");
    assert!(outdated[&unknown].ends_with("cannot read the port"), "{outdated:?}");
}
