//! Generates random packets: mostly valid ones, and some that are malformed or spoofed.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use rand::{RngExt as _, rngs::StdRng};
use uuid::Uuid;

use super::{FAMILIES, OUTSIDE, SHARED_MAC, address, forwarded_prefix, one_in, pick};
use crate::{
    Arp, Content, Fabric, Family, Fragment, Ip, Mac, Packet, Payload, Port, SERVICES, routing::Target,
};

/// Long enough for all headers that a packet can have.
const BYTES_MIN: u32 = 128;

/// Generates a packet. Returns it with the ID of the sending port.
pub fn packet(rng: &mut StdRng, fabric: &Fabric) -> (Uuid, Packet) {
    let ports: Vec<_> = fabric.networks.values().flat_map(|network| &network.ports).collect();
    let (id, port) = pick(rng, &ports);
    let family = pick(rng, &FAMILIES);
    let content = match (rng.random_range(0..40), family) {
        (0, _) => Content::CutOff,
        (1, _) => Content::Other(0x88cc),
        (2..6, Family::Ipv4) => arp(rng, port),
        _ => {
            let from = source_address(rng, port, family);
            Content::Ip(ip(rng, from))
        }
    };
    let from = if one_in(rng, 12) { SHARED_MAC } else { port.mac };
    let to = if one_in(rng, 40) { Mac([0xff; 6]) } else { Mac::NETWORK };
    (*id, Packet { from, to, vlan: one_in(rng, 50).then_some(7), content })
}

/// Generates the receiving port's reply to `packet`, or an ICMP error about it.
///
/// Returns `None` if no port receives the packet, or if the reply goes to a shared SNAT address, which only
/// the data path can map back to the sender.
pub fn reply(rng: &mut StdRng, fabric: &Fabric, from: Uuid, packet: &Packet) -> Option<(Uuid, Packet)> {
    let Content::Ip(ip) = &packet.content else { return None };
    let mut payload = ip.reply_payload()?;
    let delivery = fabric.route_packet(fabric.active_port(from)?.network, (ip.from, ip.to), &mut None)?;
    let Target::Port(receiver) = delivery.target else { return None };
    let return_path = fabric.route_packet(receiver.network, (delivery.to, delivery.from), &mut None)?;
    if !matches!(return_path.target, Target::Port(origin) if origin.id == from) {
        return None;
    }
    if one_in(rng, 4) {
        let (kind, code) = if ip.family() == Family::Ipv4 { (3, 3) } else { (1, 4) };
        payload = Payload::Error { kind, code, about: Box::new(delivery.translate(ip)) };
    }
    let ip = Ip { from: delivery.to, to: delivery.from, hops: 64, bytes: BYTES_MIN, fragment: None, payload };
    let content = Content::Ip(ip);
    Some((receiver.id, Packet { from: receiver.port.mac, to: Mac::NETWORK, vlan: None, content }))
}

fn arp(rng: &mut StdRng, port: &Port) -> Content {
    let family = Family::Ipv4;
    let from = if one_in(rng, 8) { unspecified(family) } else { source_address(rng, port, family) };
    let target = if one_in(rng, 8) { from } else { destination_address(rng, family) };
    let (IpAddr::V4(from), IpAddr::V4(target)) = (from, target) else { return Content::CutOff };
    let mac = if one_in(rng, 12) { SHARED_MAC } else { port.mac };
    Content::Arp(Arp { is_question: !one_in(rng, 5), mac, from, target })
}

fn ip(rng: &mut StdRng, from: IpAddr) -> Ip {
    let to = destination_address(rng, Family::of(from));
    let payload = payload(rng, from, to);
    // A guest that has no address yet sends from the unspecified one.
    let is_autoconfiguration =
        matches!(payload, Payload::Neighbor { .. } | Payload::Udp { from: 68 | 546, .. });
    let from = if is_autoconfiguration && one_in(rng, 3) { unspecified(Family::of(from)) } else { from };
    let is_tcp_or_udp = matches!(payload, Payload::Tcp { .. } | Payload::Udp { .. });
    let offset = pick(rng, &[0, 0, 16]);
    let fragment = Fragment { id: rng.random_range(1..4), offset, is_last: offset > 0 };
    let fragment = (is_tcp_or_udp && one_in(rng, 8)).then_some(fragment);
    let hops = pick(rng, &[64, 64, 64, 64, 255, 2, 1, 0]);
    let bytes = pick(rng, &[BYTES_MIN, BYTES_MIN, BYTES_MIN, 1280, 1281, 1450, 1451, 1500]);
    Ip { from, to, hops, bytes, fragment, payload }
}

fn unspecified(family: Family) -> IpAddr {
    match family {
        Family::Ipv4 => Ipv4Addr::UNSPECIFIED.into(),
        Family::Ipv6 => Ipv6Addr::UNSPECIFIED.into(),
    }
}

/// Picks a source address, usually one of the port's own.
fn source_address(rng: &mut StdRng, port: &Port, family: Family) -> IpAddr {
    let own_addresses: Vec<IpAddr> =
        port.addresses.iter().copied().filter(|address| Family::of(*address) == family).collect();
    if own_addresses.is_empty() || one_in(rng, 10) {
        destination_address(rng, family)
    } else {
        pick(rng, &own_addresses)
    }
}

