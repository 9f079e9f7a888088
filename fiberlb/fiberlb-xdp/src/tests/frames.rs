//! Builds and parses Ethernet frames for tests. Parsing verifies every checksum.

use std::net::{IpAddr, SocketAddr};

use crate::Transport;

pub(super) const FIN: u8 = 1;
pub(super) const SYN: u8 = 2;
pub(super) const RST: u8 = 4;
pub(super) const ACK: u8 = 16;

/// The protocol number of the IPv6 fragment header.
const FRAGMENT: u8 = 44;
const ETHERNET_BYTES: usize = 14;

/// A TCP or UDP packet with its Ethernet header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Packet {
    pub(super) to_mac: [u8; 6],
    pub(super) from_mac: [u8; 6],
    pub(super) from: SocketAddr,
    pub(super) to: SocketAddr,
    pub(super) transport: Transport,
    /// The TCP flags.
    pub(super) flags: u8,
    pub(super) ttl: u8,
    pub(super) data: Vec<u8>,
}

/// The one's complement sum of the Internet checksum (RFC 1071).
fn sum(bytes: &[u8]) -> u16 {
    let words = bytes.chunks(2).map(|pair| u16::from_be_bytes([pair[0], *pair.get(1).unwrap_or(&0)]));
    let sum = words.map(u64::from).sum::<u64>();
    u16::try_from((1..4).fold(sum, |sum, _| (sum & 0xffff) + (sum >> 16))).unwrap()
}

fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    }
}

fn length(bytes: &[u8]) -> [u8; 2] {
    u16::try_from(bytes.len()).unwrap().to_be_bytes()
}

/// The pseudo-header that the TCP, UDP and ICMPv6 checksums cover.
fn pseudo_header(from: IpAddr, to: IpAddr, protocol: u8, body: &[u8]) -> Vec<u8> {
    [octets(from), octets(to), vec![0, protocol], length(body).to_vec()].concat()
}

/// Builds an IP packet. `fragment` is the IPv4 flags and fragment offset field.
fn ip(from: IpAddr, to: IpAddr, (protocol, ttl): (u8, u8), fragment: u16, body: &[u8]) -> Vec<u8> {
    if from.is_ipv6() {
        let head = [&[6 << 4, 0, 0, 0][..], &length(body), &[protocol, ttl]].concat();
        return [head, octets(from), octets(to), body.to_vec()].concat();
    }
    let total_length = u16::try_from(20 + body.len()).unwrap().to_be_bytes();
    let head =
        [&[0x45, 0][..], &total_length, &[0, 7], &fragment.to_be_bytes(), &[ttl, protocol, 0, 0]].concat();
    let mut head = [head, octets(from), octets(to)].concat();
    let checksum = !sum(&head);
    head[10..12].copy_from_slice(&checksum.to_be_bytes());
    [head, body.to_vec()].concat()
}

/// Parses an IP packet into source, destination, protocol, TTL and payload.
fn read_ip(packet: &[u8]) -> (IpAddr, IpAddr, u8, u8, &[u8]) {
    let ipv4 = |offset: usize| IpAddr::from(<[u8; 4]>::try_from(&packet[offset..offset + 4]).unwrap());
    let ipv6 = |offset: usize| IpAddr::from(<[u8; 16]>::try_from(&packet[offset..offset + 16]).unwrap());
    if packet[0] >> 4 == 6 {
        return (ipv6(8), ipv6(24), packet[6], packet[7], &packet[40..]);
    }
    assert_eq!(sum(&packet[..20]), 0xffff, "the checksum of IPv4 is wrong");
    (ipv4(12), ipv4(16), packet[9], packet[8], &packet[20..])
}

fn port(body: &[u8], offset: usize) -> u16 {
    u16::from_be_bytes([body[offset], body[offset + 1]])
}

impl Packet {
    fn wrap(&self, packet: &[u8]) -> Vec<u8> {
        let kind = if self.from.is_ipv6() { [0x86, 0xdd] } else { [8, 0] };
        [&self.to_mac[..], &self.from_mac, &kind, packet].concat()
    }

    fn body(&self) -> Vec<u8> {
        let mut body = [self.from.port().to_be_bytes(), self.to.port().to_be_bytes()].concat();
        let checksum_offset = match self.transport {
            Transport::Tcp => {
                body.extend([0, 0, 0, 1, 0, 0, 0, 2, 5 << 4, self.flags, 1, 0, 0, 0, 0, 0]);
                16
            }
            Transport::Udp => {
                body.extend(u16::try_from(8 + self.data.len()).unwrap().to_be_bytes());
                body.extend([0, 0]);
                6
            }
        };
        body.extend(&self.data);
        let covered =
            [pseudo_header(self.from.ip(), self.to.ip(), self.transport as u8, &body), body.clone()].concat();
        body[checksum_offset..checksum_offset + 2].copy_from_slice(&(!sum(&covered)).to_be_bytes());
        body
    }

