//! Encodes model packets as Ethernet frames, and parses output frames. Parsing verifies all checksums.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use prismnet_fabric::{Arp, Content, Ip, Mac, Packet, Payload};

pub(super) const ETHERNET_BYTES: usize = 14;
/// The protocol number of the IPv6 Fragment header.
const FRAGMENT: u8 = 44;
/// The maximum payload of a packet quoted in an ICMP error.
const QUOTED_BYTES: usize = 64;

/// Computes the one's complement sum used by the Internet checksum (RFC 1071).
fn sum(bytes: &[u8]) -> u16 {
    let terms = bytes.chunks(2).map(|pair| u16::from_be_bytes([pair[0], *pair.get(1).unwrap_or(&0)]));
    let sum = terms.map(u64::from).sum::<u64>();
    u16::try_from((1..4).fold(sum, |sum, _| (sum & 0xffff) + (sum >> 16))).unwrap()
}

fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    }
}

fn length(bytes: usize) -> [u8; 2] {
    u16::try_from(bytes).unwrap().to_be_bytes()
}

/// Returns the bytes that a transport checksum covers: the pseudo-header (except for ICMP) and the body.
fn checksum_input(addresses: &[u8], protocol: u8, body: &[u8]) -> Vec<u8> {
    let pseudo_header = [addresses, &[0, protocol], &length(body.len())].concat();
    [if protocol == 1 { Vec::new() } else { pseudo_header }, body.to_vec()].concat()
}

/// Encodes a packet as a guest would send it.
pub(super) fn frame(packet: &Packet) -> Vec<u8> {
    let tag = packet.vlan.map(|vlan| [[0x81, 0], vlan.to_be_bytes()].concat()).unwrap_or_default();
    let content = match &packet.content {
        // Use truncated ARP, because the kernel rejects test frames with a truncated IP header.
        Content::CutOff => vec![8, 6, 0, 1, 8, 0, 6, 4, 0, 1],
        Content::Other(kind) => [&kind.to_be_bytes()[..], &[0; 46]].concat(),
        Content::Arp(arp) => [&[8, 6][..], &arp_body(arp)].concat(),
        Content::Ip(ip) if ip.from.is_ipv4() => [&[8, 0][..], &ip_packet(ip, false)].concat(),
        Content::Ip(ip) => [&[0x86, 0xdd][..], &ip_packet(ip, false)].concat(),
    };
    [&packet.to.0[..], &packet.from.0, &tag, &content].concat()
}

fn arp_body(arp: &Arp) -> Vec<u8> {
    let kind = [0, 1, 8, 0, 6, 4, 0, if arp.is_question { 1 } else { 2 }];
    [&kind[..], &arp.mac.0, &arp.from.octets(), &[0; 6], &arp.target.octets()].concat()
}

fn ip_packet(ip: &Ip, is_quoted: bool) -> Vec<u8> {
    let header_bytes = if ip.from.is_ipv4() { 20 } else { 40 };
    let fragment_header_bytes = ip.fragment.filter(|_| ip.from.is_ipv6()).map_or(0, |_| 8);
    let payload_bytes = usize::try_from(ip.bytes).unwrap() - header_bytes - fragment_header_bytes;
    let payload_bytes = if is_quoted { payload_bytes.min(QUOTED_BYTES) } else { payload_bytes };
    let addresses = [octets(ip.from), octets(ip.to)].concat();
    let (protocol, mut body, checksum_offset) = body(ip, payload_bytes);
    if let Some(offset) = checksum_offset.filter(|_| ip.fragment.is_none()) {
        let total = sum(&checksum_input(&addresses, protocol, &body));
        // In UDP, 0 means "no checksum".
        let checksum = if total == u16::MAX { total } else { !total };
        body[offset..offset + 2].copy_from_slice(&checksum.to_be_bytes());
    }
    if ip.from.is_ipv4() {
        ipv4(ip, protocol, &addresses, &body)
    } else {
        ipv6(ip, protocol, &addresses, &body)
    }
}

fn ipv4(ip: &Ip, protocol: u8, addresses: &[u8], body: &[u8]) -> Vec<u8> {
    let (id, offset_and_flags) = ip.fragment.map_or((7, 0), |fragment| {
        (u16::try_from(fragment.id).unwrap(), fragment.offset + if fragment.is_last { 0 } else { 0x2000 })
    });
    let mut head =
        [&[0x45, 0][..], &length(20 + body.len()), &id.to_be_bytes(), &offset_and_flags.to_be_bytes()]
            .concat();
    head.extend([ip.hops, protocol, 0, 0]);
    head.extend(addresses);
    let checksum = !sum(&head);
    head[10..12].copy_from_slice(&checksum.to_be_bytes());
    [&head[..], body].concat()
}

fn ipv6(ip: &Ip, protocol: u8, addresses: &[u8], body: &[u8]) -> Vec<u8> {
    let (protocol, body) = match ip.fragment {
        None => (protocol, body.to_vec()),
        Some(fragment) => {
            let offset_and_flags = fragment.offset * 8 + u16::from(!fragment.is_last);
            let head =
                [&[protocol, 0][..], &offset_and_flags.to_be_bytes(), &fragment.id.to_be_bytes()].concat();
            (FRAGMENT, [&head[..], body].concat())
        }
    };
    [&[6 << 4, 0, 0, 0][..], &length(body.len()), &[protocol, ip.hops], addresses, &body].concat()
}

