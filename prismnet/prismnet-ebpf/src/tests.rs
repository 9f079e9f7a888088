//! Tests that run the eBPF program on single frames.

mod differential;
mod expiry;
mod forwards;
mod frames;
mod isolation;
mod lans;
mod node;
mod pinning;
mod records;
mod routed;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use prismnet_fabric::{
    Content, Device, Direction, Fabric, Family, Float, Fragment, Group, Hop, Ip, LocalState, Mac, Network,
    Packet, Payload, Port, REASONS, Reason, Remote, Rule, blocks, rows::Rows,
};
use uuid::Uuid;

use self::{
    frames::frame,
    node::{Outcome, TestNode, load},
};

const GROUP: Uuid = Uuid::from_u128(100);
const ANN: Uuid = Uuid::from_u128(10);
const BEN: Uuid = Uuid::from_u128(11);
/// The interface indexes of the ports `ANN` and `BEN`.
const ANN_INTERFACE: u32 = 210;
const BEN_INTERFACE: u32 = 211;
/// The external network's interface: loopback, which always exists.
const UPLINK: u32 = 1;
/// Addresses from the documentation ranges: an external host, a floating IP and the shared SNAT address.
const EXTERNAL_HOST: &str = "198.51.100.7";
const FLOATING_IP: &str = "203.0.113.10";
const SNAT_IP: &str = "203.0.113.1";

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn port(host: u8) -> Arc<Port> {
    Arc::new(Port {
        is_enabled: true,
        mac: Mac([0x0a, 0x50, 0x4e, 1, 0, host]),
        addresses: BTreeSet::from([ip(&format!("10.0.1.{host}")), ip(&format!("fd00:1::{host}"))]),
        pairs: BTreeSet::new(),
        groups: Some(BTreeSet::from([GROUP])),
        machine: Some(ip("192.0.2.1")),
    })
}

/// Ann and Ben are ports in network 1, whose default route uses external network 4. Ann has a floating IP.
fn topology() -> Fabric {
    let default_route = Hop::Outside { network: 4, from: Some(ip(SNAT_IP)) };
    let inside = Network {
        is_enabled: true,
        mtu: 1_450,
        ports: [(ANN, port(10)), (BEN, port(11))].into_iter().collect(),
        routes: BTreeMap::from([("0.0.0.0/0".parse().unwrap(), default_route)]),
        ..Network::default()
    };
    let external = Network {
        is_enabled: true,
        mtu: 1_500,
        gateways: BTreeSet::from([ip(SNAT_IP)]),
        floats: BTreeMap::from([(ip(FLOATING_IP), Float { network: 1, address: ip("10.0.1.10") })]),
        ..Network::default()
    };
    let rule = |id: u128, direction, protocol| Rule {
        id: Uuid::from_u128(id),
        direction,
        family: Family::Ipv4,
        protocol,
        ports: 0..=u16::MAX,
        remote: Remote::Prefixes(BTreeSet::from(["0.0.0.0/0".parse().unwrap()])),
    };
    let rules = vec![rule(200, Direction::Egress, None), rule(201, Direction::Ingress, Some(6))];
    Fabric {
        networks: BTreeMap::from([(1, Arc::new(inside)), (4, Arc::new(external))]),
        groups: BTreeMap::from([(GROUP, Arc::new(Group { rules }))]),
    }
}

fn local_state() -> LocalState {
    let devices = [(ANN, ANN_INTERFACE), (BEN, BEN_INTERFACE)];
    let devices = devices.map(|(id, interface)| (id, Device { interface, is_namespace: true }));
    LocalState { devices: BTreeMap::from(devices), outsides: BTreeMap::from([(4, UPLINK)]) }
}

/// Returns a node that has [`topology`] applied.
fn configured_node() -> TestNode {
    let mut node = load();
    node.apply(&topology(), local_state(), &[]);
    node
}

fn packet(from: &str, to: &str, payload: Payload) -> Packet {
    let from = ip(from);
    let to = ip(to);
    // A port's MAC address ends with the last octet of its IPv4 address.
    let IpAddr::V4(source) = from else { panic!("expected an IPv4 address") };
    let mac = Mac([0x0a, 0x50, 0x4e, 1, 0, source.octets()[3]]);
    let ip = Ip { from, to, hops: 64, bytes: 100, fragment: None, payload };
    Packet { from: mac, to: Mac::NETWORK, vlan: None, content: Content::Ip(ip) }
}

fn tcp(from: u16, to: u16) -> Payload {
    Payload::Tcp { from, to, flags: 0x10 }
}

