//! Builds the Ethernet frames that announce an address's new location on the LAN. No I/O.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

#[allow(deprecated, reason = "released names keep their paths")]
pub use crate::deprecated::BEATS;

/// An Ethernet address.
pub type Mac = [u8; 6];

/// The EtherType of heartbeats (IEEE 802 local experimental EtherType 1).
pub const HEARTBEAT_ETHER_TYPE: u16 = 0x88b5;
const ARP: u16 = 0x0806;
const IPV6: u16 = 0x86dd;
const BROADCAST: Mac = [0xff; 6];
/// The IPv6 all-nodes multicast address (RFC 2464 §7).
const ALL_NODES: Mac = [0x33, 0x33, 0, 0, 0, 1];
const HEADER_BYTES: usize = 14;
const ICMPV6: u8 = 58;

fn frame(destination: Mac, source: Mac, ether_type: u16, data: &[u8]) -> Vec<u8> {
    [&destination[..], &source, &ether_type.to_be_bytes(), data].concat()
}

/// Builds a broadcast frame that carries a FiberLB heartbeat.
pub fn beat(source: Mac, data: &[u8]) -> Vec<u8> {
    frame(BROADCAST, source, HEARTBEAT_ETHER_TYPE, data)
}

/// Returns a frame's payload.
pub fn data(frame: &[u8]) -> &[u8] {
    frame.get(HEADER_BYTES..).unwrap_or_default()
}

/// Builds a frame that makes neighbours update their cache entry for `address` to `mac`.
pub fn announcement(address: IpAddr, mac: Mac) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => arp(address, mac),
        IpAddr::V6(address) => advertisement(address, mac),
    }
}

/// Builds an ARP announcement (RFC 5227 §3): a request for the sender's own address.
fn arp(address: Ipv4Addr, mac: Mac) -> Vec<u8> {
    // Ethernet, IPv4, their lengths, and a request.
    let header = [0, 1, 8, 0, 6, 4, 0, 1];
    let address = address.octets();
    frame(BROADCAST, mac, ARP, &[&header[..], &mac, &address, &[0; 6], &address].concat())
}

/// Builds an unsolicited neighbour advertisement that overrides cached entries (RFC 4861 §7.2.6).
fn advertisement(address: Ipv6Addr, mac: Mac) -> Vec<u8> {
    let destination = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
    // Type 136, code 0, checksum, override flag, target address, target link-layer address option.
    let mut message = [&[136, 0, 0, 0, 0x20, 0, 0, 0][..], &address.octets(), &[2, 1], &mac].concat();
    let length = u16::try_from(message.len()).unwrap_or_default();
    let pseudo_header_tail = [&[0, 0][..], &length.to_be_bytes(), &[0, 0, 0, ICMPV6]].concat();
    let checksum =
        checksum(&[&address.octets()[..], &destination.octets(), &pseudo_header_tail, &message].concat());
    message[2..4].copy_from_slice(&checksum.to_be_bytes());
    // Version 6. A hop limit of 255 proves that no router has forwarded the packet.
    let header = [&[0x60, 0, 0, 0][..], &length.to_be_bytes(), &[ICMPV6, 255]].concat();
    let packet = [&header[..], &address.octets(), &destination.octets(), &message].concat();
    frame(ALL_NODES, mac, IPV6, &packet)
}

/// Computes the Internet checksum (RFC 1071).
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

    const MAC: Mac = [2, 0, 0, 0, 0, 7];

    #[test]
    fn arp_announcement_targets_sender_address() {
        let frame = announcement("10.0.0.200".parse().unwrap(), MAC);
        assert_eq!(frame.len(), HEADER_BYTES + 28);
        assert_eq!(frame[..14], [255, 255, 255, 255, 255, 255, 2, 0, 0, 0, 0, 7, 8, 6]);
        assert_eq!(frame[22..32], [2, 0, 0, 0, 0, 7, 10, 0, 0, 200]);
        assert_eq!(frame[38..], [10, 0, 0, 200]);
    }

    #[test]
    fn advertisement_checksum_is_valid() {
        let frame = announcement("fd00::200".parse().unwrap(), MAC);
        let packet = data(&frame);
        assert_eq!((packet.len(), packet[4..8].to_vec()), (40 + 32, vec![0, 32, 58, 255]));
        // The sum over the pseudo-header and the message, including its checksum, is all ones.
        let pseudo = [&packet[8..40], &[0, 0, 0, 32, 0, 0, 0, 58]].concat();
        assert_eq!(checksum(&[&pseudo, &packet[40..]].concat()), 0);
    }
}
