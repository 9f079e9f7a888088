//! Where packets for others go.

use std::sync::Arc;

use prismnet_fabric::{Content, Flows, Fragment, Hop, Ip, Payload, Reason, Verdict, Vni};

use crate::fixture::{address, change, frame, id, ip, send, tcp, town};

fn to(port: u8, network: Vni) -> Verdict {
    Verdict::Delivered { to: id(port.into()), network }
}

#[test]
fn packets_follow_the_longest_route() {
    let town = town();
    let outside = |from| Verdict::Outside { network: 4, from: address(from) };
    for (port, from, receiver, expected) in [
        (10, "10.0.1.10", "10.0.2.20", to(20, 2)),
        (10, "10.0.1.10", "10.0.2.99", Verdict::Dropped(Reason::NoReceiver)),
        // Port 12 forwards, and does not get back what it sends on.
        (10, "10.0.1.10", "172.16.5.5", to(12, 1)),
        (12, "10.0.1.10", "172.16.5.5", Verdict::Dropped(Reason::NoReceiver)),
        // Port 21 forwards as well, in the other network.
        (10, "10.0.1.10", "10.9.0.7", to(21, 2)),
        (20, "10.0.2.20", "198.51.100.7", Verdict::Dropped(Reason::NoReceiver)),
        (11, "10.0.1.11", "198.51.100.7", outside("203.0.113.1")),
        // It has a floating IP, and so has who sends to it.
        (10, "10.0.1.10", "198.51.100.7", outside("203.0.113.10")),
        (11, "10.0.1.11", "203.0.113.10", to(10, 1)),
        (10, "10.0.1.10", "203.0.113.10", to(10, 1)),
    ] {
        assert_eq!(
            send(&town, port, tcp(from, receiver, 80), &mut Flows::default()),
            expected,
            "{from} to {receiver}"
        );
    }
}

#[test]
fn networks_with_the_same_addresses_never_meet() {
    let town = town();
    let packet = |receiver| frame(10, Content::Ip(tcp("10.0.1.10", receiver, 80)));
    let judge = |port, receiver| town.judge(id(port), &packet(receiver), &mut Flows::default());
    assert_eq!(judge(10, "10.0.1.11"), to(11, 1));
    assert_eq!(judge(30, "10.0.1.11"), Verdict::Dropped(Reason::NoReceiver));
    assert_eq!(judge(30, "10.0.2.20"), Verdict::Dropped(Reason::NoReceiver));
}

#[test]
fn nobody_is_taken_for_a_port_of_another_network() {
    let mut town = town();
    change(&mut town, 3, |network| {
        network.routes.insert("10.0.2.0/24".parse().unwrap(), Hop::Network(2));
    });
    let packet = frame(10, Content::Ip(tcp("10.0.1.10", "10.0.2.20", 80)));
    let judge = |port| town.judge(id(port), &packet, &mut Flows::default());
    // Both have the same address, and network 2 leads back to port 10.
    assert_eq!(judge(10), to(20, 2));
    assert_eq!(judge(30), Verdict::Dropped(Reason::SpoofedAddress));
}

#[test]
fn nobody_sends_outside_what_could_be_from_a_machine() {
    let town = town();
    let machine = "192.0.2.1";
    for (receiver, port, is_sent) in
        [(machine, 4789, false), (machine, 4790, true), ("192.0.2.9", 4789, true)]
    {
        let payload = Payload::Udp { from: 40000, to: port };
        let verdict = send(&town, 10, ip("10.0.1.10", receiver, payload), &mut Flows::default());
        let outside = Verdict::Outside { network: 4, from: address("203.0.113.10") };
        let expected = if is_sent { outside } else { Verdict::Dropped(Reason::NoReceiver) };
        assert_eq!(verdict, expected, "{receiver}, port {port}");
    }
}

#[test]
fn routers_take_a_hop_and_nobody_gets_more_than_fits() {
    let mut town = town();
    change(&mut town, 2, |network| network.mtu = 1400);
    let (near, far) = (|| tcp("10.0.1.10", "10.0.1.11", 80), || tcp("10.0.1.10", "10.0.2.20", 80));
    for (ip, expected) in [
        (Ip { hops: 1, ..near() }, to(11, 1)),
        (Ip { hops: 1, ..far() }, Verdict::Dropped(Reason::HopsExceeded)),
        (Ip { hops: 2, ..far() }, to(20, 2)),
        (Ip { bytes: 1450, ..near() }, to(11, 1)),
        (Ip { bytes: 1401, ..far() }, Verdict::Dropped(Reason::TooLarge)),
    ] {
        assert_eq!(send(&town, 10, ip.clone(), &mut Flows::default()), expected, "{ip:?}");
    }
}

#[test]
fn nobody_is_reached_who_is_disabled_or_plugged_in_nowhere() {
    let (mut disabled, mut unplugged) = (town(), town());
    change(&mut disabled, 1, |network| {
        Arc::make_mut(network.ports.get_mut(&id(11)).unwrap()).is_enabled = false;
    });
    change(&mut unplugged, 1, |network| {
        Arc::make_mut(network.ports.get_mut(&id(11)).unwrap()).machine = None;
    });
    for town in [disabled, unplugged] {
        // The default route leads outside, but the subnet's own does not.
        let verdict = send(&town, 10, tcp("10.0.1.10", "10.0.1.11", 80), &mut Flows::default());
        assert_eq!(verdict, Verdict::Dropped(Reason::NoReceiver));
    }
}

#[test]
fn later_fragments_go_the_way_of_the_first_one() {
    let (town, mut flows) = (town(), Flows::default());
    let part = |id, offset, port| {
        let fragment = Some(Fragment { id, offset, is_last: offset > 0 });
        Ip { fragment, ..tcp("10.0.1.10", "10.0.1.11", port) }
    };
    let refused = Verdict::Dropped(Reason::RefusedIn);
    for (ip, expected) in [
        (part(1, 12, 0), Verdict::Dropped(Reason::LostFragment)),
        (part(1, 0, 80), to(11, 1)),
        (part(1, 12, 0), to(11, 1)),
        (part(2, 0, 22), refused),
        (part(2, 12, 0), refused),
    ] {
        assert_eq!(send(&town, 10, ip.clone(), &mut flows), expected, "{ip:?}");
    }
}