/// Returns the lower-case variant names of an enum in `bpf/layout.h`.
fn c_enum_variants(enum_name: &str) -> Vec<String> {
    let layout = include_str!("../bpf/layout.h");
    let (_, rest) = layout.split_once(&format!("enum {enum_name} {{")).unwrap();
    let (body, _) = rest.split_once('}').unwrap();
    let lines = body.lines().map(str::trim).filter(|line| line.ends_with(','));
    lines.map(|line| line.trim_end_matches(',').to_ascii_lowercase()).collect()
}

#[test]
#[ignore = "needs root"]
fn drop_reasons_match_c_enum() {
    let expected = REASONS.iter().map(|(_, name)| *name).chain(["reasons"]);
    assert_eq!(c_enum_variants("reason"), expected.collect::<Vec<_>>());
}

#[test]
#[ignore = "needs root"]
fn removing_rule_cuts_existing_flows() {
    let mut node = configured_node();
    let request = frame(&packet("10.0.1.10", "10.0.1.11", tcp(5_000, 80)));
    let reply = frame(&packet("10.0.1.11", "10.0.1.10", tcp(80, 5_000)));
    assert_eq!(node.send(ANN_INTERFACE, &request).0, Outcome::Delivered(BEN_INTERFACE, 1));
    assert_eq!(node.send(BEN_INTERFACE, &reply).0, Outcome::Delivered(ANN_INTERFACE, 1));
    let mut fabric = topology();
    fabric.groups.insert(GROUP, Arc::new(Group::default()));
    node.apply(&fabric, local_state(), &[]);
    assert_eq!(node.send(ANN_INTERFACE, &request).0, Outcome::Dropped(Reason::RefusedOut));
    assert_eq!(node.send(BEN_INTERFACE, &reply).0, Outcome::Dropped(Reason::RefusedOut));
    assert_eq!(node.dropped(Reason::RefusedOut), 2);
}

#[test]
#[ignore = "needs root"]
fn flow_limit_applies_per_port() {
    let node = configured_node();
    let send = |interface, from: &str, to: &str, source: u16, target| {
        node.send(interface, &frame(&packet(from, to, tcp(source, target)))).0
    };
    let outcomes = (0..=u16::MAX).map(|source| send(ANN_INTERFACE, "10.0.1.10", EXTERNAL_HOST, source, 80));
    assert!(outcomes.into_iter().all(|outcome| outcome == Outcome::ToExternal(4)));
    assert_eq!(
        send(ANN_INTERFACE, "10.0.1.10", EXTERNAL_HOST, 1, 81),
        Outcome::Dropped(Reason::TooManyFlows)
    );
    assert_eq!(send(ANN_INTERFACE, "10.0.1.10", EXTERNAL_HOST, 1, 80), Outcome::ToExternal(4));
    assert_eq!(send(BEN_INTERFACE, "10.0.1.11", EXTERNAL_HOST, 1, 81), Outcome::ToExternal(4));
}

#[test]
#[ignore = "needs root"]
fn full_flow_table_leaves_reserve_per_port() {
    let mut node = configured_node();
    node.set_flow_count(1 << 21);
    for (interface, fixed_ip) in [(ANN_INTERFACE, "10.0.1.10"), (BEN_INTERFACE, "10.0.1.11")] {
        let send =
            |source: u16| node.send(interface, &frame(&packet(fixed_ip, EXTERNAL_HOST, tcp(source, 80)))).0;
        let sent = (1_024..1_424).filter(|source| send(*source) == Outcome::ToExternal(4)).count();
        assert_eq!(sent, 256, "{fixed_ip}");
    }
}

#[test]
#[ignore = "needs root"]
fn fragment_flood_does_not_evict_other_ports() {
    let node = configured_node();
    let send = |interface, from, id, offset| {
        let mut packet = packet(from, EXTERNAL_HOST, Payload::Udp { from: 5_000, to: 53 });
        if let Content::Ip(ip) = &mut packet.content {
            ip.fragment = Some(Fragment { id, offset, is_last: offset > 0 });
        }
        node.send(interface, &frame(&packet)).0
    };
    assert_eq!(send(BEN_INTERFACE, "10.0.1.11", 1, 0), Outcome::ToExternal(4));
    assert!((0..20_000).all(|id| send(ANN_INTERFACE, "10.0.1.10", id, 0) == Outcome::ToExternal(4)));
    assert_eq!(send(BEN_INTERFACE, "10.0.1.11", 1, 16), Outcome::ToExternal(4));
    assert_eq!(send(BEN_INTERFACE, "10.0.1.11", 2, 16), Outcome::Dropped(Reason::LostFragment));
}

