//! Frames that are not for other guests, or are none of those that a guest may send.

use std::{
    net::{Ipv4Addr, Ipv6Addr},
    sync::Arc,
};

use prismnet_fabric::{Arp, Content, Flows, Ip, Mac, Packet, Payload, Reason, Verdict};

use crate::fixture::{change, frame, icmp, id, ip, mac, tcp, town};

/// Port 10 sends each frame; what becomes of it?
fn check(cases: impl IntoIterator<Item = (Packet, Verdict)>) {
    let town = town();
    for (packet, expected) in cases {
        assert_eq!(town.judge(id(10), &packet, &mut Flows::default()), expected, "{packet:?}");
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
fn what_is_no_packet_of_the_port_is_dropped() {
    let good = frame(10, Content::Ip(tcp("10.0.1.10", "10.0.1.11", 80)));
    check([
        (good.clone(), Verdict::Delivered { to: id(11), network: 1 }),
        (Packet { vlan: Some(0), ..good.clone() }, Verdict::Dropped(Reason::Tagged)),
        (frame(10, Content::CutOff), Verdict::Dropped(Reason::Malformed)),
        (frame(10, Content::Other(0x88cc)), Verdict::Dropped(Reason::NoIp)),
        (Packet { from: mac(11), ..good.clone() }, Verdict::Dropped(Reason::SpoofedMac)),
        (Packet { to: Mac([0xff; 6]), ..good.clone() }, Verdict::Dropped(Reason::Multicast)),
    ]);
    let mut town = town();
    assert_eq!(town.judge(id(99), &good, &mut Flows::default()), Verdict::Dropped(Reason::NoPort));
    change(&mut town, 1, |network| network.is_enabled = false);
    assert_eq!(town.judge(id(10), &good, &mut Flows::default()), Verdict::Dropped(Reason::NoPort));
}

#[test]
fn the_network_has_all_addresses_but_those_of_who_asks() {
    let (own, other, nobody) = ([10, 0, 1, 10], [10, 0, 1, 11], [10, 0, 1, 99]);
    let cases = [
        (arp(own, other), Verdict::Answered),
        (arp(own, [169, 254, 169, 254]), Verdict::Answered),
        // A route leads there.
        (arp(own, nobody), Verdict::Answered),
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
fn neighbour_discovery_is_the_same_and_guests_are_no_routers() {
    let (own, other, itself) = ("fd00:1::10", "fd00:1::11", "fe80::7");
    let spoofed = Verdict::Dropped(Reason::SpoofedNeighbor);
    let cases = [
        (neighbor(true, own, other, mac(10)), Verdict::Answered),
        (neighbor(true, itself, "fe80::850:4eff:fe00:1", mac(10)), Verdict::Answered),
        // They look for duplicates of what they give themselves.
        (neighbor(true, "::", itself, mac(10)), Verdict::Ignored),
        (neighbor(true, "::", own, mac(10)), Verdict::Ignored),
        (neighbor(false, own, own, mac(10)), Verdict::Ignored),
        (neighbor(false, own, other, mac(10)), spoofed),
        (neighbor(true, other, own, mac(10)), spoofed),
        (neighbor(true, own, other, mac(11)), spoofed),
        (ip(itself, "ff02::2", icmp(133)), Verdict::Services),
        (ip(itself, "ff02::1", icmp(134)), Verdict::Dropped(Reason::Impostor)),
        (ip(itself, own, icmp(137)), Verdict::Dropped(Reason::Impostor)),
        (ip(itself, "ff02::16", icmp(143)), Verdict::Ignored),
    ];
    check(cases.map(|(ip, verdict)| (frame(10, Content::Ip(ip)), verdict)));
}

#[test]
fn services_and_gateways_get_what_they_are_for() {
    let udp = |from, to| Payload::Udp { from, to };
    let (own, services) = ("10.0.1.10", "169.254.169.254");
    let nobody = Verdict::Dropped(Reason::NoReceiver);
    let cases = [
        (ip("0.0.0.0", "255.255.255.255", udp(68, 67)), Verdict::Services),
        (ip("::", "ff02::1:2", udp(546, 547)), Verdict::Services),
        (ip(own, "10.0.1.11", udp(67, 68)), Verdict::Dropped(Reason::Impostor)),
        (ip("fd00:1::10", "fd00:1::11", udp(547, 546)), Verdict::Dropped(Reason::Impostor)),
        (tcp(own, services, 80), Verdict::Services),
        (ip(own, services, udp(4000, 53)), Verdict::Services),
        (ip(own, services, icmp(8)), Verdict::Services),
        (tcp(own, services, 22), nobody),
        (ip(own, "10.0.1.1", icmp(8)), Verdict::Answered),
        (tcp(own, "10.0.1.1", 80), nobody),
        (ip("fe80::7", "fd00:1::1", icmp(128)), Verdict::Answered),
        (tcp("fe80::7", "fd00:1::12", 80), nobody),
    ];
    check(cases.map(|(ip, verdict)| (frame(10, Content::Ip(ip)), verdict)));
}

#[test]
fn packets_that_make_no_sense_or_are_from_others_are_dropped() {
    let cases = [
        (ip("10.0.1.11", "10.0.1.12", Payload::Malformed), Reason::Malformed),
        (tcp("10.0.1.11", "10.0.1.12", 80), Reason::SpoofedAddress),
        (tcp("fd00:1::11", "fd00:1::12", 80), Reason::SpoofedAddress),
        (ip("10.0.1.10", "224.0.0.251", Payload::Udp { from: 5353, to: 5353 }), Reason::Multicast),
    ];
    check(cases.map(|(ip, reason)| (frame(10, Content::Ip(ip)), Verdict::Dropped(reason))));
}

#[test]
fn a_port_may_use_what_it_is_allowed_to_share() {
    let (shared, vrrp) = (Mac([0, 0, 0x5e, 0, 1, 7]), "10.0.1.100");
    let mut town = town();
    change(&mut town, 1, |network| {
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
        assert_eq!(town.judge(id(10), &packet, &mut Flows::default()), expected, "{from} {mac}");
    }
}
