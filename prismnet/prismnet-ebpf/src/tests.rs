//! Frames in and out of the program.

mod agreement;
mod frames;
mod isolation;
mod lasting;
mod machine;
mod records;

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
    machine::{Fate, Machine, load},
};

const GROUP: Uuid = Uuid::from_u128(100);
const ANN: Uuid = Uuid::from_u128(10);
const BEN: Uuid = Uuid::from_u128(11);
/// Their interfaces.
const ANNS: u32 = 210;
const BENS: u32 = 211;
/// Loopback, which each machine has.
const OUTSIDE: u32 = 1;
/// In a range for documentation: somebody outside, a floating IP, and the address that everybody shares.
const STRANGER: &str = "198.51.100.7";
const FLOATING: &str = "203.0.113.10";
const SHARED: &str = "203.0.113.1";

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

/// Ann and Ben are in network 1, which leads outside by network 4. Ann has a floating IP there.
fn town() -> Fabric {
    let outside = Hop::Outside { network: 4, from: Some(ip(SHARED)) };
    let inside = Network {
        is_enabled: true,
        mtu: 1_450,
        ports: [(ANN, port(10)), (BEN, port(11))].into_iter().collect(),
        routes: BTreeMap::from([("0.0.0.0/0".parse().unwrap(), outside)]),
        ..Network::default()
    };
    let external = Network {
        is_enabled: true,
        mtu: 1_500,
        gateways: BTreeSet::from([ip(SHARED)]),
        floats: BTreeMap::from([(ip(FLOATING), Float { network: 1, address: ip("10.0.1.10") })]),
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

fn here() -> LocalState {
    let devices = [(ANN, ANNS), (BEN, BENS)];
    let devices = devices.map(|(id, interface)| (id, Device { interface, is_namespace: true }));
    LocalState { devices: BTreeMap::from(devices), outsides: BTreeMap::from([(4, OUTSIDE)]) }
}

/// The machine of the town.
fn settled() -> Machine {
    let mut machine = load();
    machine.apply(&town(), here(), &[]);
    machine
}

fn packet(from: &str, to: &str, payload: Payload) -> Packet {
    let (from, to) = (ip(from), ip(to));
    // Ann's address ends with 10, and her MAC address too.
    let IpAddr::V4(own) = from else { panic!("these are of IPv4") };
    let mac = Mac([0x0a, 0x50, 0x4e, 1, 0, own.octets()[3]]);
    let ip = Ip { from, to, hops: 64, bytes: 100, fragment: None, payload };
    Packet { from: mac, to: Mac::NETWORK, vlan: None, content: Content::Ip(ip) }
}

fn tcp(from: u16, to: u16) -> Payload {
    Payload::Tcp { from, to, flags: 0x10 }
}

/// The names in one of the program's enumerations.
fn names(of: &str) -> Vec<String> {
    let layout = include_str!("../bpf/layout.h");
    let (_, rest) = layout.split_once(&format!("enum {of} {{")).unwrap();
    let (body, _) = rest.split_once('}').unwrap();
    let lines = body.lines().map(str::trim).filter(|line| line.ends_with(','));
    lines.map(|line| line.trim_end_matches(',').to_ascii_lowercase()).collect()
}

#[test]
#[ignore = "needs root"]
fn program_and_crate_have_the_same_reasons_in_the_same_order() {
    let known = REASONS.iter().map(|(_, name)| *name).chain(["reasons"]);
    assert_eq!(names("reason"), known.collect::<Vec<_>>());
}

#[test]
#[ignore = "needs root"]
fn withdrawn_rule_ends_what_it_has_allowed_at_the_next_packet() {
    let mut machine = settled();
    let there = frame(&packet("10.0.1.10", "10.0.1.11", tcp(5_000, 80)));
    let back = frame(&packet("10.0.1.11", "10.0.1.10", tcp(80, 5_000)));
    assert_eq!(machine.send(ANNS, &there).0, Fate::Delivered(BENS, 1));
    assert_eq!(machine.send(BENS, &back).0, Fate::Delivered(ANNS, 1));
    let mut town = town();
    town.groups.insert(GROUP, Arc::new(Group::default()));
    machine.apply(&town, here(), &[]);
    assert_eq!(machine.send(ANNS, &there).0, Fate::Dropped(Reason::RefusedOut));
    assert_eq!(machine.send(BENS, &back).0, Fate::Dropped(Reason::RefusedOut));
    assert_eq!(machine.dropped(Reason::RefusedOut), 2);
}

#[test]
#[ignore = "needs root"]
fn port_with_too_many_flows_gets_no_more_and_others_do() {
    let machine = settled();
    let send = |interface, from: &str, to: &str, source: u16, target| {
        machine.send(interface, &frame(&packet(from, to, tcp(source, target)))).0
    };
    let outcomes = (0..=u16::MAX).map(|source| send(ANNS, "10.0.1.10", STRANGER, source, 80));
    assert!(outcomes.into_iter().all(|fate| fate == Fate::Released(4)));
    assert_eq!(send(ANNS, "10.0.1.10", STRANGER, 1, 81), Fate::Dropped(Reason::TooManyFlows));
    assert_eq!(send(ANNS, "10.0.1.10", STRANGER, 1, 80), Fate::Released(4));
    assert_eq!(send(BENS, "10.0.1.11", STRANGER, 1, 81), Fate::Released(4));
}

#[test]
#[ignore = "needs root"]
fn each_port_has_room_for_some_flows_however_many_others_have() {
    let mut machine = settled();
    machine.count_flows(1 << 21);
    for (interface, own) in [(ANNS, "10.0.1.10"), (BENS, "10.0.1.11")] {
        let send = |source: u16| machine.send(interface, &frame(&packet(own, STRANGER, tcp(source, 80)))).0;
        let sent = (1_024..1_424).filter(|source| send(*source) == Fate::Released(4)).count();
        assert_eq!(sent, 256, "{own}");
    }
}

#[test]
#[ignore = "needs root"]
fn nobody_has_the_first_fragments_of_others_forgotten() {
    let machine = settled();
    let send = |interface, from, id, offset| {
        let mut packet = packet(from, STRANGER, Payload::Udp { from: 5_000, to: 53 });
        if let Content::Ip(ip) = &mut packet.content {
            ip.fragment = Some(Fragment { id, offset, is_last: offset > 0 });
        }
        machine.send(interface, &frame(&packet)).0
    };
    assert_eq!(send(BENS, "10.0.1.11", 1, 0), Fate::Released(4));
    assert!((0..20_000).all(|id| send(ANNS, "10.0.1.10", id, 0) == Fate::Released(4)));
    assert_eq!(send(BENS, "10.0.1.11", 1, 16), Fate::Released(4));
    assert_eq!(send(BENS, "10.0.1.11", 2, 16), Fate::Dropped(Reason::LostFragment));
}

#[test]
#[ignore = "needs root"]
fn machines_that_are_not_of_the_cloud_are_not_heard() {
    let mut machine = settled();
    let packet = frame(&packet("10.0.1.12", "10.0.1.11", tcp(5_000, 80)));
    let other = ip("192.0.2.2");
    assert_eq!(machine.receive(other, 1, &packet).0, Fate::Dropped(Reason::Stranger));
    machine.apply(&town(), here(), &[other]);
    assert_eq!(machine.receive(other, 1, &packet).0, Fate::Delivered(BENS, 1));
    assert_eq!(machine.receive(other, 2, &packet).0, Fate::Dropped(Reason::NoReceiver));
}

#[test]
#[ignore = "needs root"]
fn answers_from_outside_reach_whoever_has_asked() {
    let machine = settled();
    for (interface, own, outside) in [(ANNS, "10.0.1.10", FLOATING), (BENS, "10.0.1.11", SHARED)] {
        let (fate, sent) = machine.send(interface, &frame(&packet(own, STRANGER, tcp(5_000, 443))));
        assert_eq!((fate, frames::read(&sent)), (Fate::Released(4), (ip(outside), ip(STRANGER))));
        // Loopback has no address on Ethernet.
        let answer = Packet { to: Mac([0; 6]), ..packet(STRANGER, outside, tcp(443, 5_000)) };
        let (fate, got) = machine.let_in(OUTSIDE, &frame(&answer)).unwrap();
        assert_eq!((fate, frames::read(&got)), (Fate::Delivered(interface, 1), (ip(STRANGER), ip(own))));
    }
    let other = Packet { to: Mac([0; 6]), ..packet(STRANGER, SHARED, tcp(443, 5_001)) };
    assert_eq!(machine.let_in(OUTSIDE, &frame(&other)).unwrap().0, Fate::Ignored, "it is for nobody here");
    // Who is outside cannot pretend to be Ben.
    let lie = Packet { to: Mac([0; 6]), ..packet("10.0.1.11", FLOATING, tcp(443, 5_001)) };
    assert_eq!(machine.let_in(OUTSIDE, &frame(&lie)).unwrap().0, Fate::Dropped(Reason::SpoofedAddress));
}

#[test]
#[ignore = "needs root"]
fn only_shared_addresses_outside_have_ports_of_other_machines() {
    let mut machine = settled();
    let (mut town, other) = (town(), BTreeSet::from([ip("192.0.2.2")]));
    let inside = Arc::make_mut(town.networks.get_mut(&1).unwrap());
    inside.gateways.insert(ip("10.0.1.1"));
    let external = Arc::make_mut(town.networks.get_mut(&4).unwrap());
    external.routes.insert("203.0.113.0/24".parse().unwrap(), Hop::Outside { network: 4, from: None });
    let blocks = blocks(ip("192.0.2.1"), &other);
    machine.apply_with(&town, here(), Rows { machines: other, blocks, ..Rows::default() });
    let mut carried = 0;
    for target in (0..=u16::MAX).step_by(64) {
        let send = |to| machine.send(BENS, &frame(&packet("10.0.1.11", to, tcp(5_000, target)))).0;
        assert_eq!(send("10.0.1.1"), Fate::Dropped(Reason::NoReceiver), "port {target}");
        carried += u32::from(send(SHARED) == Fate::Carried([192, 0, 2, 2], 4));
    }
    assert_eq!(carried, 512, "each machine has half of them");
}

#[test]
#[ignore = "needs root"]
fn nobody_sends_outside_what_could_be_from_a_machine() {
    let mut machine = settled();
    machine.apply(&town(), here(), &[ip("192.0.2.2")]);
    let send = |to, port| {
        let payload = Payload::Udp { from: 5_000, to: port };
        machine.send(ANNS, &frame(&packet("10.0.1.10", to, payload))).0
    };
    assert_eq!(send("192.0.2.2", 4_789), Fate::Dropped(Reason::NoReceiver));
    assert_eq!(send("192.0.2.2", 4_790), Fate::Released(4));
    assert_eq!(send(STRANGER, 4_789), Fate::Released(4));
}
