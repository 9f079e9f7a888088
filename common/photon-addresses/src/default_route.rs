//! By which address the machine reaches its default route. The kernel's tables say that, so no packet is sent to find out.

use std::{fs, net::IpAddr};

use nix::{ifaddrs::getifaddrs, sys::socket::SockaddrStorage};

/// Routes that refuse packets (`RTF_REJECT`).
const REFUSES: u32 = 0x200;

/// The address, of IPv4 if the machine has a default route for that. `None`: there is no default route.
pub fn find() -> Option<IpAddr> {
    let read = |table: &str| fs::read_to_string(table).unwrap_or_default();
    let (ipv4, ipv6) = (read("/proc/net/route"), read("/proc/net/ipv6_route"));
    let of_ipv4 = interface(&ipv4, route_of_ipv4).and_then(|name| address(name, IpAddr::is_ipv4));
    of_ipv4.or_else(|| interface(&ipv6, route_of_ipv6).and_then(|name| address(name, IpAddr::is_ipv6)))
}

/// A default route: its metric, and its interface.
type Route<'a> = (u32, &'a str);

/// The interface of the default route that is preferred.
fn interface<'a>(table: &'a str, route: impl Fn(&[&'a str]) -> Option<Route<'a>>) -> Option<&'a str> {
    let routes = table.lines().filter_map(|line| route(&line.split_whitespace().collect::<Vec<_>>()));
    routes.min().map(|(_, interface)| interface)
}

fn route_of_ipv4<'a>(fields: &[&'a str]) -> Option<Route<'a>> {
    let [interface, "00000000", _, flags, _, _, metric, "00000000", ..] = fields else { return None };
    is_open(flags).then_some((metric.parse().ok()?, *interface))
}

fn route_of_ipv6<'a>(fields: &[&'a str]) -> Option<Route<'a>> {
    let [destination, "00", _, _, _, metric, _, _, flags, interface] = fields else { return None };
    let is_default = destination.bytes().all(|digit| digit == b'0') && is_open(flags);
    is_default.then_some((u32::from_str_radix(metric, 16).ok()?, *interface))
}

fn is_open(flags: &str) -> bool {
    u32::from_str_radix(flags, 16).is_ok_and(|flags| flags & REFUSES == 0)
}

/// An address of an interface that others can send to.
fn address(interface: &str, is_wanted: impl Fn(&IpAddr) -> bool) -> Option<IpAddr> {
    let known = getifaddrs().ok()?.filter(|known| known.interface_name == interface);
    let mut addresses = known.filter_map(|known| read(&known.address?));
    addresses.find(|address| {
        let is_local = matches!(address, IpAddr::V6(address) if address.is_unicast_link_local());
        !is_local && is_wanted(address)
    })
}

fn read(address: &SockaddrStorage) -> Option<IpAddr> {
    let ipv4 = address.as_sockaddr_in().map(|address| IpAddr::V4(address.ip()));
    ipv4.or_else(|| address.as_sockaddr_in6().map(|address| IpAddr::V6(address.ip())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn preferred_default_route_says_which_interface() {
        let table = "Iface Destination Gateway Flags RefCnt Use Metric Mask MTU Window IRTT\n\
                     wlan0 00000000 0101A8C0 0003 0 0 600 00000000 0 0 0\n\
                     eth0 00000000 010200C0 0003 0 0 100 00000000 0 0 0\n\
                     eth1 00000000 00000000 0200 0 0 0 00000000 0 0 0\n\
                     eth2 000200C0 00000000 0001 0 0 0 00FFFFFF 0 0 0\n";
        assert_eq!(interface(table, route_of_ipv4), Some("eth0"));
        assert_eq!(interface("", route_of_ipv4), None);
    }

    #[test]
    fn default_route_of_ipv6_is_none_that_refuses_packets() {
        let (none, gateway) = ("0".repeat(32), "fd000000000000000000000000000001");
        let refuses = format!("{none} 00 {none} 00 {none} ffffffff 00000001 00000000 00200200 lo\n");
        assert_eq!(interface(&refuses, route_of_ipv6), None);
        let leads = format!("{none} 00 {none} 00 {gateway} 00000400 00000003 00000000 00000003 eth0\n");
        assert_eq!(interface(&(refuses + &leads), route_of_ipv6), Some("eth0"));
    }
}
