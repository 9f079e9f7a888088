//! Packets: most are as guests send them, and some are as they should not be.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use rand::{RngExt as _, rngs::StdRng};
use uuid::Uuid;

use super::{FAMILIES, OUTSIDE, SHARED, address, beyond, one_in, pick};
use crate::{
    Arp, Content, Fabric, Family, Fragment, Ip, Mac, Packet, Payload, Port, SERVICES, routing::Place,
};

/// Long enough for all headers that a packet can have.
const BYTES_MIN: u32 = 128;

/// A packet, and the port that sends it.
pub fn packet(dice: &mut StdRng, fabric: &Fabric) -> (Uuid, Packet) {
    let ports: Vec<_> = fabric.networks.values().flat_map(|network| &network.ports).collect();
    let (id, port) = pick(dice, &ports);
    let family = pick(dice, &FAMILIES);
    let content = match (dice.random_range(0..40), family) {
        (0, _) => Content::CutOff,
        (1, _) => Content::Other(0x88cc),
        (2..6, Family::Ipv4) => arp(dice, port),
        _ => {
            let from = sender(dice, port, family);
            Content::Ip(ip(dice, from))
        }
    };
    let from = if one_in(dice, 12) { SHARED } else { port.mac };
    let to = if one_in(dice, 40) { Mac([0xff; 6]) } else { Mac::NETWORK };
    (*id, Packet { from, to, vlan: one_in(dice, 50).then_some(7), content })
}

/// What a port sends back that has got a packet: an answer, or an error about it. `None`: nobody has got it, or the answer is for an address that
/// several senders have outside, and only the program that has given it to one of them knows to whom.
pub fn reply(dice: &mut StdRng, fabric: &Fabric, from: Uuid, packet: &Packet) -> Option<(Uuid, Packet)> {
    let Content::Ip(ip) = &packet.content else { return None };
    let mut payload = ip.answer()?;
    let arrival = fabric.arrival(fabric.party(from)?.network, (ip.from, ip.to), &mut None)?;
    let Place::Port(receiver) = arrival.place else { return None };
    let back = fabric.arrival(receiver.network, (arrival.to, arrival.from), &mut None)?;
    if !matches!(back.place, Place::Port(asker) if asker.id == from) {
        return None;
    }
    if one_in(dice, 4) {
        let (kind, code) = if ip.family() == Family::Ipv4 { (3, 3) } else { (1, 4) };
        payload = Payload::Error { kind, code, about: Box::new(arrival.seen(ip)) };
    }
    let ip = Ip { from: arrival.to, to: arrival.from, hops: 64, bytes: BYTES_MIN, fragment: None, payload };
    let content = Content::Ip(ip);
    Some((receiver.id, Packet { from: receiver.port.mac, to: Mac::NETWORK, vlan: None, content }))
}

fn arp(dice: &mut StdRng, port: &Port) -> Content {
    let family = Family::Ipv4;
    let from = if one_in(dice, 8) { unspecified(family) } else { sender(dice, port, family) };
    let target = if one_in(dice, 8) { from } else { receiver(dice, family) };
    let (IpAddr::V4(from), IpAddr::V4(target)) = (from, target) else { return Content::CutOff };
    let mac = if one_in(dice, 12) { SHARED } else { port.mac };
    Content::Arp(Arp { is_question: !one_in(dice, 5), mac, from, target })
}

fn ip(dice: &mut StdRng, from: IpAddr) -> Ip {
    let to = receiver(dice, Family::of(from));
    let payload = payload(dice, from, to);
    // Who has no address yet looks for one.
    let is_new = matches!(payload, Payload::Neighbor { .. } | Payload::Udp { from: 68 | 546, .. });
    let from = if is_new && one_in(dice, 3) { unspecified(Family::of(from)) } else { from };
    let is_ordinary = matches!(payload, Payload::Tcp { .. } | Payload::Udp { .. });
    let offset = pick(dice, &[0, 0, 16]);
    let fragment = Fragment { id: dice.random_range(1..4), offset, is_last: offset > 0 };
    let fragment = (is_ordinary && one_in(dice, 8)).then_some(fragment);
    let hops = pick(dice, &[64, 64, 64, 64, 255, 2, 1, 0]);
    let bytes = pick(dice, &[BYTES_MIN, BYTES_MIN, BYTES_MIN, 1280, 1281, 1450, 1451, 1500]);
    Ip { from, to, hops, bytes, fragment, payload }
}

fn unspecified(family: Family) -> IpAddr {
    match family {
        Family::Ipv4 => Ipv4Addr::UNSPECIFIED.into(),
        Family::Ipv6 => Ipv6Addr::UNSPECIFIED.into(),
    }
}

/// Mostly one of the port's own addresses.
fn sender(dice: &mut StdRng, port: &Port, family: Family) -> IpAddr {
    let own: Vec<IpAddr> =
        port.addresses.iter().copied().filter(|address| Family::of(*address) == family).collect();
    if own.is_empty() || one_in(dice, 10) { receiver(dice, family) } else { pick(dice, &own) }
}

