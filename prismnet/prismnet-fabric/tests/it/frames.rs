//! Tests of control traffic and of invalid or spoofed frames.

use std::{
    net::{Ipv4Addr, Ipv6Addr},
    sync::Arc,
};

use prismnet_fabric::{Arp, Content, Flows, Ip, Mac, Packet, Payload, Reason, Verdict};

use crate::fixture::{change_network, frame, icmp, id, ip, mac, tcp, topology};

/// Sends each frame from port 10 and asserts its verdict.
fn check(cases: impl IntoIterator<Item = (Packet, Verdict)>) {
    let fabric = topology();
    for (packet, expected) in cases {
        assert_eq!(fabric.judge(id(10), &packet, &mut Flows::default()), expected, "{packet:?}");
    }
}

fn arp(from: [u8; 4], target: [u8; 4]) -> Arp {
    Arp { is_question: true, mac: mac(10), from: Ipv4Addr::from(from), target: Ipv4Addr::from(target) }
}

fn neighbor(is_question: bool, from: &str, target: &str, mac: Mac) -> Ip {
    ip(
        from,
        "ff02::1",
        Payload::Neighbor { is_question, target: target.parse::<Ipv6Addr>().unwrap(), mac: Some(mac) },
    )
}

#[test]
fn invalid_frames_are_dropped() {
    let valid = frame(10, Content::Ip(tcp("10.0.1.10", "10.0.1.11", 80)));
    check([
        (valid.clone(), Verdict::Delivered { to: id(11), network: 1 }),
        (Packet { vlan: Some(0), ..valid.clone() }, Verdict::Dropped(Reason::Tagged)),
        (frame(10, Content::CutOff), Verdict::Dropped(Reason::Malformed)),
        (frame(10, Content::Other(0x88cc)), Verdict::Dropped(Reason::NoIp)),
        (Packet { from: mac(11), ..valid.clone() }, Verdict::Dropped(Reason::SpoofedMac)),
        (Packet { to: Mac([0xff; 6]), ..valid.clone() }, Verdict::Dropped(Reason::Multicast)),
    ]);
    let mut fabric = topology();
    assert_eq!(fabric.judge(id(99), &valid, &mut Flows::default()), Verdict::Dropped(Reason::NoPort));
    change_network(&mut fabric, 1, |network| network.is_enabled = false);
    assert_eq!(fabric.judge(id(10), &valid, &mut Flows::default()), Verdict::Dropped(Reason::NoPort));
}

#[test]
fn proxy_arp_replies_except_for_own_address() {
    let own = [10, 0, 1, 10];
    let other = [10, 0, 1, 11];
    let unassigned = [10, 0, 1, 99];
    let cases = [
        (arp(own, other), Verdict::Answered),
        (arp(own, [169, 254, 169, 254]), Verdict::Answered),
        // The address matches a route.
        (arp(own, unassigned), Verdict::Answered),
        (arp(own, [169, 254, 7, 7]), Verdict::Ignored),
        (arp(own, own), Verdict::Ignored),
        (arp([0; 4], own), Verdict::Ignored),
        (arp([0; 4], other), Verdict::Answered),
        (Arp { is_question: false, ..arp(own, other) }, Verdict::Ignored),
        (arp(other, own), Verdict::Dropped(Reason::SpoofedNeighbor)),
        (Arp { mac: mac(11), ..arp(own, other) }, Verdict::Dropped(Reason::SpoofedNeighbor)),
    ];
    check(cases.map(|(arp, verdict)| (frame(10, Content::Arp(arp)), verdict)));
}

