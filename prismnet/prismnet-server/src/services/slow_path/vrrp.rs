//! Turns a multicast VRRP advertisement into a unicast copy for one peer. Pure.

use prismnet_fabric::Mac;

use super::{HEADER_BYTES, octets_at};
use crate::{
    metadata::records::PortRecord,
    services::directory::{as_ipv4, as_ipv6},
};

const IPV6: [u8; 2] = [0x86, 0xdd];
const IPV6_HEADER_BYTES: usize = 40;
/// The offsets of the payload length and the source address in the frame.
const LENGTH_OFFSET: usize = HEADER_BYTES + 4;
const SOURCE_OFFSET: usize = HEADER_BYTES + 8;

/// Returns `None` if a port lacks an address of the advertisement's family.
pub(super) fn replica(frame: &[u8], sender: &PortRecord, peer: &PortRecord) -> Option<Vec<u8>> {
    if octets_at(frame, 12) != Some(IPV6) {
        // The destination MAC address names the peer as the next hop.
        let next_hop = peer.addresses.iter().find_map(|fixed| as_ipv4(fixed.address))?;
        return Some([&[0x0a, 0x52], &next_hop.octets()[..], frame.get(6..)?].concat());
    }
    // `restore_advertisement` in the program undoes this at the peer, so the checksum stays as it is.
    let ipv6 = |port: &PortRecord| port.addresses.iter().find_map(|fixed| as_ipv6(fixed.address));
    let payload_bytes = usize::from(u16::from_be_bytes(octets_at(frame, LENGTH_OFFSET)?));
    let payload = frame.get(HEADER_BYTES + IPV6_HEADER_BYTES..)?.get(..payload_bytes)?;
    let source: [u8; 16] = octets_at(frame, SOURCE_OFFSET)?;
    let parts: [&[u8]; 7] = [
        &Mac::NETWORK.0,
        &sender.mac.0,
        frame.get(12..SOURCE_OFFSET)?,
        &ipv6(sender)?.octets(),
        &ipv6(peer)?.octets(),
        payload,
        &source,
    ];
    Some(parts.concat())
}
