//! Builders for raw frames. Checksums are left unset, because neither filtering nor packet capture depends on
//! them.

use std::net::{Ipv4Addr, Ipv6Addr};

use crate::scenarios::networks::testbed::Mac;

/// EtherType values.
pub(super) mod kind {
    pub(in super::super) const IPV4: u16 = 0x0800;
    pub(in super::super) const ARP: u16 = 0x0806;
    pub(in super::super) const VLAN: u16 = 0x8100;
    pub(in super::super) const IPV6: u16 = 0x86dd;
    pub(in super::super) const OUTER_VLAN: u16 = 0x88a8;
}

/// IP protocol numbers.
pub(super) mod protocol {
    pub(in super::super) const HOP_BY_HOP: u8 = 0;
    pub(in super::super) const ICMP: u8 = 1;
    pub(in super::super) const TCP: u8 = 6;
    pub(in super::super) const UDP: u8 = 17;
    pub(in super::super) const ROUTING: u8 = 43;
    pub(in super::super) const FRAGMENT: u8 = 44;
    pub(in super::super) const GRE: u8 = 47;
    pub(in super::super) const ICMPV6: u8 = 58;
    pub(in super::super) const DESTINATION: u8 = 60;
}

pub(super) const BROADCAST: Mac = [0xff; 6];

pub(super) fn ethernet(to: Mac, from: Mac, kind: u16, content: &[u8]) -> Vec<u8> {
    [&to[..], &from, &kind.to_be_bytes(), content].concat()
}

/// Builds a VLAN tag followed by `content`.
pub(super) fn tagged(vlan: u16, kind: u16, content: &[u8]) -> Vec<u8> {
    [&vlan.to_be_bytes()[..], &kind.to_be_bytes(), content].concat()
}

pub(super) fn ipv4(from: Ipv4Addr, to: Ipv4Addr, protocol: u8, content: &[u8]) -> Vec<u8> {
    ipv4_with(&[], (from, to), (0, 0), protocol, content)
}

/// Builds an IPv4 packet with options, an identification and a fragment field. The length of `options` must
/// be a multiple of 4.
pub(super) fn ipv4_with(
    options: &[u8],
    (from, to): (Ipv4Addr, Ipv4Addr),
    (id, fragment): (u16, u16),
    protocol: u8,
    content: &[u8],
) -> Vec<u8> {
    let header = 20 + options.len();
    let [id, fragment, length] = [id, fragment, saturating_u16(header + content.len())].map(u16::to_be_bytes);
    let version_and_ihl = 0x40 | u8::try_from(header / 4).unwrap_or_default();
    let rest = [64, protocol, 0, 0];
    let from = from.octets();
    let to = to.octets();
    [&[version_and_ihl, 0][..], &length, &id, &fragment, &rest, &from, &to, options, content].concat()
}

pub(super) fn ipv6(from: Ipv6Addr, to: Ipv6Addr, protocol: u8, content: &[u8]) -> Vec<u8> {
    let from = from.octets();
    let to = to.octets();
    let length = saturating_u16(content.len()).to_be_bytes();
    [&[0x60_u8, 0, 0, 0][..], &length, &[protocol, 255], &from, &to, content].concat()
}

/// Prepends an IPv6 extension header that contains only padding.
pub(super) fn padding_header(next: u8, content: &[u8]) -> Vec<u8> {
    [&[next, 0, 1, 4, 0, 0, 0, 0][..], content].concat()
}

/// Prepends an IPv6 fragment header. `offset` is in bytes and a multiple of 8; add 1 to set the More
/// Fragments flag.
pub(super) fn fragment_header(next: u8, offset: u16, content: &[u8]) -> Vec<u8> {
    [&[next, 0][..], &offset.to_be_bytes(), &[0, 0, 0, 77], content].concat()
}

pub(super) fn udp(from: u16, to: u16, content: &[u8]) -> Vec<u8> {
    let ports = [from, to, saturating_u16(8 + content.len()), 0].map(u16::to_be_bytes);
    [&ports.concat()[..], content].concat()
}

/// Builds a TCP header. In `flags`, 2 is SYN and 16 is ACK.
pub(super) fn tcp(from: u16, to: u16, flags: u8) -> Vec<u8> {
    let ports = [from, to].map(u16::to_be_bytes).concat();
    [&ports[..], &[0, 0, 0, 1, 0, 0, 0, 1, 0x50, flags, 0xff, 0xff, 0, 0, 0, 0]].concat()
}

/// Builds an ICMP or ICMPv6 message. `rest` is the second half of the header.
pub(super) fn icmp(kind: u8, code: u8, rest: [u8; 4], content: &[u8]) -> Vec<u8> {
    [&[kind, code, 0, 0][..], &rest, content].concat()
}

/// Builds an ARP request or reply.
pub(super) fn arp(is_request: bool, from: (Mac, Ipv4Addr), to: (Mac, Ipv4Addr)) -> Vec<u8> {
    let operation = if is_request { 1 } else { 2 };
    let header: [u8; 8] = [0, 1, 8, 0, 6, 4, 0, operation];
    [&header[..], &from.0, &from.1.octets(), &to.0, &to.1.octets()].concat()
}

/// Builds a neighbour solicitation or advertisement for `target`, with `mac` as the sender's link-layer
/// address.
pub(super) fn neighbor(is_request: bool, target: Ipv6Addr, mac: Mac) -> Vec<u8> {
    // The ICMPv6 type, the advertisement flags, and the type of the link-layer address option.
    let (kind, flags, option) = if is_request { (135, 0, 1) } else { (136, 0x60, 2) };
    let content = [&target.octets()[..], &[option, 1], &mac].concat();
    icmp(kind, 0, [flags, 0, 0, 0], &content)
}

/// Encapsulates a frame in VXLAN, as nodes do.
pub(super) fn vxlan(vni: u32, frame: &[u8]) -> Vec<u8> {
    [&[8_u8, 0, 0, 0][..], &(vni << 8).to_be_bytes(), frame].concat()
}

fn saturating_u16(length: usize) -> u16 {
    u16::try_from(length).unwrap_or(u16::MAX)
}
