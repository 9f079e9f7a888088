//! The addresses that nodes use inside virtual networks.

use std::{
    net::{IpAddr, Ipv4Addr},
    ops::RangeInclusive,
};

/// The source prefix of connections from nodes and their load balancers to guests.
pub const HOSTS: &str = "169.254.192.0/18";

/// The address of the node's end of the NAT link, from the range of RFC 2544.
pub const NAT_HOST: IpAddr = IpAddr::V4(Ipv4Addr::new(198, 19, 255, 253));

/// The alias addresses on which nodes listen for load balancers that have an address in a subnet.
pub const ALIASES: RangeInclusive<Ipv4Addr> =
    Ipv4Addr::new(169, 254, 128, 0)..=Ipv4Addr::new(169, 254, 159, 255);

/// Returns an alias's interface index, which is the same on every node, or `None` if `address` is not an
/// alias.
pub fn alias_interface(address: IpAddr) -> Option<u32> {
    match address {
        IpAddr::V4(address) if ALIASES.contains(&address) => Some(0x2100_0000 | (address.to_bits() & 0xffff)),
        _ => None,
    }
}
