//! Forwarded ports, and the clamp of TCP's segment size.

use std::net::SocketAddrV4;

use prismnet_fabric::reserved::NAT_NETWORK;

use super::{frames::frame_with, *};
use crate::{Forward, Isolation};

const TCP: u8 = 6;
const UDP: u8 = 17;
const SYN: u8 = 0x02;
const RST: u8 = 0x04;
const ACK: u8 = 0x10;
const CLIENT_PORT: u16 = 40_000;
/// The offset of the transport header in a frame.
const TRANSPORT_OFFSET: usize = 34;

/// Returns a node with NAT, whose guests accept all traffic.
fn nat_node() -> TestNode {
    let mut fabric = topology();
    let external = fabric.networks.remove(&4).unwrap();
    let nat = Network { floats: BTreeMap::new(), mtu: u16::MAX, ..Network::clone(&external) };
    fabric.networks.insert(NAT_NETWORK, Arc::new(nat));
    let default_route = Hop::Outside { network: NAT_NETWORK, from: Some(ip(SNAT_IP)) };
    let internal = Arc::make_mut(fabric.networks.get_mut(&1).unwrap());
    internal.routes.insert("0.0.0.0/0".parse().unwrap(), default_route);
    Arc::make_mut(fabric.groups.get_mut(&GROUP).unwrap()).rules[1].protocol = None;
    let mut node = load();
    node.apply(&fabric, LocalState { outsides: [(NAT_NETWORK, UPLINK)].into(), ..local_state() }, &[]);
    node
}

fn address_of(interface: u32) -> &'static str {
    if interface == ANN_INTERFACE { "10.0.1.10" } else { "10.0.1.11" }
}

/// Forwards a port of the node to a guest's port 8000.
fn forward(protocol: u8, port: u16, interface: u32) -> Forward {
    Forward::new(protocol, port..=port, 1, SocketAddrV4::new(address_of(interface).parse().unwrap(), 8_000))
}

fn from_client(payload: Payload) -> Packet {
    Packet { to: Mac([0; 6]), ..packet(EXTERNAL_HOST, SNAT_IP, payload) }
}

/// Sends from the client to a port of the node, by UDP unless there are TCP flags. Returns the receiver.
fn request(node: &TestNode, to: u16, flags: Option<u8>) -> Option<u32> {
    let from = CLIENT_PORT;
    let payload = flags.map_or(Payload::Udp { from, to }, |flags| Payload::Tcp { from, to, flags });
    match node.receive_external(UPLINK, &frame(&from_client(payload))).unwrap().0 {
        Outcome::Delivered(interface, _) => Some(interface),
        _ => None,
    }
}

/// Sends from a guest's port 8000 to the client. Returns the source port after NAT.
fn reply(node: &TestNode, interface: u32, flags: Option<u8>) -> u16 {
    let from = 8_000;
    let to = CLIENT_PORT;
    let payload = flags.map_or(Payload::Udp { from, to }, |flags| Payload::Tcp { from, to, flags });
    let (outcome, sent) =
        node.send(interface, &frame(&packet(address_of(interface), EXTERNAL_HOST, payload)));
    assert_eq!(outcome, Outcome::ToExternal(NAT_NETWORK));
    frames::verify(&sent);
    u16::from_be_bytes([sent[TRANSPORT_OFFSET], sent[TRANSPORT_OFFSET + 1]])
}

#[test]
#[ignore = "needs root"]
fn reused_source_port_is_answered_from_the_forwarded_port() {
    let mut node = nat_node();
    node.set_forwards(&[forward(TCP, 8_022, ANN_INTERFACE), forward(TCP, 8_023, ANN_INTERFACE)]);
    for has_expired in [false, true] {
        for port in [8_022, 8_023, 8_023, 8_022] {
            assert_eq!(request(&node, port, Some(SYN)), Some(ANN_INTERFACE));
            assert_eq!(reply(&node, ANN_INTERFACE, Some(SYN | ACK)), port);
            request(&node, port, Some(RST));
            if has_expired {
                node.expire_flows(ANN_INTERFACE);
            }
        }
    }
}