/// Mostly an address that somebody may have.
fn receiver(dice: &mut StdRng, family: Family) -> IpAddr {
    let vni = dice.random_range(1..=OUTSIDE);
    let [services, services_6] = SERVICES;
    let others = match family {
        Family::Ipv4 => [services, Ipv4Addr::new(224, 0, 0, 5).into(), Ipv4Addr::new(169, 254, 1, 1).into()],
        Family::Ipv6 => {
            [services_6, Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1).into(), Mac::NETWORK.link_local().into()]
        }
    };
    let world: IpAddr = match family {
        Family::Ipv4 => Ipv4Addr::new(198, 51, 100, 7).into(),
        Family::Ipv6 => Ipv6Addr::new(0x2001, 0x0db8, 0, 0, 0, 0, 0, 7).into(),
    };
    match dice.random_range(0..20) {
        0 | 1 => pick(dice, &others),
        2 => world,
        3 => beyond(family).addr(),
        4 => address(vni, family, 1),
        5 | 6 => address(OUTSIDE, family, dice.random_range(210..214)),
        7 => address(vni, family, dice.random_range(110..116)),
        _ => address(vni, family, dice.random_range(10..16)),
    }
}

fn payload(dice: &mut StdRng, from: IpAddr, to: IpAddr) -> Payload {
    let is_ipv4 = from.is_ipv4();
    let (client, identifier) = (dice.random_range(1024..1026), dice.random_range(1..3));
    match dice.random_range(0..24) {
        0..8 => Payload::Tcp { from: client, to: pick(dice, &[22, 53, 80, 443]), flags: 2 },
        8..13 => Payload::Udp { from: client, to: pick(dice, &[53, 80, 4789]) },
        13..17 => Payload::Icmp { kind: if is_ipv4 { 8 } else { 128 }, code: 0, identifier },
        17 => {
            let kinds = if is_ipv4 { [0, 13, 14, 9, 10, 40] } else { [129, 130, 133, 134, 137, 143] };
            Payload::Icmp { kind: pick(dice, &kinds), code: 0, identifier }
        }
        18 => Payload::Other(47),
        19 => {
            let (client, server) = if is_ipv4 { (68, 67) } else { (546, 547) };
            let (from, to) = if one_in(dice, 3) { (server, client) } else { (client, server) };
            Payload::Udp { from, to }
        }
        20 => Payload::Malformed,
        21 => {
            let payload = Payload::Udp { from: 53, to: client };
            let about = Ip { from: to, to: from, hops: 1, bytes: BYTES_MIN, fragment: None, payload };
            Payload::Error { kind: if is_ipv4 { 11 } else { 3 }, code: 0, about: Box::new(about) }
        }
        _ => neighbor(dice, from).unwrap_or(Payload::Ports { protocol: 132, from: client, to: 80 }),
    }
}

fn neighbor(dice: &mut StdRng, from: IpAddr) -> Option<Payload> {
    let target = if one_in(dice, 4) { from } else { receiver(dice, Family::of(from)) };
    let IpAddr::V6(target) = target else { return None };
    let mac = one_in(dice, 8).then_some(SHARED);
    Some(Payload::Neighbor { is_question: !one_in(dice, 4), target, mac })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rand::SeedableRng as _;

    use super::*;
    use crate::{Flows, Verdict, examples::fabric};

    /// Whether a port that has got a packet can answer from the address that it was for.
    fn is_own(fabric: &Fabric, from: Uuid, answer: &Packet) -> bool {
        let Content::Ip(ip) = &answer.content else { return false };
        fabric.party(from).is_some_and(|party| party.port.addresses.contains(&ip.from))
    }

    #[test]
    fn what_is_delivered_is_answered_for_as_long_as_the_rules_allow_it() {
        let mut answered = 0;
        for seed in 0..100 {
            let mut dice = StdRng::seed_from_u64(seed);
            let open = fabric(&mut dice);
            let closed = Fabric { groups: BTreeMap::new(), ..open.clone() };
            for _ in 0..60 {
                let mut flows = Flows::default();
                let (from, packet) = packet(&mut dice, &open);
                let Verdict::Delivered { to, .. } = open.judge(from, &packet, &mut flows) else { continue };
                let Some((by, answer)) = reply(&mut dice, &open, from, &packet) else { continue };
                if !is_own(&open, by, &answer) {
                    continue;
                }
                assert_eq!(by, to, "seed {seed}: {packet:?}");
                let verdict = open.judge(by, &answer, &mut flows);
                let is_back = matches!(verdict, Verdict::Delivered { to, .. } if to == from);
                assert!(is_back, "seed {seed}: {verdict:?} for {answer:?} to {packet:?}");
                answered += 1;

                let is_guarded = [from, to]
                    .into_iter()
                    .any(|id| open.party(id).is_some_and(|party| party.port.groups.is_some()));
                for (sender, packet) in [(by, &answer), (from, &packet)] {
                    let verdict = closed.judge(sender, packet, &mut flows);
                    assert_eq!(
                        matches!(verdict, Verdict::Dropped(_)),
                        is_guarded,
                        "seed {seed}: {verdict:?} for {packet:?}"
                    );
                }
            }
        }
        assert!(answered > 20, "{answered}");
    }
}
