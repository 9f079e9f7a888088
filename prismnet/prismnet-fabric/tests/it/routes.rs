//! Tests of routing and NAT.

use std::sync::Arc;

use prismnet_fabric::{Content, Flows, Fragment, Hop, Ip, Payload, Reason, Verdict, Vni};

use crate::fixture::{address, change_network, frame, id, ip, send, tcp, topology};

fn delivered_to(port: u8, network: Vni) -> Verdict {
    Verdict::Delivered { to: id(port.into()), network }
}

#[test]
fn packets_follow_the_longest_route() {
    let fabric = topology();
    let outside = |from| Verdict::Outside { network: 4, from: address(from) };
    for (port, from, receiver, expected) in [
        (10, "10.0.1.10", "10.0.2.20", delivered_to(20, 2)),
        (10, "10.0.1.10", "10.0.2.99", Verdict::Dropped(Reason::NoReceiver)),
        // Port 12 is the next hop, and its own packets do not loop back to it.
        (10, "10.0.1.10", "172.16.5.5", delivered_to(12, 1)),
        (12, "10.0.1.10", "172.16.5.5", Verdict::Dropped(Reason::NoReceiver)),
        // Port 21 is a next hop in the other network.
        (10, "10.0.1.10", "10.9.0.7", delivered_to(21, 2)),
        (20, "10.0.2.20", "198.51.100.7", Verdict::Dropped(Reason::NoReceiver)),
        (11, "10.0.1.11", "198.51.100.7", outside("203.0.113.1")),
        // Port 10 sends from its floating IP and is reachable at it.
        (10, "10.0.1.10", "198.51.100.7", outside("203.0.113.10")),
        (11, "10.0.1.11", "203.0.113.10", delivered_to(10, 1)),
        (10, "10.0.1.10", "203.0.113.10", delivered_to(10, 1)),
    ] {
        assert_eq!(
            send(&fabric, port, tcp(from, receiver, 80), &mut Flows::default()),
            expected,
            "{from} to {receiver}"
        );
    }
}

#[test]
fn overlapping_networks_are_isolated() {
    let fabric = topology();
    let packet = |receiver| frame(10, Content::Ip(tcp("10.0.1.10", receiver, 80)));
    let judge = |port, receiver| fabric.judge(id(port), &packet(receiver), &mut Flows::default());
    assert_eq!(judge(10, "10.0.1.11"), delivered_to(11, 1));
    assert_eq!(judge(30, "10.0.1.11"), Verdict::Dropped(Reason::NoReceiver));
    assert_eq!(judge(30, "10.0.2.20"), Verdict::Dropped(Reason::NoReceiver));
}

#[test]
fn reverse_path_check_drops_overlapping_source() {
    let mut fabric = topology();
    change_network(&mut fabric, 3, |network| {
        network.routes.insert("10.0.2.0/24".parse().unwrap(), Hop::Network(2));
    });
    let packet = frame(10, Content::Ip(tcp("10.0.1.10", "10.0.2.20", 80)));
    let judge = |port| fabric.judge(id(port), &packet, &mut Flows::default());
    // Both ports have the same address, and network 2 routes it back to port 10.
    assert_eq!(judge(10), delivered_to(20, 2));
    assert_eq!(judge(30), Verdict::Dropped(Reason::SpoofedAddress));
}

#[test]
fn guest_cannot_send_vxlan_to_node() {
    let fabric = topology();
    let node = "192.0.2.1";
    for (receiver, port, is_sent) in [(node, 4789, false), (node, 4790, true), ("192.0.2.9", 4789, true)] {
        let payload = Payload::Udp { from: 40000, to: port };
        let verdict = send(&fabric, 10, ip("10.0.1.10", receiver, payload), &mut Flows::default());
        let outside = Verdict::Outside { network: 4, from: address("203.0.113.10") };
        let expected = if is_sent { outside } else { Verdict::Dropped(Reason::NoReceiver) };
        assert_eq!(verdict, expected, "{receiver}, port {port}");
    }
}

#[test]
fn hop_limit_and_mtu_are_enforced() {
    let mut fabric = topology();
    change_network(&mut fabric, 2, |network| network.mtu = 1400);
    let local = || tcp("10.0.1.10", "10.0.1.11", 80);
    let routed = || tcp("10.0.1.10", "10.0.2.20", 80);
    for (ip, expected) in [
        (Ip { hops: 1, ..local() }, delivered_to(11, 1)),
        (Ip { hops: 1, ..routed() }, Verdict::Dropped(Reason::HopsExceeded)),
        (Ip { hops: 2, ..routed() }, delivered_to(20, 2)),
        (Ip { bytes: 1450, ..local() }, delivered_to(11, 1)),
        (Ip { bytes: 1401, ..routed() }, Verdict::Dropped(Reason::TooLarge)),
    ] {
        assert_eq!(send(&fabric, 10, ip.clone(), &mut Flows::default()), expected, "{ip:?}");
    }
}

#[test]
fn disabled_and_unattached_ports_are_unreachable() {
    let mut disabled = topology();
    let mut unplugged = topology();
    change_network(&mut disabled, 1, |network| {
        Arc::make_mut(network.ports.get_mut(&id(11)).unwrap()).is_enabled = false;
    });
    change_network(&mut unplugged, 1, |network| {
        Arc::make_mut(network.ports.get_mut(&id(11)).unwrap()).machine = None;
    });
    for fabric in [disabled, unplugged] {
        // The subnet's route keeps the packet from matching the default route.
        let verdict = send(&fabric, 10, tcp("10.0.1.10", "10.0.1.11", 80), &mut Flows::default());
        assert_eq!(verdict, Verdict::Dropped(Reason::NoReceiver));
    }
}

#[test]
fn later_fragments_share_verdict_of_first() {
    let fabric = topology();
    let mut flows = Flows::default();
    let tcp_fragment = |id, offset, port| {
        let fragment = Some(Fragment { id, offset, is_last: offset > 0 });
        Ip { fragment, ..tcp("10.0.1.10", "10.0.1.11", port) }
    };
    let refused = Verdict::Dropped(Reason::RefusedIn);
    for (ip, expected) in [
        (tcp_fragment(1, 12, 0), Verdict::Dropped(Reason::LostFragment)),
        (tcp_fragment(1, 0, 80), delivered_to(11, 1)),
        (tcp_fragment(1, 12, 0), delivered_to(11, 1)),
        (tcp_fragment(2, 0, 22), refused),
        (tcp_fragment(2, 12, 0), refused),
    ] {
        assert_eq!(send(&fabric, 10, ip.clone(), &mut flows), expected, "{ip:?}");
    }
}
