//! A small site, for tests.

use prismnet_proto::v1::{
    Binding, DroppedPackets, FixedIp, FloatingIp, Machine, Network, Port, Router, RouterInterface, Subnet,
};

use super::picture::{Lists, Picture};

/// The networks `shop` and `db` behind the router `edge`, which leads to `office`; another router at `db`, and a network for itself. What is for
/// everybody, and unused, is not in the picture.
pub(super) fn picture() -> Picture {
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
    let off = Port { admin_state_up: false, ..port("<b>&", "shop", "10.0.1.6") };
    let binding = Some(Binding { machine: "host-1".to_owned(), place: None });
    let gateway =
        Port { device_owner: "network:router_interface".to_owned(), ..port("", "shop", "10.0.1.1") };
    let edge = Router {
        external_network_id: "office-id".to_owned(),
        external_address: "203.0.113.9".to_owned(),
        ..router("edge", &["10.0.1.0/24", "10.0.2.0/24"])
    };
    let float = FloatingIp {
        address: "203.0.113.10".to_owned(),
        external_network_id: "office-id".to_owned(),
        port_id: "web-1-id".to_owned(),
        ..FloatingIp::default()
    };
    let dropped = |reason: &str, count| DroppedPackets { reason: reason.to_owned(), count };
    let machine = |name: &str, dropped_packets| Machine {
        name: name.to_owned(),
        dropped_packets,
        ..Machine::default()
    };
    Picture::from(Lists {
        networks: vec![network("shop"), unused, network("db"), office, network("alone")],
        subnets: vec![
            subnet("shop", "10.0.1.0/24"),
            subnet("db", "10.0.2.0/24"),
            subnet("alone", "10.0.3.0/24"),
            subnet("office", "203.0.113.0/24"),
        ],
        wanted: ["shop-id", "db-id", "alone-id"].map(str::to_owned).into(),
        ports: vec![
            Port { binding, ..port("web-1", "shop", "10.0.1.5") },
            off,
            port("db-1", "db", "10.0.2.5"),
            gateway,
        ],
        routers: vec![router("inner", &["10.0.2.0/24"]), edge],
        floating_ips: vec![float],
        machines: vec![machine("host-1", vec![dropped("refused_in", 7)]), machine("host-2", Vec::new())],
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
