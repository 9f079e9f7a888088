//! What the program learns about the addresses of a guest on a LAN. Ben has published 10.0.1.11 and fd00:1::11.

use std::net::{Ipv4Addr, Ipv6Addr};

use prismnet_fabric::Arp;

use super::{frames::frame_with, *};
use crate::{Lan, LanEvidence, LanPort, Lans};

/// Ann's interface is loopback, because a test run executes there.
const GUEST: u32 = 1;
const PASSED: Outcome = Outcome::ToExternal(1);

fn apply(node: &mut TestNode, has_ben: bool) {
    let mut fabric = topology();
    let network = Arc::make_mut(fabric.networks.get_mut(&1).unwrap());
    network.ports.insert(ANN, Arc::new(Port { addresses: BTreeSet::new(), ..Port::clone(&port(10)) }));
    if !has_ben {
        network.ports.remove(&BEN);
    }
    let devices = [(ANN, Device { interface: GUEST, is_namespace: true })].into();
    node.apply(&fabric, LocalState { devices, ..LocalState::default() }, &[]);
}

fn lan_node() -> TestNode {
    let mut node = load();
    apply(&mut node, true);
    let ports = [(GUEST, LanPort { mac: port(10).mac.0, ..LanPort::default() })].into();
    let lan = Lan { interface: 9, ports, guests: [port(10).mac, port(11).mac].into(), ..Lan::default() };
    node.set_lans(Lans { networks: [(1, lan)].into(), ..Lans::default() });
    node
}

fn evidence(node: &TestNode) -> LanEvidence {
    node.lans.leases.evidence(GUEST).unwrap()
}

fn ip_packet(from: &str, to: &str, payload: Payload) -> Packet {
    let ip = Ip { from: ip(from), to: ip(to), hops: 255, bytes: 100, fragment: None, payload };
    Packet { from: port(10).mac, to: Mac([2; 6]), vlan: None, content: Content::Ip(ip) }
}

fn dhcp_message(client: Mac, address: &str, options: &[u8]) -> Vec<u8> {
    let mut message = vec![0; 240];
    message[16..20].copy_from_slice(&address.parse::<Ipv4Addr>().unwrap().octets());
    message[28..34].copy_from_slice(&client.0);
    [&message, options, &[255, 0, 0]].concat()
}

fn acknowledgement(client: Mac, address: &str) -> Vec<u8> {
    let packet = ip_packet("10.0.1.1", "255.255.255.255", Payload::Udp { from: 67, to: 68 });
    frame_with(&packet, &dhcp_message(client, address, &[53, 1, 5, 51, 4, 0, 0, 1, 0]))
}

fn claim(node: &TestNode, address: &str) -> Outcome {
    let mac = port(10).mac;
    let arp = Arp { is_question: false, mac, from: address.parse().unwrap(), target: Ipv4Addr::UNSPECIFIED };
    node.send_to_lan(
        GUEST,
        &frame(&Packet { from: mac, to: Mac([2; 6]), vlan: None, content: Content::Arp(arp) }),
    )
}

#[test]
#[ignore = "needs root"]
fn acknowledged_address_works_once_its_holder_has_yielded() {
    let mut node = lan_node();
    let address = ip("10.0.1.11");
    node.deliver_from_lan(&acknowledgement(port(10).mac, "10.0.1.11"));
    assert_eq!(claim(&node, "10.0.1.11"), Outcome::Dropped(Reason::SpoofedNeighbor));
    let seen = evidence(&node);
    assert!(seen.leases.is_empty() && seen.refused.contains_key(&address), "{seen:?}");
    assert_eq!(seen.acknowledged, [address].into());

    apply(&mut node, false);
    assert_eq!(claim(&node, "10.0.1.11"), PASSED);
    assert_eq!(evidence(&node).leases, [address].into());
    assert_eq!(evidence(&node).latest, Some(address));
    assert!(node.lans.leases.idle_time(GUEST, address).is_some());

    node.lans.leases.revoke(GUEST, &[address].into()).unwrap();
    assert_eq!(claim(&node, "10.0.1.11"), Outcome::Dropped(Reason::SpoofedNeighbor));
}

#[test]
#[ignore = "needs root"]
fn guest_cannot_produce_an_acknowledgement() {
    let node = lan_node();
    let request = |client: Mac| {
        let packet = ip_packet("0.0.0.0", "255.255.255.255", Payload::Udp { from: 68, to: 67 });
        let options = [&[0; 100][..], &[61, 7, 1], &client.0].concat();
        node.send_to_lan(GUEST, &frame_with(&packet, &dhcp_message(port(10).mac, "0.0.0.0", &options)))
    };
    assert_eq!(request(port(10).mac), PASSED);
    assert_eq!(request(port(11).mac), Outcome::Dropped(Reason::SpoofedMac));

    node.deliver_from_lan(&acknowledgement(port(10).mac, "10.0.1.1"));
    let forged = acknowledgement(port(10).mac, "10.0.1.11");
    assert_eq!(node.send_to_lan(GUEST, &forged), Outcome::Dropped(Reason::Impostor));
    node.deliver_from_lan(&acknowledgement(port(12).mac, "10.0.1.11"));
    claim(&node, "10.0.1.11");
    assert_eq!(evidence(&node).acknowledged, BTreeSet::new());
}

#[test]
#[ignore = "needs root"]
fn lease_that_goes_to_another_device_is_noted_until_it_returns() {
    let node = lan_node();
    for (client, expected) in [(10, None), (12, Some(ip("10.0.1.50"))), (10, None)] {
        node.deliver_from_lan(&acknowledgement(port(client).mac, "10.0.1.50"));
        assert_eq!(evidence(&node).reassigned, expected);
    }
}

#[test]
#[ignore = "needs root"]
fn dhcpv6_reply_acknowledges_only_a_valid_address() {
    let node = lan_node();
    let packet = ip_packet("fe80::1", "fe80::10", Payload::Udp { from: 547, to: 546 });
    // Message type 2 is an advertisement, and 7 a reply.
    for (kind, address, lifetime_s, is_acknowledged) in [
        (2, "fd00:1::11", 100, false),
        (7, "fd00:1::11", 0, false),
        (7, "::ffff:10.0.1.11", 100, false),
        (7, "fd00:1::11", 100, true),
    ] {
        let octets = address.parse::<Ipv6Addr>().unwrap().octets();
        let lease = [&[0, 5, 0, 24][..], &octets, &[0; 7], &[lifetime_s]].concat();
        let message = [&[kind, 0, 0, 0][..], &[0, 1, 0, 2, 9, 9], &[0, 3, 0, 40], &[0; 12], &lease].concat();
        node.deliver_from_lan(&frame_with(&packet, &message));
        let expected = BTreeSet::from_iter(is_acknowledged.then(|| ip(address)));
        assert_eq!(evidence(&node).acknowledged, expected, "{kind} {address} {lifetime_s}");
    }
}
