//! The test topology and packet builders.
//!
//! Network 1 has ports 10, 11 and 12, and network 2 has ports 20 and 21; a router connects them. Port 12 has
//! port security off. Network 3 is isolated, and its port 30 has the same addresses as port 10. In external
//! network 4, port 10 has a floating IP and other ports share an SNAT address.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    ops::RangeInclusive,
    sync::Arc,
};

use prismnet_fabric::{
    Content, Direction, Fabric, Family, Float, Flows, Group, Hop, Ip, Mac, Network, Packet, Payload, Port,
    Remote, Rule, Verdict, Vni,
};
use uuid::Uuid;

/// The security group of all ports except port 12. It allows all egress, and IPv4 ingress for pings and TCP
/// port 80.
pub(crate) const GROUP: Uuid = id(100);
pub(crate) const ALL_PORTS: RangeInclusive<u16> = 0..=u16::MAX;

pub(crate) fn topology() -> Fabric {
    let outside = |from| Hop::Outside { network: 4, from: Some(address(from)) };
    let first_routes = [
        ("10.0.1.0/24", Hop::Network(1)),
        ("10.0.2.0/24", Hop::Network(2)),
        ("10.9.0.0/16", Hop::Network(2)),
        ("172.16.0.0/12", Hop::Port(address("10.0.1.12"))),
        ("0.0.0.0/0", outside("203.0.113.1")),
        ("::/0", outside("2001:db8::1")),
    ];
    let second_routes = [("10.0.1.0/24", Hop::Network(1)), ("10.9.0.0/16", Hop::Port(address("10.0.2.21")))];
    let mut first = network(&[(10, 1), (11, 1), (12, 1)], &first_routes);
    first.gateways = BTreeSet::from(["10.0.1.1", "fd00:1::1"].map(address));
    let mut external = network(&[], &[]);
    external.floats.insert(address("203.0.113.10"), Float { network: 1, address: address("10.0.1.10") });
    let rules = vec![
        rule(200, Direction::Egress, None, ALL_PORTS, "0.0.0.0/0"),
        rule(201, Direction::Egress, None, ALL_PORTS, "::/0"),
        rule(202, Direction::Ingress, Some(6), 80..=80, "0.0.0.0/0"),
        rule(203, Direction::Ingress, Some(1), 8 << 8..=8 << 8, "0.0.0.0/0"),
    ];
    let networks = [
        (1, first),
        (2, network(&[(20, 2), (21, 2)], &second_routes)),
        (3, network(&[(30, 1)], &[])),
        (4, external),
    ];
    Fabric {
        networks: networks.into_iter().map(|(vni, network)| (vni, Arc::new(network))).collect(),
        groups: BTreeMap::from([(GROUP, Arc::new(Group { rules }))]),
    }
}

/// Builds a network from `(port number, subnet)` pairs. The port number is the host part of the port's
/// addresses, except that port 30 duplicates port 10.
fn network(ports: &[(u8, u8)], routes: &[(&str, Hop)]) -> Network {
    let port = |(number, subnet): &(u8, u8)| {
        let host = if *number == 30 { 10 } else { *number };
        let port = Port {
            is_enabled: true,
            mac: mac(host),
            addresses: BTreeSet::from(
                [format!("10.0.{subnet}.{host}"), format!("fd00:{subnet}::{host}")]
                    .map(|text| address(&text)),
            ),
            pairs: BTreeSet::new(),
            groups: (*number != 12).then(|| BTreeSet::from([GROUP])),
            machine: Some(address("192.0.2.1")),
        };
        (id((*number).into()), Arc::new(port))
    };
    Network {
        is_enabled: true,
        mtu: 1450,
        ports: ports.iter().map(port).collect(),
        gateways: BTreeSet::new(),
        routes: routes.iter().map(|(prefix, hop)| (prefix.parse().unwrap(), *hop)).collect(),
        floats: BTreeMap::new(),
        is_unrecorded: false,
    }
}

/// Builds a rule whose remote is `prefix`.
pub(crate) fn rule(
    number: u128,
    direction: Direction,
    protocol: Option<u8>,
    ports: RangeInclusive<u16>,
    prefix: &str,
) -> Rule {
    let family = if prefix.contains(':') { Family::Ipv6 } else { Family::Ipv4 };
    let remote = Remote::Prefixes(BTreeSet::from([prefix.parse().unwrap()]));
    Rule { id: id(number), direction, family, protocol, ports, remote }
}

/// Returns the ID of a port, security group or rule.
pub(crate) const fn id(number: u128) -> Uuid {
    Uuid::from_u128(number)
}

pub(crate) fn address(text: &str) -> IpAddr {
    text.parse().unwrap()
}

pub(crate) fn mac(port: u8) -> Mac {
    Mac([0x0a, 0x50, 0x4e, 0, 1, port])
}

pub(crate) fn change_network(fabric: &mut Fabric, vni: Vni, change: impl FnOnce(&mut Network)) {
    change(Arc::make_mut(fabric.networks.get_mut(&vni).unwrap()));
}

/// Changes the rules of [`GROUP`].
pub(crate) fn change_rules(fabric: &mut Fabric, change: impl FnOnce(&mut Vec<Rule>)) {
    change(&mut Arc::make_mut(fabric.groups.get_mut(&GROUP).unwrap()).rules);
}

pub(crate) fn ip(from: &str, to: &str, payload: Payload) -> Ip {
    Ip { from: address(from), to: address(to), hops: 64, bytes: 100, fragment: None, payload }
}

/// The first packet of a connection.
pub(crate) fn tcp(from: &str, to: &str, port: u16) -> Ip {
    ip(from, to, Payload::Tcp { from: 40000, to: port, flags: 2 })
}

pub(crate) fn icmp(kind: u8) -> Payload {
    Payload::Icmp { kind, code: 0, identifier: 7 }
}

/// Builds a frame with the port's correct MAC addresses.
pub(crate) fn frame(port: u8, content: Content) -> Packet {
    Packet { from: mac(port), to: Mac::NETWORK, vlan: None, content }
}

/// Returns the verdict on a packet sent by `port`.
pub(crate) fn send(fabric: &Fabric, port: u8, ip: Ip, flows: &mut Flows) -> Verdict {
    fabric.judge(id(port.into()), &frame(port, Content::Ip(ip)), flows)
}
