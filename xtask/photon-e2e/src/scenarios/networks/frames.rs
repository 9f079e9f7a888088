//! Frames by hand. No checksum is right: whether a frame gets through does not depend on them, and whoever listens sees it all the same.

use std::net::{Ipv4Addr, Ipv6Addr};

use crate::scenarios::networks::testbed::Mac;

/// What frames carry.
pub(super) mod kind {
    pub(in super::super) const IPV4: u16 = 0x0800;
    pub(in super::super) const ARP: u16 = 0x0806;
    pub(in super::super) const VLAN: u16 = 0x8100;
    pub(in super::super) const IPV6: u16 = 0x86dd;
    pub(in super::super) const OUTER_VLAN: u16 = 0x88a8;
}

/// What IP packets carry.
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

pub(super) const EVERYBODY: Mac = [0xff; 6];

pub(super) fn ethernet(to: Mac, from: Mac, kind: u16, content: &[u8]) -> Vec<u8> {
    [&to[..], &from, &kind.to_be_bytes(), content].concat()
}

/// A tag, and what is behind it.
pub(super) fn tagged(vlan: u16, kind: u16, content: &[u8]) -> Vec<u8> {
    [&vlan.to_be_bytes()[..], &kind.to_be_bytes(), content].concat()
}

pub(super) fn ipv4(from: Ipv4Addr, to: Ipv4Addr, protocol: u8, content: &[u8]) -> Vec<u8> {
    ipv4_with(&[], (from, to), (0, 0), protocol, content)
}

/// With options, whose length is a multiple of 4, and a fragment's number and place.
pub(super) fn ipv4_with(
    options: &[u8],
    (from, to): (Ipv4Addr, Ipv4Addr),
    (number, fragment): (u16, u16),
    protocol: u8,
    content: &[u8],
) -> Vec<u8> {
    let header = 20 + options.len();
    let [number, fragment, length] = [number, fragment, short(header + content.len())].map(u16::to_be_bytes);
    let words = 0x40 | u8::try_from(header / 4).unwrap_or_default();
    let rest = [64, protocol, 0, 0];
    let (from, to) = (from.octets(), to.octets());
    [&[words, 0][..], &length, &number, &fragment, &rest, &from, &to, options, content].concat()
}

pub(super) fn ipv6(from: Ipv6Addr, to: Ipv6Addr, protocol: u8, content: &[u8]) -> Vec<u8> {
    let (from, to) = (from.octets(), to.octets());
    let length = short(content.len()).to_be_bytes();
    [&[0x60_u8, 0, 0, 0][..], &length, &[protocol, 255], &from, &to, content].concat()
}

/// A header of IPv6's that says nothing, before another one.
pub(super) fn padded(next: u8, content: &[u8]) -> Vec<u8> {
    [&[next, 0, 1, 4, 0, 0, 0, 0][..], content].concat()
}

/// The header of one of IPv6's fragments. Its place is in bytes, a multiple of 8, and 1 more if others follow.
pub(super) fn part(next: u8, place: u16, content: &[u8]) -> Vec<u8> {
    [&[next, 0][..], &place.to_be_bytes(), &[0, 0, 0, 77], content].concat()
}

pub(super) fn udp(from: u16, to: u16, content: &[u8]) -> Vec<u8> {
    let ports = [from, to, short(8 + content.len()), 0].map(u16::to_be_bytes);
    [&ports.concat()[..], content].concat()
}

/// Only the header; of the flags, 2 is SYN, and 16 is ACK.
pub(super) fn tcp(from: u16, to: u16, flags: u8) -> Vec<u8> {
    let ports = [from, to].map(u16::to_be_bytes).concat();
    [&ports[..], &[0, 0, 0, 1, 0, 0, 0, 1, 0x50, flags, 0xff, 0xff, 0, 0, 0, 0]].concat()
}

/// ICMP, and ICMPv6 as well; `rest` is the second half of the header.
pub(super) fn icmp(kind: u8, code: u8, rest: [u8; 4], content: &[u8]) -> Vec<u8> {
    [&[kind, code, 0, 0][..], &rest, content].concat()
}

/// ARP's question or answer, from somebody to somebody.
pub(super) fn arp(is_question: bool, from: (Mac, Ipv4Addr), to: (Mac, Ipv4Addr)) -> Vec<u8> {
    let operation = if is_question { 1 } else { 2 };
    let head: [u8; 8] = [0, 1, 8, 0, 6, 4, 0, operation];
    [&head[..], &from.0, &from.1.octets(), &to.0, &to.1.octets()].concat()
}

/// A neighbour solicitation or advertisement about somebody, with the MAC address that its sender claims to have.
pub(super) fn neighbor(is_question: bool, about: Ipv6Addr, mac: Mac) -> Vec<u8> {
    // The type, the flags of answers, and which option has the MAC address.
    let (kind, flags, option) = if is_question { (135, 0, 1) } else { (136, 0x60, 2) };
    let content = [&about.octets()[..], &[option, 1], &mac].concat();
    icmp(kind, 0, [flags, 0, 0, 0], &content)
}

/// A packet for another network between machines, as they exchange them.
pub(super) fn overlay(network: u32, frame: &[u8]) -> Vec<u8> {
    [&[8_u8, 0, 0, 0][..], &(network << 8).to_be_bytes(), frame].concat()
}

fn short(length: usize) -> u16 {
    u16::try_from(length).unwrap_or(u16::MAX)
}
