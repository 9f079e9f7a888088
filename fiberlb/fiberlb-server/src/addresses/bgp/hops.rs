//! BGP next hops: this node's addresses in the routers' network.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use ipnet::IpNet;
use nix::{ifaddrs::getifaddrs, sys::socket::SockaddrStorage};

/// An address of the machine.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Own {
    interface: String,
    address: IpAddr,
    /// It is in a network with others. Addresses of load balancers are not.
    has_neighbors: bool,
}

/// The addresses of both kinds by which a router reaches the machine, if it is connected with this one of them.
pub(super) fn next_hops(local: IpAddr) -> io::Result<(Option<Ipv4Addr>, Option<Ipv6Addr>)> {
    let own = getifaddrs()?.filter_map(|found| {
        let address = ip(found.address.as_ref()?)?;
        let mask = found.netmask.as_ref().and_then(ip);
        let has_neighbors = mask.is_some_and(|mask| mask != everything(address));
        Some(Own { interface: found.interface_name, address, has_neighbors })
    });
    Ok(choose(&own.collect::<Vec<_>>(), local))
}

/// The node's link-local address on the interface that shares a subnet with the router.
pub(super) fn link_local(router: IpAddr) -> Option<Ipv6Addr> {
    let subnets: Vec<_> = getifaddrs()
        .ok()?
        .filter_map(|found| {
            Some((
                found.interface_name,
                IpNet::with_netmask(ip(&found.address?)?, ip(&found.netmask?)?).ok()?,
            ))
        })
        .collect();
    let (shared, _) = subnets.iter().find(|(_, subnet)| subnet.contains(&router))?;
    subnets.iter().find_map(|(interface, subnet)| match subnet.addr() {
        IpAddr::V6(address) if interface == shared && address.is_unicast_link_local() => Some(address),
        _ => None,
    })
}

fn choose(own: &[Own], local: IpAddr) -> (Option<Ipv4Addr>, Option<Ipv6Addr>) {
    let interface = own.iter().find(|own| own.address == local).map(|own| &own.interface);
    let beside = own.iter().filter(|own| own.has_neighbors && Some(&own.interface) == interface);
    let addresses = || [local].into_iter().chain(beside.clone().map(|own| own.address));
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

/// The mask of a network that has one address alone.
fn everything(address: IpAddr) -> IpAddr {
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
    fn addresses_of_the_other_kind_are_those_of_the_same_interface() {
        let own = [
            ("lo", "127.0.0.1", true),
            ("lo", "2001:db8::1", false),
            ("eth0", "10.0.0.200", false),
            ("eth0", "10.0.0.11", true),
            ("eth0", "fe80::11", true),
            ("eth0", "fd00:1::200", false),
            ("eth0", "fd00:1::11", true),
            ("eth1", "10.1.0.11", true),
        ];
        let own = own.map(|(interface, address, has_neighbors)| Own {
            interface: interface.to_owned(),
            address: address.parse().unwrap(),
            has_neighbors,
        });
        let chosen = |local: &str| {
            let (ipv4, ipv6) = choose(&own, local.parse().unwrap());
            [ipv4.map(|address| address.to_string()), ipv6.map(|address| address.to_string())]
        };
        let both = ["10.0.0.11", "fd00:1::11"].map(|address| Some(address.to_owned()));
        assert_eq!(chosen("10.0.0.11"), both);
        assert_eq!(chosen("fd00:1::11"), both);
        assert_eq!(chosen("10.1.0.11"), [Some("10.1.0.11".to_owned()), None]);
    }

    #[test]
    fn machine_knows_its_addresses() {
        let (ipv4, _) = next_hops(Ipv4Addr::LOCALHOST.into()).unwrap();
        assert_eq!(ipv4, Some(Ipv4Addr::LOCALHOST));
    }
}