#[test]
fn neighbour_discovery_is_proxied_and_rogue_routers_are_dropped() {
    let own = "fd00:1::10";
    let other = "fd00:1::11";
    let link_local = "fe80::7";
    let spoofed = Verdict::Dropped(Reason::SpoofedNeighbor);
    let cases = [
        (neighbor(true, own, other, mac(10)), Verdict::Answered),
        (neighbor(true, link_local, "fe80::850:4eff:fe00:1", mac(10)), Verdict::Answered),
        // Duplicate address detection.
        (neighbor(true, "::", link_local, mac(10)), Verdict::Ignored),
        (neighbor(true, "::", own, mac(10)), Verdict::Ignored),
        (neighbor(false, own, own, mac(10)), Verdict::Ignored),
        (neighbor(false, own, other, mac(10)), spoofed),
        (neighbor(true, other, own, mac(10)), spoofed),
        (neighbor(true, own, other, mac(11)), spoofed),
        (ip(link_local, "ff02::2", icmp(133)), Verdict::Services),
        (ip(link_local, "ff02::1", icmp(134)), Verdict::Dropped(Reason::Impostor)),
        (ip(link_local, own, icmp(137)), Verdict::Dropped(Reason::Impostor)),
        (ip(link_local, "ff02::16", icmp(143)), Verdict::Ignored),
    ];
    check(cases.map(|(ip, verdict)| (frame(10, Content::Ip(ip)), verdict)));
}

#[test]
fn services_and_gateways_accept_only_supported_traffic() {
    let udp = |from, to| Payload::Udp { from, to };
    let own = "10.0.1.10";
    let services = "169.254.169.254";
    let no_receiver = Verdict::Dropped(Reason::NoReceiver);
    let cases = [
        (ip("0.0.0.0", "255.255.255.255", udp(68, 67)), Verdict::Services),
        (ip("::", "ff02::1:2", udp(546, 547)), Verdict::Services),
        (ip(own, "10.0.1.11", udp(67, 68)), Verdict::Dropped(Reason::Impostor)),
        (ip("fd00:1::10", "fd00:1::11", udp(547, 546)), Verdict::Dropped(Reason::Impostor)),
        (tcp(own, services, 80), Verdict::Services),
        (ip(own, services, udp(4000, 53)), Verdict::Services),
        (ip(own, services, icmp(8)), Verdict::Services),
        (tcp(own, services, 22), no_receiver),
        (ip(own, "10.0.1.1", icmp(8)), Verdict::Answered),
        (tcp(own, "10.0.1.1", 80), no_receiver),
        (ip("fe80::7", "fd00:1::1", icmp(128)), Verdict::Answered),
        (tcp("fe80::7", "fd00:1::12", 80), no_receiver),
    ];
    check(cases.map(|(ip, verdict)| (frame(10, Content::Ip(ip)), verdict)));
}

#[test]
fn malformed_spoofed_and_multicast_packets_are_dropped() {
    let cases = [
        (ip("10.0.1.11", "10.0.1.12", Payload::Malformed), Reason::Malformed),
        (tcp("10.0.1.11", "10.0.1.12", 80), Reason::SpoofedAddress),
        (tcp("fd00:1::11", "fd00:1::12", 80), Reason::SpoofedAddress),
        (ip("10.0.1.10", "224.0.0.251", Payload::Udp { from: 5353, to: 5353 }), Reason::Multicast),
    ];
    check(cases.map(|(ip, reason)| (frame(10, Content::Ip(ip)), Verdict::Dropped(reason))));
}

#[test]
fn allowed_address_pairs_permit_extra_sources() {
    let shared = Mac([0, 0, 0x5e, 0, 1, 7]);
    let vrrp = "10.0.1.100";
    let mut fabric = topology();
    change_network(&mut fabric, 1, |network| {
        let port = Arc::make_mut(network.ports.get_mut(&id(10)).unwrap());
        port.pairs =
            [(format!("{vrrp}/32").parse().unwrap(), Some(shared)), ("10.0.1.64/27".parse().unwrap(), None)]
                .into();
    });
    for (from, mac, expected) in [
        (vrrp, shared, Verdict::Delivered { to: id(12), network: 1 }),
        (vrrp, mac(10), Verdict::Dropped(Reason::SpoofedAddress)),
        ("10.0.1.70", mac(10), Verdict::Delivered { to: id(12), network: 1 }),
        ("10.0.1.70", shared, Verdict::Dropped(Reason::SpoofedMac)),
        ("10.0.1.10", shared, Verdict::Dropped(Reason::SpoofedMac)),
    ] {
        let packet = Packet { from: mac, ..frame(10, Content::Ip(tcp(from, "10.0.1.12", 80))) };
        assert_eq!(fabric.judge(id(10), &packet, &mut Flows::default()), expected, "{from} {mac}");
    }
}