/// Returns the protocol number, the IP payload and the offset of the payload's checksum.
fn body(ip: &Ip, payload_bytes: usize) -> (u8, Vec<u8>, Option<usize>) {
    let protocol = ip.protocol();
    let (mut body, checksum_offset) = match &ip.payload {
        _ if ip.fragment.is_some_and(|fragment| fragment.offset > 0) => (Vec::new(), None),
        Payload::Tcp { from, to, flags } => {
            let ports = [from.to_be_bytes(), to.to_be_bytes()].concat();
            ([&ports[..], &[0, 0, 0, 1, 0, 0, 0, 2, 5 << 4, *flags, 1, 0, 0, 0, 0, 0]].concat(), Some(16))
        }
        Payload::Udp { from, to } => {
            ([from.to_be_bytes(), to.to_be_bytes(), length(payload_bytes), [0, 0]].concat(), Some(6))
        }
        Payload::Icmp { kind, code, identifier } => {
            ([&[*kind, *code, 0, 0][..], &identifier.to_be_bytes(), &[0, 1]].concat(), Some(2))
        }
        Payload::Error { kind, code, about } => {
            ([&[*kind, *code, 0, 0, 0, 0, 0, 0][..], &ip_packet(about, true)].concat(), Some(2))
        }
        Payload::Neighbor { is_question, target, mac } => {
            return (protocol, neighbor(*is_question, *target, *mac), Some(2));
        }
        Payload::Ports { from, to, .. } => {
            ([from.to_be_bytes(), to.to_be_bytes(), [0, 0], [0, 0]].concat(), None)
        }
        Payload::Other(_) => (Vec::new(), None),
        // A truncated TCP header.
        Payload::Malformed => return (6, vec![0; 10], None),
    };
    body.resize(payload_bytes.max(body.len()), 0);
    (protocol, body, checksum_offset)
}

fn neighbor(is_solicitation: bool, target: Ipv6Addr, mac: Option<Mac>) -> Vec<u8> {
    let (kind, option) = if is_solicitation { (135, 1) } else { (136, 2) };
    let option = mac.map(|mac| [&[option, 1][..], &mac.0].concat()).unwrap_or_default();
    [&[kind, 0, 0, 0, 0, 0, 0, 0][..], &target.octets(), &option].concat()
}

/// Encodes a TCP or UDP packet whose fixed header is followed by `bytes`: TCP's options, or UDP's payload.
pub(super) fn frame_with(packet: &Packet, bytes: &[u8]) -> Vec<u8> {
    let Content::Ip(ip) = &packet.content else { panic!("expected an IP packet") };
    let (protocol, mut body, checksum_offset) = body(ip, 0);
    body.extend(bytes);
    let body_bytes = body.len();
    match ip.payload {
        Payload::Tcp { .. } => body[12] = u8::try_from(body_bytes * 4).unwrap(),
        _ => body[4..6].copy_from_slice(&length(body_bytes)),
    }
    let addresses = [octets(ip.from), octets(ip.to)].concat();
    let checksum = !sum(&checksum_input(&addresses, protocol, &body));
    body[checksum_offset.unwrap()..][..2].copy_from_slice(&checksum.to_be_bytes());
    let encode = if ip.from.is_ipv4() { ipv4 } else { ipv6 };
    [&frame(packet)[..ETHERNET_BYTES], &encode(ip, protocol, &addresses, &body)].concat()
}

/// Verifies an output frame's checksums, and returns its source and destination addresses.
pub(super) fn verify(frame: &[u8]) -> (IpAddr, IpAddr) {
    let packet = &frame[ETHERNET_BYTES..];
    let is_ipv4 = packet[0] >> 4 == 4;
    let (header_bytes, protocol, is_fragment) = if is_ipv4 {
        (20, packet[9], packet[6] & 0x3f != 0 || packet[7] != 0)
    } else {
        (40, packet[6], false)
    };
    assert!(!is_ipv4 || sum(&packet[..20]) == 0xffff, "the checksum of IPv4 is wrong");
    let addresses = &packet[if is_ipv4 { 12..20 } else { 8..40 }];
    if matches!(protocol, 1 | 6 | 17 | 58) && !is_fragment {
        let sum = sum(&checksum_input(addresses, protocol, &packet[header_bytes..]));
        assert_eq!(sum, 0xffff, "the checksum of protocol {protocol} is wrong");
    }
    let address = |half: &[u8]| match <[u8; 4]>::try_from(half) {
        Ok(octets) => IpAddr::V4(Ipv4Addr::from(octets)),
        Err(_longer) => IpAddr::V6(Ipv6Addr::from(<[u8; 16]>::try_from(half).unwrap())),
    };
    let (from, to) = addresses.split_at(addresses.len() / 2);
    (address(from), address(to))
}

/// Like [`verify`], but skips ARP frames.
pub(super) fn verify_if_ip(frame: &[u8]) {
    if frame[12..14] != [8, 6] {
        verify(frame);
    }
}