    fn ip(&self) -> Vec<u8> {
        ip(self.from.ip(), self.to.ip(), (self.transport as u8, self.ttl), 0, &self.body())
    }

    pub(super) fn frame(&self) -> Vec<u8> {
        self.wrap(&self.ip())
    }

    /// Splits the packet into two fragments. The first has `bytes` of IP payload, which must be a multiple
    /// of 8.
    pub(super) fn fragments(&self, bytes: u16) -> [Vec<u8>; 2] {
        let body = self.body();
        let protocol = self.transport as u8;
        let (first, second) = body.split_at(bytes.into());
        let from = self.from.ip();
        let to = self.to.ip();
        [(0, true, first), (bytes, false, second)].map(|(offset, has_more, part)| {
            if from.is_ipv4() {
                let fragment = offset / 8 + if has_more { 0x2000 } else { 0 };
                return self.wrap(&ip(from, to, (protocol, self.ttl), fragment, part));
            }
            let offset_field = (offset + u16::from(has_more)).to_be_bytes();
            let part = [&[protocol, 0][..], &offset_field, &[0, 0, 0, 7], part].concat();
            self.wrap(&ip(from, to, (FRAGMENT, self.ttl), 0, &part))
        })
    }

    pub(super) fn reassemble(frames: &[Vec<u8>; 2]) -> Self {
        let parts = frames.each_ref().map(|frame| {
            let (.., protocol, _, body) = read_ip(&frame[ETHERNET_BYTES..]);
            if protocol == FRAGMENT { (body[0], &body[8..]) } else { (protocol, body) }
        });
        let (from, to, _, ttl, _) = read_ip(&frames[0][ETHERNET_BYTES..]);
        let packet = ip(from, to, (parts[0].0, ttl), 0, &[parts[0].1, parts[1].1].concat());
        Self::read(&[&frames[0][..ETHERNET_BYTES], &packet].concat())
    }

    pub(super) fn read(frame: &[u8]) -> Self {
        let (from, to, protocol, ttl, body) = read_ip(&frame[ETHERNET_BYTES..]);
        assert_eq!(
            sum(&[&pseudo_header(from, to, protocol, body)[..], body].concat()),
            0xffff,
            "the checksum of TCP or UDP is wrong"
        );
        let is_tcp = protocol == Transport::Tcp as u8;
        Self {
            to_mac: frame[..6].try_into().unwrap(),
            from_mac: frame[6..12].try_into().unwrap(),
            from: SocketAddr::new(from, port(body, 0)),
            to: SocketAddr::new(to, port(body, 2)),
            transport: if is_tcp { Transport::Tcp } else { Transport::Udp },
            flags: if is_tcp { body[13] } else { 0 },
            ttl,
            data: body[if is_tcp { 20 } else { 8 }..].to_vec(),
        }
    }

    /// Builds the ICMP "packet too big" error that `router` returns to this packet's sender, with the MAC
    /// addresses of `template`.
    pub(super) fn too_big_error(&self, router: IpAddr, template: &Self) -> Vec<u8> {
        let (kind, protocol) = if router.is_ipv6() { (2, 58) } else { (3, 1) };
        let mut body = [&[kind, 4, 0, 0, 0, 0, 5, 0][..], &self.ip()].concat();
        let to = self.from.ip();
        let prefix = if router.is_ipv6() { pseudo_header(router, to, protocol, &body) } else { Vec::new() };
        let checksum = !sum(&[prefix, body.clone()].concat());
        body[2..4].copy_from_slice(&checksum.to_be_bytes());
        template.wrap(&ip(router, to, (protocol, 64), 0, &body))
    }

    /// Parses an ICMP error. Returns its recipient, and the source and destination of the embedded packet.
    pub(super) fn read_icmp_error(frame: &[u8]) -> (IpAddr, SocketAddr, SocketAddr) {
        let (from, to, protocol, _, body) = read_ip(&frame[ETHERNET_BYTES..]);
        let prefix = if from.is_ipv6() { pseudo_header(from, to, protocol, body) } else { Vec::new() };
        assert_eq!(sum(&[&prefix[..], body].concat()), 0xffff, "the checksum of ICMP is wrong");
        let (inner_from, inner_to, _, _, inner) = read_ip(&body[8..]);
        let endpoints =
            [(inner_from, 0), (inner_to, 2)].map(|(ip, offset)| SocketAddr::new(ip, port(inner, offset)));
        (to, endpoints[0], endpoints[1])
    }
}
