//! Builds the Ethernet frames that announce an address's new location on the LAN, or ask for it. No I/O.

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
        IpAddr::V4(address) => arp(address, address, mac),
        IpAddr::V6(address) => advertisement(address, mac),
    }
}

/// Builds a frame that asks which device has `target`. An unspecified IPv4 `sender` makes it a probe (RFC 5227
/// §2.1.1). Returns `None` if the addresses have different families.
pub fn solicitation(sender: IpAddr, target: IpAddr, mac: Mac) -> Option<Vec<u8>> {
    match (sender, target) {
        (IpAddr::V4(sender), IpAddr::V4(target)) => Some(arp(sender, target, mac)),
        (IpAddr::V6(sender), IpAddr::V6(target)) => {
            // The solicited-node address (RFC 4291 §2.7.1).
            let group = Ipv6Addr::from_bits(0xff02 << 112 | 0x1_ff00_0000 | target.to_bits() & 0xff_ffff);
            // Type 135, code 0, checksum, reserved, target address, source link-layer address option.
            let message = [&[135, 0, 0, 0, 0, 0, 0, 0][..], &target.octets(), &[1, 1], &mac].concat();
            Some(neighbor_discovery(sender, group, mac, message))
        }
        _ => None,
    }
}

/// Returns the address that an ARP reply or a neighbour advertisement is for, and the device that has it.
pub fn parse_answer(frame: &[u8]) -> Option<(IpAddr, Mac)> {
    let packet = data(frame);
    match u16::from_be_bytes(*frame.get(12..)?.first_chunk()?) {
        ARP if packet.starts_with(&[0, 1, 8, 0, 6, 4, 0, 2]) => {
            let (mac, address) = packet.get(8..)?.split_first_chunk()?;
            Some((IpAddr::from(*address.first_chunk::<4>()?), *mac))
        }
        IPV6 if packet.get(6) == Some(&ICMPV6) && packet.get(40) == Some(&136) => {
            Some((IpAddr::from(*packet.get(48..)?.first_chunk::<16>()?), *frame.get(6..)?.first_chunk()?))
        }
        _ => None,
    }
}

/// Builds an ARP request. One for the sender's own address is an announcement (RFC 5227 §3).
fn arp(sender: Ipv4Addr, target: Ipv4Addr, mac: Mac) -> Vec<u8> {
    // Ethernet, IPv4, their lengths, and a request.
    let header = [0, 1, 8, 0, 6, 4, 0, 1];
    frame(BROADCAST, mac, ARP, &[&header[..], &mac, &sender.octets(), &[0; 6], &target.octets()].concat())
}

/// Builds an unsolicited neighbour advertisement that overrides cached entries (RFC 4861 §7.2.6).
fn advertisement(address: Ipv6Addr, mac: Mac) -> Vec<u8> {
    let all_nodes = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
    // Type 136, code 0, checksum, override flag, target address, target link-layer address option.
    let message = [&[136, 0, 0, 0, 0x20, 0, 0, 0][..], &address.octets(), &[2, 1], &mac].concat();
    neighbor_discovery(address, all_nodes, mac, message)
}

/// Builds the frame of an ICMPv6 message to a multicast group, and fills in the message's checksum.
fn neighbor_discovery(source: Ipv6Addr, group: Ipv6Addr, mac: Mac, mut message: Vec<u8>) -> Vec<u8> {
    let length = u16::try_from(message.len()).unwrap_or_default();
    let pseudo_header_tail = [&[0, 0][..], &length.to_be_bytes(), &[0, 0, 0, ICMPV6]].concat();
    let checksum = checksum(&[&source.octets()[..], &group.octets(), &pseudo_header_tail, &message].concat());
    message[2..4].copy_from_slice(&checksum.to_be_bytes());
    // Version 6. A hop limit of 255 proves that no router has forwarded the packet.
    let header = [&[0x60, 0, 0, 0][..], &length.to_be_bytes(), &[ICMPV6, 255]].concat();
    let packet = [&header[..], &source.octets(), &group.octets(), &message].concat();
    // RFC 2464 §7.
    let [.., a, b, c, d] = group.octets();
    frame([0x33, 0x33, a, b, c, d], mac, IPV6, &packet)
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
    fn solicitation_goes_to_the_targets_group_and_is_no_answer() {
        let target = "fd00::12:3456".parse().unwrap();
        let request = solicitation("fe80::1".parse().unwrap(), target, MAC).unwrap();

        assert_eq!(request[..6], [0x33, 0x33, 0xff, 0x12, 0x34, 0x56]);
        assert_eq!(parse_answer(&request), None);
        assert_eq!(parse_answer(&announcement(target, MAC)), Some((target, MAC)));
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
