//! Generates random packets. Most have a valid source and an existing destination, and many reply to an
//! earlier packet.

use std::net::IpAddr;

use prismnet_fabric::{Content, Ip, Mac, Packet, Payload};
use rand::{RngExt as _, rngs::StdRng};

use super::{
    super::{
        frames::{ethernet, icmp, ipv4, ipv6, kind, tcp, udp},
        testbed::NetIdentity,
    },
    topology::{EXPERIMENTAL_PROTOCOL, Host, Topology},
};

const UNUSED_ADDRESS: NetIdentity = NetIdentity::new(1, 99);
const PORTS: [u16; 4] = [53, 80, 443, 7_000];
/// The first source port. Each packet uses a new one.
const FIRST_PORT: u16 = 20_000;
/// Replies target only this many recent packets, whose connection state has not expired.
const RECENT: usize = 20;
/// An upper bound on the size of a packet.
const BYTES: u32 = 256;
const ACK: u8 = 16;

/// The packets generated so far, each with its sender.
#[derive(Default)]
pub(super) struct Packets(Vec<(usize, Packet)>);

impl Packets {
    /// Generates the next packet, and returns it with its sender's index.
    pub(super) fn generate(&mut self, rng: &mut StdRng, topology: &Topology, number: u16) -> (usize, Packet) {
        let reply = if one_in(rng, 2) { self.reply(rng, topology) } else { None };
        let entry = reply.unwrap_or_else(|| new_flow_packet(rng, topology, number));
        self.0.push(entry.clone());
        entry
    }

    /// Generates a reply to a recent packet, whether or not that packet was delivered.
    fn reply(&self, rng: &mut StdRng, topology: &Topology) -> Option<(usize, Packet)> {
        let (original_sender, packet) = self.0.iter().rev().nth(rng.random_range(0..RECENT))?;
        let Content::Ip(ip) = &packet.content else { return None };
        let project = topology.hosts[*original_sender].project;
        let is_destination = |host: &Host| host.project == project && host.addresses().contains(&ip.to);
        let sender = topology.hosts.iter().position(is_destination)?;
        let payload = if one_in(rng, 4) { port_unreachable(ip) } else { reply_payload(ip) }?;
        Some((sender, build_packet(&topology.hosts[sender], (ip.to, ip.from), payload)))
    }
}

/// Generates a packet that starts a new flow.
fn new_flow_packet(rng: &mut StdRng, topology: &Topology, number: u16) -> (usize, Packet) {
    let sender = rng.random_range(0..topology.hosts.len());
    let host = &topology.hosts[sender];
    let random_address =
        |rng: &mut StdRng| topology.hosts[rng.random_range(0..topology.hosts.len())].identity;
    let to = if one_in(rng, 16) { UNUSED_ADDRESS } else { random_address(rng) };
    let from = if one_in(rng, 16) { random_address(rng) } else { host.identity };
    let is_ipv6 = one_in(rng, 2);
    let port = FIRST_PORT + number;
    let service = PORTS[rng.random_range(0..PORTS.len())];
    let payload = match rng.random_range(0..8) {
        0 => Payload::Other(EXPERIMENTAL_PROTOCOL),
        1 | 2 => Payload::Icmp { kind: if is_ipv6 { 128 } else { 8 }, code: 0, identifier: port },
        3 | 4 => Payload::Udp { from: port, to: service },
        _ => Payload::Tcp { from: port, to: service, flags: ACK },
    };
    let addresses =
        if is_ipv6 { (from.ipv6().into(), to.ipv6().into()) } else { (from.ipv4().into(), to.ipv4().into()) };
    let mut packet = build_packet(host, addresses, payload);
    if one_in(rng, 20) {
        packet.from = Mac(UNUSED_ADDRESS.mac());
    }
    (sender, packet)
}

fn one_in(rng: &mut StdRng, count: u32) -> bool {
    rng.random_range(0..count) == 0
}

fn build_packet(sender: &Host, (from, to): (IpAddr, IpAddr), payload: Payload) -> Packet {
    let ip = Ip { from, to, hops: 64, bytes: BYTES, fragment: None, payload };
    Packet { from: Mac(sender.identity.mac()), to: Mac::NETWORK, vlan: None, content: Content::Ip(ip) }
}

fn reply_payload(ip: &Ip) -> Option<Payload> {
    match ip.payload {
        Payload::Tcp { from, to, flags } => Some(Payload::Tcp { from: to, to: from, flags }),
        Payload::Udp { from, to } => Some(Payload::Udp { from: to, to: from }),
        Payload::Icmp { kind: 8, code, identifier } => Some(Payload::Icmp { kind: 0, code, identifier }),
        Payload::Icmp { kind: 128, code, identifier } => Some(Payload::Icmp { kind: 129, code, identifier }),
        Payload::Other(protocol) => Some(Payload::Other(protocol)),
        _ => None,
    }
}

/// Returns an ICMP port-unreachable error for `ip`, unless `ip` is itself an ICMP error.
fn port_unreachable(ip: &Ip) -> Option<Payload> {
    let (kind, code) = if ip.to.is_ipv4() { (3, 3) } else { (1, 4) };
    let is_error = matches!(ip.payload, Payload::Error { .. });
    (!is_error).then(|| Payload::Error { kind, code, about: Box::new(ip.clone()) })
}

/// Encodes a packet as an Ethernet frame that ends with `mark`.
pub(super) fn frame(packet: &Packet, mark: &[u8]) -> Vec<u8> {
    let Content::Ip(ip) = &packet.content else { return Vec::new() };
    let kind = if ip.from.is_ipv4() { kind::IPV4 } else { kind::IPV6 };
    ethernet(packet.to.0, packet.from.0, kind, &encode_ip(ip, mark))
}

fn encode_ip(ip: &Ip, rest: &[u8]) -> Vec<u8> {
    let content = match &ip.payload {
        Payload::Tcp { from, to, flags } => [&tcp(*from, *to, *flags)[..], rest].concat(),
        Payload::Udp { from, to } => udp(*from, *to, rest),
        Payload::Icmp { kind, code, identifier } => {
            let [high, low] = identifier.to_be_bytes();
            icmp(*kind, *code, [high, low, 0, 1], rest)
        }
        Payload::Error { kind, code, about } => {
            icmp(*kind, *code, [0; 4], &[&encode_ip(about, &[0; 8])[..], rest].concat())
        }
        _ => rest.to_vec(),
    };
    match (ip.from, ip.to) {
        (IpAddr::V4(from), IpAddr::V4(to)) => with_checksum(ipv4(from, to, ip.protocol(), &content)),
        (IpAddr::V6(from), IpAddr::V6(to)) => ipv6(from, to, ip.protocol(), &content),
        _ => Vec::new(),
    }
}

/// Fills in the IPv4 header checksum, without which routers drop the packet.
fn with_checksum(mut packet: Vec<u8>) -> Vec<u8> {
    let words =
        packet[..20].as_chunks::<2>().0.iter().map(|word| u32::from(u16::from_be_bytes([word[0], word[1]])));
    let sum: u32 = words.sum();
    let sum = (sum & 0xffff) + (sum >> 16);
    let sum = (sum & 0xffff) + (sum >> 16);
    let checksum = !u16::try_from(sum).unwrap_or_default();
    packet[10..12].copy_from_slice(&checksum.to_be_bytes());
    packet
}
