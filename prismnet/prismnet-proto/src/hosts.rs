//! The addresses that nodes have in networks.

use std::{
    net::{IpAddr, Ipv4Addr},
    ops::RangeInclusive,
};

/// Guests see nodes, and so load balancers, at addresses in this prefix.
pub const HOSTS: &str = "169.254.192.0/18";

/// A node's end of the link for NAT, from the range of RFC 2544.
pub const NAT_HOST: IpAddr = IpAddr::V4(Ipv4Addr::new(198, 19, 255, 253));

/// Where nodes listen for load balancers that have an address in a subnet.
pub const ALIASES: RangeInclusive<Ipv4Addr> =
    Ipv4Addr::new(169, 254, 128, 0)..=Ipv4Addr::new(169, 254, 159, 255);

/// The index that the interface of an alias has on every node; `None`: the address is no alias.
pub fn alias_interface(address: IpAddr) -> Option<u32> {
    match address {
        IpAddr::V4(address) if ALIASES.contains(&address) => Some(0x2100_0000 | (address.to_bits() & 0xffff)),
        _ => None,
    }
}
