//! Well-known addresses that are the same in every network.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::Mac;

/// The addresses of the guest services (DNS and metadata).
pub const SERVICES: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(169, 254, 169, 254)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0x0ec2, 0, 0, 0, 0, 0, 0x0254)),
];

/// Returns whether an address is link-local and therefore never routed (RFC 3927 §2.6.2, RFC 4291 §2.5.6).
pub(crate) fn is_link_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    }
}

pub(crate) fn is_multicast_or_broadcast(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_multicast() || address.is_broadcast(),
        IpAddr::V6(address) => address.is_multicast(),
    }
}

impl Mac {
    /// Returns the EUI-64 IPv6 link-local address (RFC 4291, appendix A). Guests use that of [`Mac::NETWORK`]
    /// as their router's address.
    pub fn link_local(self) -> Ipv6Addr {
        let [a, b, c, d, e, f] = self.0;
        let segments = [[a ^ 2, b], [c, 0xff], [0xfe, d], [e, f]].map(u16::from_be_bytes);
        Ipv6Addr::new(0xfe80, 0, 0, 0, segments[0], segments[1], segments[2], segments[3])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn well_known_addresses_are_stable() {
        assert_eq!(Mac::NETWORK.link_local(), "fe80::850:4eff:fe00:1".parse::<Ipv6Addr>().unwrap());
        assert_eq!(SERVICES.map(|address| address.to_string()), ["169.254.169.254", "fd00:ec2::254"]);
    }
}
