//! Finds the node's address on the interface of its default route. Reads the kernel's routing tables, so no
//! packet is sent.

use std::{fs, net::IpAddr};

use nix::{ifaddrs::getifaddrs, sys::socket::SockaddrStorage};

/// The flag of routes that reject packets.
const RTF_REJECT: u32 = 0x200;

/// Returns the address of the default route's interface, preferring IPv4, or `None` without a default route.
pub fn find() -> Option<IpAddr> {
    let [ipv4_table, ipv6_table] = read_tables();
    let ipv4_address = default_interface(&ipv4_table, parse_ipv4_default_route)
        .and_then(|name| interface_address(name, IpAddr::is_ipv4));
    ipv4_address.or_else(|| {
        default_interface(&ipv6_table, parse_ipv6_default_route)
            .and_then(|name| interface_address(name, IpAddr::is_ipv6))
    })
}

/// Returns the interface of the default route, preferring IPv4, and its gateway if it has one.
pub fn gateway() -> Option<(String, Option<IpAddr>)> {
    let [ipv4_table, ipv6_table] = read_tables();
    let ipv4_route = best_route(&ipv4_table, parse_ipv4_default_route);
    let (_, interface, gateway) = ipv4_route.or_else(|| best_route(&ipv6_table, parse_ipv6_default_route))?;
    Some((interface.to_owned(), Some(gateway).filter(|gateway| !gateway.is_unspecified())))
}

fn read_tables() -> [String; 2] {
    ["/proc/net/route", "/proc/net/ipv6_route"].map(|table| fs::read_to_string(table).unwrap_or_default())
}

/// The metric, interface and gateway of a default route.
type Route<'a> = (u32, &'a str, IpAddr);

fn best_route<'a>(
    table: &'a str,
    parse_route: impl Fn(&[&'a str]) -> Option<Route<'a>>,
) -> Option<Route<'a>> {
    table.lines().filter_map(|line| parse_route(&line.split_whitespace().collect::<Vec<_>>())).min()
}

/// Returns the interface of the default route with the lowest metric.
fn default_interface<'a>(
    table: &'a str,
    parse_route: impl Fn(&[&'a str]) -> Option<Route<'a>>,
) -> Option<&'a str> {
    best_route(table, parse_route).map(|(_, interface, _)| interface)
}

fn parse_ipv4_default_route<'a>(fields: &[&'a str]) -> Option<Route<'a>> {
    let [interface, "00000000", gateway, flags, _, _, metric, "00000000", ..] = fields else { return None };
    // The kernel prints the bytes of the address as a native number.
    let gateway = u32::from_str_radix(gateway, 16).ok()?.to_ne_bytes();
    is_usable(flags).then_some((metric.parse().ok()?, *interface, gateway.into()))
}

fn parse_ipv6_default_route<'a>(fields: &[&'a str]) -> Option<Route<'a>> {
    let [destination, "00", _, _, gateway, metric, _, _, flags, interface] = fields else { return None };
    let is_default = destination.bytes().all(|digit| digit == b'0') && is_usable(flags);
    let gateway = u128::from_str_radix(gateway, 16).ok()?.to_be_bytes();
    is_default.then_some((u32::from_str_radix(metric, 16).ok()?, *interface, gateway.into()))
}

fn is_usable(flags: &str) -> bool {
    u32::from_str_radix(flags, 16).is_ok_and(|flags| flags & RTF_REJECT == 0)
}

/// Returns an address of the interface, skipping IPv6 link-local addresses.
fn interface_address(interface: &str, matches_family: impl Fn(&IpAddr) -> bool) -> Option<IpAddr> {
    let entries = getifaddrs().ok()?.filter(|entry| entry.interface_name == interface);
    let mut addresses = entries.filter_map(|entry| to_ip_addr(&entry.address?));
    addresses.find(|address| {
        let is_link_local = matches!(address, IpAddr::V6(address) if address.is_unicast_link_local());
        !is_link_local && matches_family(address)
    })
}

fn to_ip_addr(address: &SockaddrStorage) -> Option<IpAddr> {
    let ipv4 = address.as_sockaddr_in().map(|address| IpAddr::V4(address.ip()));
    ipv4.or_else(|| address.as_sockaddr_in6().map(|address| IpAddr::V6(address.ip())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_route_with_lowest_metric_wins() {
        let table = "Iface Destination Gateway Flags RefCnt Use Metric Mask MTU Window IRTT\n\
                     wlan0 00000000 0101A8C0 0003 0 0 600 00000000 0 0 0\n\
                     eth0 00000000 010200C0 0003 0 0 100 00000000 0 0 0\n\
                     eth1 00000000 00000000 0200 0 0 0 00000000 0 0 0\n\
                     eth2 000200C0 00000000 0001 0 0 0 00FFFFFF 0 0 0\n";
        assert_eq!(default_interface(table, parse_ipv4_default_route), Some("eth0"));
        assert_eq!(default_interface("", parse_ipv4_default_route), None);
    }

    #[test]
    fn ipv6_reject_route_is_ignored() {
        let zeros = "0".repeat(32);
        let gateway = "fd000000000000000000000000000001";
        let reject_route = format!("{zeros} 00 {zeros} 00 {zeros} ffffffff 00000001 00000000 00200200 lo\n");
        assert_eq!(default_interface(&reject_route, parse_ipv6_default_route), None);
        let gateway_route =
            format!("{zeros} 00 {zeros} 00 {gateway} 00000400 00000003 00000000 00000003 eth0\n");
        assert_eq!(
            default_interface(&(reject_route + &gateway_route), parse_ipv6_default_route),
            Some("eth0")
        );
    }
}
