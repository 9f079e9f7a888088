//! The program and the model decide alike: 100,000 packets in 500 random clouds of three machines.

use std::{env, net::IpAddr};

use prismnet_fabric::{
    Content, Fabric, Flows, Ip, Mac, Packet, Payload, Reason, Verdict,
    examples::{self, MACHINES, OUTSIDE},
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use uuid::Uuid;

use super::{
    frames::{self, frame},
    machine::{Fate, Machine, load},
};

const CLOUDS: u64 = 500;
const PACKETS: usize = 200;
/// In this cloud, 10.0.1.10 and 10.0.2.12 reach 10.0.9.10 from one shared address, and one sends an error about the other's flow.
const SHARED_NAT_SEED: u64 = 176_065_004;
/// Ports that a machine has at most.
const INTERFACES: u32 = 24;

/// Where a packet has got to, what has become of it there, and what it was then.
struct Journey {
    machine: usize,
    fate: Fate,
    frame: Vec<u8>,
}

/// Each cloud has interfaces and numbers of fragments of its own, so that it meets nothing of earlier ones.
fn settle(machines: &mut [Machine], fabric: &Fabric, cloud: u32) {
    for (machine, address) in machines.iter_mut().zip(MACHINES) {
        let mut here = examples::here(fabric, address);
        here.devices.values_mut().for_each(|device| device.interface += cloud * INTERFACES);
        machine.apply(fabric, here, &MACHINES);
    }
}

fn renumber(packet: &mut Packet, cloud: u32) {
    if let Content::Ip(Ip { fragment: Some(fragment), .. }) = &mut packet.content {
        fragment.id += 4 * cloud;
    }
}

fn travel(machines: &[Machine], fabric: &Fabric, from: Uuid, packet: &Packet) -> Journey {
    let port = fabric.networks.values().find_map(|network| network.ports.get(&from)).unwrap();
    let address = port.machine.unwrap_or(MACHINES[0]);
    let start = MACHINES.iter().position(|machine| *machine == address).unwrap();
    // Who is plugged in nowhere sends by an interface that has no port.
    let interface = machines[start].here.devices.get(&from).map_or(50, |device| device.interface);
    let (fate, frame) = machines[start].send(interface, &frame(packet));
    let Fate::Carried(end, network) = fate else { return Journey { machine: start, fate, frame } };
    let is_next = |machine: &IpAddr| matches!(machine, IpAddr::V4(address) if address.octets() == end);
    let machine = MACHINES.iter().position(is_next).unwrap();
    let (fate, frame) = machines[machine].receive(address, network, &frame);
    Journey { machine, fate, frame }
}

/// Whether a packet has got where it should, as it should be there.
fn is_as_expected(machines: &[Machine], fabric: &Fabric, verdict: Verdict, journey: &Journey) -> bool {
    match (verdict, journey.fate) {
        (Verdict::Delivered { to, network }, Fate::Delivered(interface, found)) => {
            frames::read(&journey.frame);
            let port = &fabric.networks[&network].ports[&to];
            let devices = &machines[journey.machine].here.devices;
            let is_there = devices.get(&to).is_some_and(|device| device.interface == interface);
            let ends = [port.mac.0, Mac::NETWORK.0].concat();
            is_there && found == network && journey.frame.starts_with(&ends)
        }
        (Verdict::Outside { network, from }, Fate::Released(found)) => {
            found == network && frames::read(&journey.frame).0 == from
        }
        (Verdict::Dropped(reason), Fate::Dropped(found)) => reason == found,
        (Verdict::Answered, Fate::Answered) | (Verdict::Services, Fate::Served) => {
            frames::read_if_ip(&journey.frame);
            true
        }
        (Verdict::Ignored, Fate::Ignored) => true,
        _ => false,
    }
}

/// What the model does not know: what a machine has not seen, and who has asked by an address that several ports share.
fn is_excused(fabric: &Fabric, packet: &Packet, verdict: Verdict, journey: &Journey) -> bool {
    let Content::Ip(ip) = &packet.content else { return false };
    let is_later = ip.fragment.is_some_and(|fragment| fragment.offset > 0);
    match journey.fate {
        // The first part was too large, and has stayed at the sender's machine.
        Fate::Dropped(Reason::LostFragment) => is_later,
        // Without ports, only one of them can be answered.
        Fate::Dropped(Reason::TooManyFlows) => {
            matches!(ip.payload, Payload::Other(_) | Payload::Ports { .. })
        }
        // The model does not translate ports, so it cannot tell apart the flows of guests that share an address.
        Fate::Dropped(Reason::UnrelatedError) if matches!(verdict, Verdict::Delivered { .. }) => {
            let source = frames::read(&journey.frame).0;
            source != ip.from && fabric.networks[&OUTSIDE].gateways.contains(&source)
        }
        _ => {
            verdict == Verdict::Dropped(Reason::NoReceiver)
                && fabric.networks[&OUTSIDE].gateways.contains(&ip.to)
        }
    }
}

#[test]
#[ignore = "needs root"]
fn program_and_model_agree() {
    let mut machines: Vec<Machine> = MACHINES.iter().map(|_| load()).collect();
    // The test runner's seed: fixed in the gate, and fresh in the full tier.
    let first: u64 = env::var("PROPTEST_RNG_SEED").map_or(1, |seed| seed.parse().unwrap());
    let (mut delivered, mut excused) = (0, 0);
    for (cloud, seed) in (0_u32..).zip((first..first + CLOUDS).chain([SHARED_NAT_SEED])) {
        let mut dice = StdRng::seed_from_u64(seed);
        let fabric = examples::fabric(&mut dice);
        settle(&mut machines, &fabric, cloud);
        let (mut flows, mut replies) = (Flows::default(), Vec::new());
        for _ in 0..PACKETS {
            let reply = if dice.random_range(0..2) == 0 { replies.pop() } else { None };
            let (from, mut packet) = reply.unwrap_or_else(|| examples::packet(&mut dice, &fabric));
            renumber(&mut packet, cloud);
            let verdict = fabric.judge(from, &packet, &mut flows);
            let journey = travel(&machines, &fabric, from, &packet);
            if is_as_expected(&machines, &fabric, verdict, &journey) {
                delivered += u32::from(matches!(verdict, Verdict::Delivered { .. }));
            } else {
                let fate = journey.fate;
                let is_excused = is_excused(&fabric, &packet, verdict, &journey);
                assert!(is_excused, "seed {seed}: {verdict:?}, but {fate:?} for {packet:?} of {from}");
                excused += 1;
            }
            if matches!(verdict, Verdict::Delivered { .. }) {
                replies.extend(examples::reply(&mut dice, &fabric, from, &packet));
            }
        }
    }
    assert!(delivered > 1_000 && excused < 1_000, "{delivered} delivered, {excused} excused");
}

#[test]
#[ignore = "needs root"]
fn outgoing_icmp_error_quotes_the_translated_port() {
    let mut machines: Vec<Machine> = MACHINES.iter().map(|_| load()).collect();
    let fabric = examples::fabric(&mut StdRng::seed_from_u64(SHARED_NAT_SEED));
    settle(&mut machines, &fabric, 0);
    let server = IpAddr::from([10, 0, 9, 10]);
    let ip = |from, to, payload| Ip { from, to, hops: 64, bytes: 128, fragment: None, payload };
    let nat_ports = [[10, 0, 1, 10], [10, 0, 2, 12]].map(IpAddr::from).map(|guest| {
        let mut ports = fabric.networks.values().flat_map(|network| network.ports.iter());
        let (id, port) = ports.find(|(_, port)| port.addresses.contains(&guest)).unwrap();
        let deliver = |payload| {
            let content = Content::Ip(ip(guest, server, payload));
            let packet = Packet { from: port.mac, to: Mac::NETWORK, vlan: None, content };
            let journey = travel(&machines, &fabric, *id, &packet);
            assert!(matches!(journey.fate, Fate::Delivered(..)), "{packet:?}: {:?}", journey.fate);
            frames::read(&journey.frame);
            journey.frame
        };
        let query = deliver(Payload::Udp { from: 1024, to: 53 });
        let about = Box::new(ip(server, guest, Payload::Udp { from: 53, to: 1024 }));
        let error = deliver(Payload::Error { kind: 3, code: 3, about });
        let (source_port, quoted_destination_port) = (&query[34..36], &error[64..66]);
        assert_eq!(quoted_destination_port, source_port);
        source_port.to_vec()
    });
    assert_ne!(nat_ports[0], nat_ports[1]);
}
