//! BGP next hops: this node's addresses in the routers' network.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use ipnet::IpNet;
use nix::{ifaddrs::getifaddrs, sys::socket::SockaddrStorage};

/// An address on one of this node's interfaces.
#[derive(Debug, Clone, PartialEq, Eq)]
struct LocalAddress {
    interface: String,
    address: IpAddr,
    /// Whether its subnet has other addresses. Virtual IPs have a host mask, so theirs does not.
    has_neighbors: bool,
}

/// The IPv4 and IPv6 next hops for a session whose local address is `local`.
pub(super) fn next_hops(local: IpAddr) -> io::Result<(Option<Ipv4Addr>, Option<Ipv6Addr>)> {
    let local_addresses = getifaddrs()?.filter_map(|entry| {
        let address = ip(entry.address.as_ref()?)?;
        let mask = entry.netmask.as_ref().and_then(ip);
        let has_neighbors = mask.is_some_and(|mask| mask != host_mask(address));
        Some(LocalAddress { interface: entry.interface_name, address, has_neighbors })
    });
    Ok(choose(&local_addresses.collect::<Vec<_>>(), local))
}

/// The node's link-local address on the interface that shares a subnet with the router.
pub(super) fn link_local(router: IpAddr) -> Option<Ipv6Addr> {
    let subnets: Vec<_> = getifaddrs()
        .ok()?
        .filter_map(|entry| {
            let address = ip(&entry.address?)?;
            let netmask = ip(&entry.netmask?)?;
            let subnet = IpNet::with_netmask(address, netmask).ok()?;
            Some((entry.interface_name, subnet))
        })
        .collect();
    let (shared, _) = subnets.iter().find(|(_, subnet)| subnet.contains(&router))?;
    subnets.iter().find_map(|(interface, subnet)| match subnet.addr() {
        IpAddr::V6(address) if interface == shared && address.is_unicast_link_local() => Some(address),
        _ => None,
    })
}

fn choose(local_addresses: &[LocalAddress], local: IpAddr) -> (Option<Ipv4Addr>, Option<Ipv6Addr>) {
    let interface = local_addresses
        .iter()
        .find(|candidate| candidate.address == local)
        .map(|candidate| &candidate.interface);
    let same_interface = local_addresses
        .iter()
        .filter(|candidate| candidate.has_neighbors && Some(&candidate.interface) == interface);
    let addresses = || [local].into_iter().chain(same_interface.clone().map(|candidate| candidate.address));
    let ipv4 = addresses().find_map(|address| match address {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    });
    let ipv6 = addresses().find_map(|address| match address {
        IpAddr::V6(address) if !address.is_unicast_link_local() => Some(address),
        _ => None,
    });
    (ipv4, ipv6)
}

/// The /32 or /128 netmask for the address's family.
fn host_mask(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(_) => Ipv4Addr::BROADCAST.into(),
        IpAddr::V6(_) => Ipv6Addr::from_bits(u128::MAX).into(),
    }
}

fn ip(address: &SockaddrStorage) -> Option<IpAddr> {
    let ipv4 = address.as_sockaddr_in().map(|address| IpAddr::V4(address.ip()));
    ipv4.or_else(|| address.as_sockaddr_in6().map(|address| IpAddr::V6(address.ip())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_family_next_hop_comes_from_same_interface() {
        let local_addresses = [
            ("lo", "127.0.0.1", true),
            ("lo", "2001:db8::1", false),
            ("eth0", "10.0.0.200", false),
            ("eth0", "10.0.0.11", true),
            ("eth0", "fe80::11", true),
            ("eth0", "fd00:1::200", false),
            ("eth0", "fd00:1::11", true),
            ("eth1", "10.1.0.11", true),
        ];
        let local_addresses = local_addresses.map(|(interface, address, has_neighbors)| LocalAddress {
            interface: interface.to_owned(),
            address: address.parse().unwrap(),
            has_neighbors,
        });
        let hops_for = |local: &str| {
            let (ipv4, ipv6) = choose(&local_addresses, local.parse().unwrap());
            [ipv4.map(|address| address.to_string()), ipv6.map(|address| address.to_string())]
        };
        let both = ["10.0.0.11", "fd00:1::11"].map(|address| Some(address.to_owned()));
        assert_eq!(hops_for("10.0.0.11"), both);
        assert_eq!(hops_for("fd00:1::11"), both);
        assert_eq!(hops_for("10.1.0.11"), [Some("10.1.0.11".to_owned()), None]);
    }

    #[test]
    fn next_hops_include_local_address() {
        let (ipv4, _) = next_hops(Ipv4Addr::LOCALHOST.into()).unwrap();
        assert_eq!(ipv4, Some(Ipv4Addr::LOCALHOST));
    }
}