#[test]
#[ignore = "needs root"]
fn closed_client_is_answered_on_a_reopened_flow() {
    let mut node = nat_node();
    node.set_forwards(&[forward(TCP, 8_022, ANN_INTERFACE)]);
    for _connection in 0..2 {
        node.isolate(&Isolation { closed: [ip(EXTERNAL_HOST).into()].into(), ..Isolation::default() });
        request(&node, 8_022, Some(SYN));
        assert_eq!(reply(&node, ANN_INTERFACE, Some(SYN | ACK)), 8_022);
        request(&node, 8_022, Some(RST));
    }
}

#[test]
#[ignore = "needs root"]
fn moved_tcp_port_keeps_open_connections_and_gives_new_ones_to_the_successor() {
    let mut node = nat_node();
    node.set_forwards(&[forward(TCP, 8_022, ANN_INTERFACE)]);
    request(&node, 8_022, Some(SYN));
    reply(&node, ANN_INTERFACE, Some(SYN | ACK));
    node.set_forwards(&[forward(TCP, 8_022, BEN_INTERFACE)]);
    assert_eq!(request(&node, 8_022, Some(ACK)), Some(ANN_INTERFACE));
    assert_eq!(reply(&node, ANN_INTERFACE, Some(ACK)), 8_022);

    assert_eq!(request(&node, 8_022, Some(SYN)), Some(BEN_INTERFACE));
    assert_eq!(reply(&node, BEN_INTERFACE, Some(SYN | ACK)), 8_022);
    assert_eq!(request(&node, 8_022, Some(ACK)), Some(BEN_INTERFACE));
}

#[test]
#[ignore = "needs root"]
fn udp_flow_follows_its_forward_and_ends_with_it() {
    for port in [8_000, 8_022] {
        let mut node = nat_node();
        for interface in [ANN_INTERFACE, BEN_INTERFACE] {
            node.set_forwards(&[forward(UDP, port, interface)]);
            assert_eq!(request(&node, port, None), Some(interface));
            assert_eq!(reply(&node, interface, None), port);
        }
        assert_ne!(reply(&node, ANN_INTERFACE, None), port, "the earlier guest's keepalive");
        assert_eq!(request(&node, port, None), Some(BEN_INTERFACE));

        node.set_forwards(&[]);
        assert_eq!(request(&node, port, None), None);
        let own_port = reply(&node, BEN_INTERFACE, None);
        assert_eq!(request(&node, own_port, None), Some(BEN_INTERFACE), "a flow that the guest starts");
    }
}

#[test]
#[ignore = "needs root"]
fn guest_that_sends_first_has_its_forwarded_port() {
    for port in [8_000, 8_022] {
        let mut node = nat_node();
        assert_eq!(reply(&node, BEN_INTERFACE, None), 8_000);
        node.set_forwards(&[forward(UDP, port, ANN_INTERFACE)]);
        assert_eq!(reply(&node, ANN_INTERFACE, None), port);
        assert_ne!(reply(&node, BEN_INTERFACE, None), port);
        assert_eq!(request(&node, port, None), Some(ANN_INTERFACE));
    }
}

#[test]
#[ignore = "needs root"]
fn nat_lowers_the_segment_size_to_the_guests_mtu() {
    let mut node = nat_node();
    node.set_forwards(&[forward(TCP, 8_022, ANN_INTERFACE)]);
    let outbound = packet("10.0.1.11", EXTERNAL_HOST, Payload::Tcp { from: 5_000, to: 443, flags: SYN });
    let inbound = from_client(Payload::Tcp { from: CLIENT_PORT, to: 8_022, flags: SYN });
    // No other option, one that leaves an odd offset, and padding.
    for prefix in [&[][..], &[3, 3, 7], &[1, 1]] {
        let options = |size: u16| {
            let mut options = [prefix, &[2, 4], &size.to_be_bytes()].concat();
            options.resize(8, 0);
            options
        };
        for (size, expected) in [(1_460, 1_410), (1_200, 1_200)] {
            let (_, sent) = node.send(BEN_INTERFACE, &frame_with(&outbound, &options(size)));
            let (_, received) = node.receive_external(UPLINK, &frame_with(&inbound, &options(size))).unwrap();
            for frame in [sent, received] {
                frames::verify(&frame);
                assert_eq!(frame[TRANSPORT_OFFSET + 20..], options(expected), "{prefix:?}");
            }
        }
    }
}
