//! Random packets: most are from whoever may send them to somebody who is there, and many have to do with an earlier one.

use std::net::IpAddr;

use prismnet_fabric::{Content, Ip, Mac, Packet, Payload};
use rand::{RngExt as _, rngs::StdRng};

use super::{
    super::{
        frames::{ethernet, icmp, ipv4, ipv6, kind, tcp, udp},
        testbed::Station,
    },
    topology::{Host, OTHER, Topology},
};

/// Nobody is there.
const NOBODY: Station = Station::new(1, 99);
const PORTS: [u16; 4] = [53, 80, 443, 7_000];
/// Where those who ask have their own ports, one for each packet.
const FIRST_PORT: u16 = 20_000;
/// Answers are to one of so many that were sent last, which nobody has forgotten yet.
const RECENT: usize = 20;
/// More than any of them has.
const BYTES: u32 = 256;
const ACK: u8 = 16;

/// All that were sent, and by whom.
#[derive(Default)]
pub(super) struct Packets(Vec<(usize, Packet)>);

impl Packets {
    /// The next one, and the number of who sends it.
    pub(super) fn draw(&mut self, dice: &mut StdRng, town: &Topology, number: u16) -> (usize, Packet) {
        let reply = if one_in(dice, 2) { self.reply(dice, town) } else { None };
        let drawn = reply.unwrap_or_else(|| question(dice, town, number));
        self.0.push(drawn.clone());
        drawn
    }

    /// What somebody sends who has got an earlier one, or would have.
    fn reply(&self, dice: &mut StdRng, town: &Topology) -> Option<(usize, Packet)> {
        let (asker, packet) = self.0.iter().rev().nth(dice.random_range(0..RECENT))?;
        let Content::Ip(ip) = &packet.content else { return None };
        let project = town.residents[*asker].project;
        let is_meant = |resident: &Host| resident.project == project && resident.addresses().contains(&ip.to);
        let sender = town.residents.iter().position(is_meant)?;
        let payload = if one_in(dice, 4) { error(ip) } else { answer(ip) }?;
        Some((sender, sent_by(&town.residents[sender], (ip.to, ip.from), payload)))
    }
}

/// One that has to do with no other one.
fn question(dice: &mut StdRng, town: &Topology, number: u16) -> (usize, Packet) {
    let sender = dice.random_range(0..town.residents.len());
    let own = &town.residents[sender];
    let somebody = |dice: &mut StdRng| town.residents[dice.random_range(0..town.residents.len())].station;
    let to = if one_in(dice, 16) { NOBODY } else { somebody(dice) };
    let from = if one_in(dice, 16) { somebody(dice) } else { own.station };
    let is_ipv6 = one_in(dice, 2);
    let (port, service) = (FIRST_PORT + number, PORTS[dice.random_range(0..PORTS.len())]);
    let payload = match dice.random_range(0..8) {
        0 => Payload::Other(OTHER),
        1 | 2 => Payload::Icmp { kind: if is_ipv6 { 128 } else { 8 }, code: 0, identifier: port },
        3 | 4 => Payload::Udp { from: port, to: service },
        _ => Payload::Tcp { from: port, to: service, flags: ACK },
    };
    let ends =
        if is_ipv6 { (from.ipv6().into(), to.ipv6().into()) } else { (from.ipv4().into(), to.ipv4().into()) };
    let mut packet = sent_by(own, ends, payload);
    if one_in(dice, 20) {
        packet.from = Mac(NOBODY.mac());
    }
    (sender, packet)
}

fn one_in(dice: &mut StdRng, count: u32) -> bool {
    dice.random_range(0..count) == 0
}

fn sent_by(sender: &Host, (from, to): (IpAddr, IpAddr), payload: Payload) -> Packet {
    let ip = Ip { from, to, hops: 64, bytes: BYTES, fragment: None, payload };
    Packet { from: Mac(sender.station.mac()), to: Mac::NETWORK, vlan: None, content: Content::Ip(ip) }
}

fn answer(ip: &Ip) -> Option<Payload> {
    match ip.payload {
        Payload::Tcp { from, to, flags } => Some(Payload::Tcp { from: to, to: from, flags }),
        Payload::Udp { from, to } => Some(Payload::Udp { from: to, to: from }),
        Payload::Icmp { kind: 8, code, identifier } => Some(Payload::Icmp { kind: 0, code, identifier }),
        Payload::Icmp { kind: 128, code, identifier } => Some(Payload::Icmp { kind: 129, code, identifier }),
        Payload::Other(protocol) => Some(Payload::Other(protocol)),
        _ => None,
    }
}

/// That nobody listens there. There are no errors about errors.
fn error(ip: &Ip) -> Option<Payload> {
    let (kind, code) = if ip.to.is_ipv4() { (3, 3) } else { (1, 4) };
    let is_error = matches!(ip.payload, Payload::Error { .. });
    (!is_error).then(|| Payload::Error { kind, code, about: Box::new(ip.clone()) })
}

/// The packet as it is sent, with `mark` at its end.
pub(super) fn frame(packet: &Packet, mark: &[u8]) -> Vec<u8> {
    let Content::Ip(ip) = &packet.content else { return Vec::new() };
    let kind = if ip.from.is_ipv4() { kind::IPV4 } else { kind::IPV6 };
    ethernet(packet.to.0, packet.from.0, kind, &bytes(ip, mark))
}

fn bytes(ip: &Ip, rest: &[u8]) -> Vec<u8> {
    let content = match &ip.payload {
        Payload::Tcp { from, to, flags } => [&tcp(*from, *to, *flags)[..], rest].concat(),
        Payload::Udp { from, to } => udp(*from, *to, rest),
        Payload::Icmp { kind, code, identifier } => {
            let [high, low] = identifier.to_be_bytes();
            icmp(*kind, *code, [high, low, 0, 1], rest)
        }
        Payload::Error { kind, code, about } => {
            icmp(*kind, *code, [0; 4], &[&bytes(about, &[0; 8])[..], rest].concat())
        }
        _ => rest.to_vec(),
    };
    match (ip.from, ip.to) {
        (IpAddr::V4(from), IpAddr::V4(to)) => summed(ipv4(from, to, ip.protocol(), &content)),
        (IpAddr::V6(from), IpAddr::V6(to)) => ipv6(from, to, ip.protocol(), &content),
        _ => Vec::new(),
    }
}

/// With the header's checksum, without which routers drop it.
fn summed(mut packet: Vec<u8>) -> Vec<u8> {
    let words = packet[..20].chunks_exact(2).map(|word| u32::from(u16::from_be_bytes([word[0], word[1]])));
    let sum: u32 = words.sum();
    let sum = (sum & 0xffff) + (sum >> 16);
    let sum = (sum & 0xffff) + (sum >> 16);
    let checksum = !u16::try_from(sum).unwrap_or_default();
    packet[10..12].copy_from_slice(&checksum.to_be_bytes());
    packet
}
