//! Networks for examples, and packets in them.
//!
//! Network 1 has the ports 10, 11 and 12, and network 2 the ports 20 and 21; a router connects them. Port 12 has no port security. Network 3 has
//! a port 30 with the address of port 10, and leads nowhere. By network 4, port 10 has a floating IP, and others share an address.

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

/// The security group that all ports are in but port 12. Its rules let out everything, and let in pings and what is for port 80 of TCP, by IPv4.
pub(crate) const GROUP: Uuid = id(100);
pub(crate) const ALL: RangeInclusive<u16> = 0..=u16::MAX;

pub(crate) fn town() -> Fabric {
    let outside = |from| Hop::Outside { network: 4, from: Some(address(from)) };
    let one = [
        ("10.0.1.0/24", Hop::Network(1)),
        ("10.0.2.0/24", Hop::Network(2)),
        ("10.9.0.0/16", Hop::Network(2)),
        ("172.16.0.0/12", Hop::Port(address("10.0.1.12"))),
        ("0.0.0.0/0", outside("203.0.113.1")),
        ("::/0", outside("2001:db8::1")),
    ];
    let two = [("10.0.1.0/24", Hop::Network(1)), ("10.9.0.0/16", Hop::Port(address("10.0.2.21")))];
    let mut first = network(&[(10, 1), (11, 1), (12, 1)], &one);
    first.gateways = BTreeSet::from(["10.0.1.1", "fd00:1::1"].map(address));
    let mut external = network(&[], &[]);
    external.floats.insert(address("203.0.113.10"), Float { network: 1, address: address("10.0.1.10") });
    let rules = vec![
        rule(200, Direction::Egress, None, ALL, "0.0.0.0/0"),
        rule(201, Direction::Egress, None, ALL, "::/0"),
        rule(202, Direction::Ingress, Some(6), 80..=80, "0.0.0.0/0"),
        rule(203, Direction::Ingress, Some(1), 8 << 8..=8 << 8, "0.0.0.0/0"),
    ];
    let networks =
        [(1, first), (2, network(&[(20, 2), (21, 2)], &two)), (3, network(&[(30, 1)], &[])), (4, external)];
    Fabric {
        networks: networks.into_iter().map(|(vni, network)| (vni, Arc::new(network))).collect(),
        groups: BTreeMap::from([(GROUP, Arc::new(Group { rules }))]),
    }
}

/// Ports have their numbers as the last part of their addresses; with each, the subnet that it is in. But port 30 is another port 10.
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

/// For whoever has an address in a prefix.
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

/// Of a port, a security group or a rule.
pub(crate) const fn id(number: u128) -> Uuid {
    Uuid::from_u128(number)
}

pub(crate) fn address(text: &str) -> IpAddr {
    text.parse().unwrap()
}

/// That of a port.
pub(crate) fn mac(port: u8) -> Mac {
    Mac([0x0a, 0x50, 0x4e, 0, 1, port])
}

pub(crate) fn change(fabric: &mut Fabric, vni: Vni, change: impl FnOnce(&mut Network)) {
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

/// A frame as a port should send it.
pub(crate) fn frame(port: u8, content: Content) -> Packet {
    Packet { from: mac(port), to: Mac::NETWORK, vlan: None, content }
}

/// What becomes of a packet that a port sends.
pub(crate) fn send(fabric: &Fabric, port: u8, ip: Ip, flows: &mut Flows) -> Verdict {
    fabric.judge(id(port.into()), &frame(port, Content::Ip(ip)), flows)
}