#[test]
#[ignore = "needs root"]
fn overlay_drops_packets_from_unknown_nodes() {
    let mut node = configured_node();
    let packet = frame(&packet("10.0.1.12", "10.0.1.11", tcp(5_000, 80)));
    let peer = ip("192.0.2.2");
    assert_eq!(node.receive(peer, 1, &packet).0, Outcome::Dropped(Reason::Stranger));
    node.apply(&topology(), local_state(), &[peer]);
    assert_eq!(node.receive(peer, 1, &packet).0, Outcome::Delivered(BEN_INTERFACE, 1));
    assert_eq!(node.receive(peer, 2, &packet).0, Outcome::Dropped(Reason::NoReceiver));
}

#[test]
#[ignore = "needs root"]
fn external_replies_reach_originating_port() {
    let node = configured_node();
    for (interface, fixed_ip, public_ip) in
        [(ANN_INTERFACE, "10.0.1.10", FLOATING_IP), (BEN_INTERFACE, "10.0.1.11", SNAT_IP)]
    {
        let (outcome, sent) = node.send(interface, &frame(&packet(fixed_ip, EXTERNAL_HOST, tcp(5_000, 443))));
        assert_eq!(
            (outcome, frames::verify(&sent)),
            (Outcome::ToExternal(4), (ip(public_ip), ip(EXTERNAL_HOST)))
        );
        // Loopback's MAC address is all zeros.
        let reply = Packet { to: Mac([0; 6]), ..packet(EXTERNAL_HOST, public_ip, tcp(443, 5_000)) };
        let (outcome, received) = node.receive_external(UPLINK, &frame(&reply)).unwrap();
        assert_eq!(
            (outcome, frames::verify(&received)),
            (Outcome::Delivered(interface, 1), (ip(EXTERNAL_HOST), ip(fixed_ip)))
        );
    }
    let unsolicited = Packet { to: Mac([0; 6]), ..packet(EXTERNAL_HOST, SNAT_IP, tcp(443, 5_001)) };
    assert_eq!(
        node.receive_external(UPLINK, &frame(&unsolicited)).unwrap().0,
        Outcome::Ignored,
        "no flow matches"
    );
    // An external host cannot spoof Ben's address.
    let spoofed = Packet { to: Mac([0; 6]), ..packet("10.0.1.11", FLOATING_IP, tcp(443, 5_001)) };
    assert_eq!(
        node.receive_external(UPLINK, &frame(&spoofed)).unwrap().0,
        Outcome::Dropped(Reason::SpoofedAddress)
    );
}

#[test]
#[ignore = "needs root"]
fn nat_port_blocks_apply_only_to_snat_addresses() {
    let mut node = configured_node();
    let mut fabric = topology();
    let peers = BTreeSet::from([ip("192.0.2.2")]);
    let inside = Arc::make_mut(fabric.networks.get_mut(&1).unwrap());
    inside.gateways.insert(ip("10.0.1.1"));
    let external = Arc::make_mut(fabric.networks.get_mut(&4).unwrap());
    external.routes.insert("203.0.113.0/24".parse().unwrap(), Hop::Outside { network: 4, from: None });
    let blocks = blocks(ip("192.0.2.1"), &peers);
    node.apply_with(&fabric, local_state(), Rows { machines: peers, blocks, ..Rows::default() });
    let mut tunnelled = 0;
    for target in (0..=u16::MAX).step_by(64) {
        let send = |to| node.send(BEN_INTERFACE, &frame(&packet("10.0.1.11", to, tcp(5_000, target)))).0;
        assert_eq!(send("10.0.1.1"), Outcome::Dropped(Reason::NoReceiver), "port {target}");
        tunnelled += u32::from(send(SNAT_IP) == Outcome::Tunnelled([192, 0, 2, 2], 4));
    }
    assert_eq!(tunnelled, 512, "each node owns half of the blocks");
}

#[test]
#[ignore = "needs root"]
fn guest_cannot_send_vxlan_to_node() {
    let mut node = configured_node();
    node.apply(&topology(), local_state(), &[ip("192.0.2.2")]);
    let send = |to, port| {
        let payload = Payload::Udp { from: 5_000, to: port };
        node.send(ANN_INTERFACE, &frame(&packet("10.0.1.10", to, payload))).0
    };
    assert_eq!(send("192.0.2.2", 4_789), Outcome::Dropped(Reason::NoReceiver));
    assert_eq!(send("192.0.2.2", 4_790), Outcome::ToExternal(4));
    assert_eq!(send(EXTERNAL_HOST, 4_789), Outcome::ToExternal(4));
}
