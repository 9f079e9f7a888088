//! A small network topology for tests.

use prismnet_proto::v1::{
    Binding, DroppedPackets, FixedIp, FloatingIp, Machine, Network, Port, Router, RouterInterface, Subnet,
};

use super::topology::{ResourceLists, Topology};

/// Returns a topology in which router `edge` connects `shop` and `db` to the external network `office`. A
/// second router is attached to `db`, and `alone` is isolated. The shared network `unused` is filtered out.
pub(super) fn example_topology() -> Topology {
    let network = |name: &str| Network {
        id: format!("{name}-id"),
        name: name.to_owned(),
        admin_state_up: true,
        ..Network::default()
    };
    let office =
        Network { external: true, physical_network: "lan".to_owned(), vlan_id: 7, ..network("office") };
    let unused = Network { shared: true, ..network("unused") };
    let subnet = |network: &str, cidr: &str| Subnet {
        id: cidr.to_owned(),
        network_id: format!("{network}-id"),
        cidr: cidr.to_owned(),
        ..Subnet::default()
    };
    let disabled_port = Port { admin_state_up: false, ..port("<b>&", "shop", "10.0.1.6") };
    let binding = Some(Binding { machine: "host-1".to_owned(), place: None });
    let gateway =
        Port { device_owner: "network:router_interface".to_owned(), ..port("", "shop", "10.0.1.1") };
    let edge = Router {
        external_network_id: "office-id".to_owned(),
        external_address: "203.0.113.9".to_owned(),
        ..router("edge", &["10.0.1.0/24", "10.0.2.0/24"])
    };
    let floating_ip = FloatingIp {
        address: "203.0.113.10".to_owned(),
        external_network_id: "office-id".to_owned(),
        port_id: "web-1-id".to_owned(),
        ..FloatingIp::default()
    };
    let dropped = |reason: &str, count| DroppedPackets { reason: reason.to_owned(), count };
    let node = |name: &str, dropped_packets| Machine {
        name: name.to_owned(),
        dropped_packets,
        ..Machine::default()
    };
    Topology::from(ResourceLists {
        networks: vec![network("shop"), unused, network("db"), office, network("alone")],
        subnets: vec![
            subnet("shop", "10.0.1.0/24"),
            subnet("db", "10.0.2.0/24"),
            subnet("alone", "10.0.3.0/24"),
            subnet("office", "203.0.113.0/24"),
        ],
        requested_network_ids: ["shop-id", "db-id", "alone-id"].map(str::to_owned).into(),
        ports: vec![
            Port { binding, ..port("web-1", "shop", "10.0.1.5") },
            disabled_port,
            port("db-1", "db", "10.0.2.5"),
            gateway,
        ],
        routers: vec![router("inner", &["10.0.2.0/24"]), edge],
        floating_ips: vec![floating_ip],
        nodes: vec![node("host-1", vec![dropped("refused_in", 7)]), node("host-2", Vec::new())],
    })
}

fn port(name: &str, network: &str, address: &str) -> Port {
    Port {
        id: format!("{name}-id"),
        name: name.to_owned(),
        network_id: format!("{network}-id"),
        fixed_ips: vec![FixedIp { subnet_id: String::new(), address: address.to_owned() }],
        admin_state_up: true,
        ..Port::default()
    }
}

fn router(name: &str, subnets: &[&str]) -> Router {
    let interface = |subnet: &&str| RouterInterface { subnet_id: (*subnet).to_owned(), ..Default::default() };
    Router {
        name: name.to_owned(),
        interfaces: subnets.iter().map(interface).collect(),
        admin_state_up: true,
        ..Router::default()
    }
}
