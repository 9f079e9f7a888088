//! Differential test of the program against the model: 100,000 packets in 500 random three-node clouds.

use std::{env, net::IpAddr};

use prismnet_fabric::{
    Content, Fabric, Flows, Ip, Mac, Packet, Payload, Reason, Verdict,
    examples::{self, NODES, OUTSIDE},
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use uuid::Uuid;

use super::{
    frames::{self, frame},
    node::{Outcome, TestNode, load},
};

const TOPOLOGY_COUNT: u64 = 500;
const PACKETS: usize = 200;
/// In this cloud, 10.0.1.10 and 10.0.2.12 reach 10.0.9.10 from one shared address, and one sends an error
/// about the other's flow.
const SHARED_NAT_SEED: u64 = 176_065_004;
/// The maximum number of ports on a node.
const INTERFACES: u32 = 24;

/// The last node that handled a packet, the outcome there, and the rewritten frame.
struct PathEnd {
    node: usize,
    outcome: Outcome,
    frame: Vec<u8>,
}

/// Applies `fabric` to all nodes. Each cloud uses distinct interface indexes and fragment IDs, so that state
/// left by earlier clouds cannot affect it.
fn configure_nodes(nodes: &mut [TestNode], fabric: &Fabric, cloud: u32) {
    for (node, address) in nodes.iter_mut().zip(NODES) {
        let mut local = examples::local_state(fabric, address);
        local.devices.values_mut().for_each(|device| device.interface += cloud * INTERFACES);
        node.apply(fabric, local, &NODES);
    }
}

fn offset_fragment_id(packet: &mut Packet, cloud: u32) {
    if let Content::Ip(Ip { fragment: Some(fragment), .. }) = &mut packet.content {
        fragment.id += 4 * cloud;
    }
}

fn forward(nodes: &[TestNode], fabric: &Fabric, from: Uuid, packet: &Packet) -> PathEnd {
    let port = fabric.networks.values().find_map(|network| network.ports.get(&from)).unwrap();
    let address = port.machine.unwrap_or(NODES[0]);
    let start = NODES.iter().position(|node| *node == address).unwrap();
    // An unattached port sends from an interface that has no port.
    let interface = nodes[start].local.devices.get(&from).map_or(50, |device| device.interface);
    let (outcome, frame) = nodes[start].send(interface, &frame(packet));
    let Outcome::Tunnelled(next_octets, network) = outcome else {
        return PathEnd { node: start, outcome, frame };
    };
    let is_next = |node: &IpAddr| matches!(node, IpAddr::V4(address) if address.octets() == next_octets);
    let node = NODES.iter().position(is_next).unwrap();
    let (outcome, frame) = nodes[node].receive(address, network, &frame);
    PathEnd { node, outcome, frame }
}

/// Returns whether the program's outcome and output frame match the model's verdict.
fn matches_verdict(nodes: &[TestNode], fabric: &Fabric, verdict: Verdict, path_end: &PathEnd) -> bool {
    match (verdict, path_end.outcome) {
        (Verdict::Delivered { to, network }, Outcome::Delivered(interface, actual)) => {
            frames::verify(&path_end.frame);
            let port = &fabric.networks[&network].ports[&to];
            let devices = &nodes[path_end.node].local.devices;
            let is_right_port = devices.get(&to).is_some_and(|device| device.interface == interface);
            let macs = [port.mac.0, Mac::NETWORK.0].concat();
            is_right_port && actual == network && path_end.frame.starts_with(&macs)
        }
        (Verdict::Outside { network, from }, Outcome::ToExternal(actual)) => {
            actual == network && frames::verify(&path_end.frame).0 == from
        }
        (Verdict::Dropped(reason), Outcome::Dropped(actual)) => reason == actual,
        (Verdict::Answered, Outcome::Answered) | (Verdict::Services, Outcome::ToServices) => {
            frames::verify_if_ip(&path_end.frame);
            true
        }
        (Verdict::Ignored, Outcome::Ignored) => true,
        _ => false,
    }
}

/// Returns whether a mismatch is a known limit of the model, which tracks neither per-node state nor the
/// owners of SNAT ports.
fn is_known_divergence(fabric: &Fabric, packet: &Packet, verdict: Verdict, path_end: &PathEnd) -> bool {
    let Content::Ip(ip) = &packet.content else { return false };
    let is_later_fragment = ip.fragment.is_some_and(|fragment| fragment.offset > 0);
    match path_end.outcome {
        // The first fragment was too large and never left the sender's node.
        Outcome::Dropped(Reason::LostFragment) => is_later_fragment,
        // Without port translation, replies can reach only one of the guests that share an address.
        Outcome::Dropped(Reason::TooManyFlows) => {
            matches!(ip.payload, Payload::Other(_) | Payload::Ports { .. })
        }
        // The model does not translate ports, so it cannot tell apart the flows of guests that share an
        // address.
        Outcome::Dropped(Reason::UnrelatedError) if matches!(verdict, Verdict::Delivered { .. }) => {
            let source = frames::verify(&path_end.frame).0;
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
    let mut nodes: Vec<TestNode> = NODES.iter().map(|_| load()).collect();
    // The test runner's seed: fixed in the gate, and fresh in the full tier.
    let first_seed: u64 = env::var("PROPTEST_RNG_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut delivered = 0;
    let mut divergences = 0;
    for (cloud, seed) in (0_u32..).zip((first_seed..first_seed + TOPOLOGY_COUNT).chain([SHARED_NAT_SEED])) {
        let mut rng = StdRng::seed_from_u64(seed);
        let fabric = examples::fabric(&mut rng);
        configure_nodes(&mut nodes, &fabric, cloud);
        let mut flows = Flows::default();
        let mut replies = Vec::new();
        for _ in 0..PACKETS {
            let reply = if rng.random_range(0..2) == 0 { replies.pop() } else { None };
            let (from, mut packet) = reply.unwrap_or_else(|| examples::packet(&mut rng, &fabric));
            offset_fragment_id(&mut packet, cloud);
            let verdict = fabric.judge(from, &packet, &mut flows);
            let path_end = forward(&nodes, &fabric, from, &packet);
            if matches_verdict(&nodes, &fabric, verdict, &path_end) {
                delivered += u32::from(matches!(verdict, Verdict::Delivered { .. }));
            } else {
                let outcome = path_end.outcome;
                let is_known = is_known_divergence(&fabric, &packet, verdict, &path_end);
                assert!(is_known, "seed {seed}: {verdict:?}, but {outcome:?} for {packet:?} of {from}");
                divergences += 1;
            }
            if matches!(verdict, Verdict::Delivered { .. }) {
                replies.extend(examples::reply(&mut rng, &fabric, from, &packet));
            }
        }
    }
    assert!(
        delivered > 1_000 && divergences < 1_000,
        "{delivered} delivered, {divergences} known divergences"
    );
}

#[test]
#[ignore = "needs root"]
fn outgoing_icmp_error_quotes_the_translated_port() {
    let mut nodes: Vec<TestNode> = NODES.iter().map(|_| load()).collect();
    let fabric = examples::fabric(&mut StdRng::seed_from_u64(SHARED_NAT_SEED));
    configure_nodes(&mut nodes, &fabric, 0);
    let server = IpAddr::from([10, 0, 9, 10]);
    let ip = |from, to, payload| Ip { from, to, hops: 64, bytes: 128, fragment: None, payload };
    let nat_ports = [[10, 0, 1, 10], [10, 0, 2, 12]].map(IpAddr::from).map(|guest| {
        let mut ports = fabric.networks.values().flat_map(|network| network.ports.iter());
        let (id, port) = ports.find(|(_, port)| port.addresses.contains(&guest)).unwrap();
        let deliver = |payload| {
            let content = Content::Ip(ip(guest, server, payload));
            let packet = Packet { from: port.mac, to: Mac::NETWORK, vlan: None, content };
            let path_end = forward(&nodes, &fabric, *id, &packet);
            assert!(matches!(path_end.outcome, Outcome::Delivered(..)), "{packet:?}: {:?}", path_end.outcome);
            frames::verify(&path_end.frame);
            path_end.frame
        };
        let query = deliver(Payload::Udp { from: 1024, to: 53 });
        let about = Box::new(ip(server, guest, Payload::Udp { from: 53, to: 1024 }));
        let error = deliver(Payload::Error { kind: 3, code: 3, about });
        let source_port = &query[34..36];
        let quoted_destination_port = &error[64..66];
        assert_eq!(quoted_destination_port, source_port);
        source_port.to_vec()
    });
    assert_ne!(nat_ports[0], nat_ports[1]);
}