/// Picks a destination address, usually from a range in use.
fn destination_address(rng: &mut StdRng, family: Family) -> IpAddr {
    let vni = rng.random_range(1..=OUTSIDE);
    let [services, services_6] = SERVICES;
    let special = match family {
        Family::Ipv4 => [services, Ipv4Addr::new(224, 0, 0, 5).into(), Ipv4Addr::new(169, 254, 1, 1).into()],
        Family::Ipv6 => {
            [services_6, Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1).into(), Mac::NETWORK.link_local().into()]
        }
    };
    let internet: IpAddr = match family {
        Family::Ipv4 => Ipv4Addr::new(198, 51, 100, 7).into(),
        Family::Ipv6 => Ipv6Addr::new(0x2001, 0x0db8, 0, 0, 0, 0, 0, 7).into(),
    };
    match rng.random_range(0..20) {
        0 | 1 => pick(rng, &special),
        2 => internet,
        3 => forwarded_prefix(family).addr(),
        4 => address(vni, family, 1),
        5 | 6 => address(OUTSIDE, family, rng.random_range(210..214)),
        7 => address(vni, family, rng.random_range(110..116)),
        _ => address(vni, family, rng.random_range(10..16)),
    }
}

fn payload(rng: &mut StdRng, from: IpAddr, to: IpAddr) -> Payload {
    let is_ipv4 = from.is_ipv4();
    let client = rng.random_range(1024..1026);
    let identifier = rng.random_range(1..3);
    match rng.random_range(0..24) {
        0..8 => Payload::Tcp { from: client, to: pick(rng, &[22, 53, 80, 443]), flags: 2 },
        8..13 => Payload::Udp { from: client, to: pick(rng, &[53, 80, 4789]) },
        13..17 => Payload::Icmp { kind: if is_ipv4 { 8 } else { 128 }, code: 0, identifier },
        17 => {
            let kinds = if is_ipv4 { [0, 13, 14, 9, 10, 40] } else { [129, 130, 133, 134, 137, 143] };
            Payload::Icmp { kind: pick(rng, &kinds), code: 0, identifier }
        }
        18 => Payload::Other(47),
        19 => {
            let (client, server) = if is_ipv4 { (68, 67) } else { (546, 547) };
            let (from, to) = if one_in(rng, 3) { (server, client) } else { (client, server) };
            Payload::Udp { from, to }
        }
        20 => Payload::Malformed,
        21 => {
            let payload = Payload::Udp { from: 53, to: client };
            let about = Ip { from: to, to: from, hops: 1, bytes: BYTES_MIN, fragment: None, payload };
            Payload::Error { kind: if is_ipv4 { 11 } else { 3 }, code: 0, about: Box::new(about) }
        }
        _ => neighbor(rng, from).unwrap_or(Payload::Ports { protocol: 132, from: client, to: 80 }),
    }
}

fn neighbor(rng: &mut StdRng, from: IpAddr) -> Option<Payload> {
    let target = if one_in(rng, 4) { from } else { destination_address(rng, Family::of(from)) };
    let IpAddr::V6(target) = target else { return None };
    let mac = one_in(rng, 8).then_some(SHARED_MAC);
    Some(Payload::Neighbor { is_question: !one_in(rng, 4), target, mac })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rand::SeedableRng as _;

    use super::*;
    use crate::{Flows, Verdict, examples::fabric};

    /// Returns whether the reply's source address belongs to the replying port.
    fn has_own_source(fabric: &Fabric, from: Uuid, response: &Packet) -> bool {
        let Content::Ip(ip) = &response.content else { return false };
        fabric.active_port(from).is_some_and(|active| active.port.addresses.contains(&ip.from))
    }

    #[test]
    fn replies_pass_while_rules_allow_flow() {
        let mut reply_count = 0;
        for seed in 0..100 {
            let mut rng = StdRng::seed_from_u64(seed);
            let open = fabric(&mut rng);
            let closed = Fabric { groups: BTreeMap::new(), ..open.clone() };
            for _ in 0..60 {
                let mut flows = Flows::default();
                let (from, packet) = packet(&mut rng, &open);
                let Verdict::Delivered { to, .. } = open.judge(from, &packet, &mut flows) else { continue };
                let Some((responder, response)) = reply(&mut rng, &open, from, &packet) else { continue };
                if !has_own_source(&open, responder, &response) {
                    continue;
                }
                assert_eq!(responder, to, "seed {seed}: {packet:?}");
                let verdict = open.judge(responder, &response, &mut flows);
                let reaches_sender = matches!(verdict, Verdict::Delivered { to, .. } if to == from);
                assert!(reaches_sender, "seed {seed}: {verdict:?} for {response:?} to {packet:?}");
                reply_count += 1;

                let has_port_security = [from, to]
                    .into_iter()
                    .any(|id| open.active_port(id).is_some_and(|active| active.port.groups.is_some()));
                for (sender, packet) in [(responder, &response), (from, &packet)] {
                    let verdict = closed.judge(sender, packet, &mut flows);
                    assert_eq!(
                        matches!(verdict, Verdict::Dropped(_)),
                        has_port_security,
                        "seed {seed}: {verdict:?} for {packet:?}"
                    );
                }
            }
        }
        assert!(reply_count > 20, "{reply_count}");
    }
}
