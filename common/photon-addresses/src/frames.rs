//! Ethernet frames that tell a network where an address is now. Pure.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// An Ethernet address.
pub type Mac = [u8; 6];

/// For experiments within a network (IEEE 802, local experimental EtherType 1).
pub const BEATS: u16 = 0x88b5;
const ARP: u16 = 0x0806;
const IPV6: u16 = 0x86dd;
const EVERYBODY: Mac = [0xff; 6];
/// All nodes of IPv6 (RFC 2464 §7).
const ALL_NODES: Mac = [0x33, 0x33, 0, 0, 0, 1];
const HEADER_BYTES: usize = 14;
const ICMPV6: u8 = 58;

fn frame(to: Mac, from: Mac, kind: u16, data: &[u8]) -> Vec<u8> {
    [&to[..], &from, &kind.to_be_bytes(), data].concat()
}

/// A heartbeat of FiberLB's for all nodes.
pub fn beat(from: Mac, data: &[u8]) -> Vec<u8> {
    frame(EVERYBODY, from, BEATS, data)
}

/// What is in a frame.
pub fn data(frame: &[u8]) -> &[u8] {
    frame.get(HEADER_BYTES..).unwrap_or_default()
}

/// Says that an address is here, to all who have known it elsewhere.
pub fn announcement(address: IpAddr, here: Mac) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => arp(address, here),
        IpAddr::V6(address) => advertisement(address, here),
    }
}

/// An ARP announcement (RFC 5227 §3): a question for our own address.
fn arp(address: Ipv4Addr, here: Mac) -> Vec<u8> {
    // Ethernet, IPv4, their lengths, and a request.
    let head = [0, 1, 8, 0, 6, 4, 0, 1];
    let address = address.octets();
    frame(EVERYBODY, here, ARP, &[&head[..], &here, &address, &[0; 6], &address].concat())
}

/// An unsolicited neighbour advertisement that overrides what was known (RFC 4861 §7.2.6).
fn advertisement(address: Ipv6Addr, here: Mac) -> Vec<u8> {
    let to = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
    // Type 136, code 0, the checksum, the override flag; then the address, and where it is.
    let mut message = [&[136, 0, 0, 0, 0x20, 0, 0, 0][..], &address.octets(), &[2, 1], &here].concat();
    let length = u16::try_from(message.len()).unwrap_or_default();
    let lengths = [&[0, 0][..], &length.to_be_bytes(), &[0, 0, 0, ICMPV6]].concat();
    let checksum = checksum(&[&address.octets()[..], &to.octets(), &lengths, &message].concat());
    message[2..4].copy_from_slice(&checksum.to_be_bytes());
    // Version 6, and 255 hops, which shows that no router has passed it on.
    let head = [&[0x60, 0, 0, 0][..], &length.to_be_bytes(), &[ICMPV6, 255]].concat();
    let packet = [&head[..], &address.octets(), &to.octets(), &message].concat();
    frame(ALL_NODES, here, IPV6, &packet)
}

/// The checksum of the internet (RFC 1071).
pub fn checksum(data: &[u8]) -> u16 {
    let words = data
        .chunks(2)
        .map(|word| u32::from(u16::from_be_bytes([word[0], word.get(1).copied().unwrap_or(0)])));
    let mut sum: u32 = words.sum();
    while let Ok(carry @ 1..) = u16::try_from(sum >> 16) {
        sum = (sum & 0xffff) + u32::from(carry);
    }
    !u16::try_from(sum).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HERE: Mac = [2, 0, 0, 0, 0, 7];

    #[test]
    fn arp_announcement_asks_for_the_address_that_it_comes_from() {
        let frame = announcement("10.0.0.200".parse().unwrap(), HERE);
        assert_eq!(frame.len(), HEADER_BYTES + 28);
        assert_eq!(frame[..14], [255, 255, 255, 255, 255, 255, 2, 0, 0, 0, 0, 7, 8, 6]);
        assert_eq!(frame[22..32], [2, 0, 0, 0, 0, 7, 10, 0, 0, 200]);
        assert_eq!(frame[38..], [10, 0, 0, 200]);
    }

    #[test]
    fn advertisement_has_a_checksum_that_holds() {
        let frame = announcement("fd00::200".parse().unwrap(), HERE);
        let packet = data(&frame);
        assert_eq!((packet.len(), packet[4..8].to_vec()), (40 + 32, vec![0, 32, 58, 255]));
        // Over all that it covers, the checksum included, the sum has only ones.
        let pseudo = [&packet[8..40], &[0, 0, 0, 32, 0, 0, 0, 58]].concat();
        assert_eq!(checksum(&[&pseudo, &packet[40..]].concat()), 0);
    }
}
