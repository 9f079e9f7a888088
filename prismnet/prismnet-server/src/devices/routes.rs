//! Reads the node's routing tables to find its own addresses and its other networks.

use std::{
    collections::BTreeSet,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use ipnet::IpNet;
use nix::libc::{
    AF_INET, AF_INET6, RT_TABLE_MAIN, RTA_DST, RTA_MULTIPATH, RTA_OIF, RTA_PRIORITY, RTN_ANYCAST,
    RTN_BROADCAST, RTN_LOCAL, RTN_UNICAST,
};
use photon_addresses::link::is_routable;
use rtnetlink::packet_route::{RouteNetlinkMessage, route::RouteMessage};

use super::{
    addressing::parse_ip,
    netlink::{Netlink, for_each_attribute, parse_u32},
};
use crate::{metadata::isolation::Exposure, plan::hosts::NAT_HOST};

/// A node with more prefixes publishes wider ones.
const PREFIXES_MAX: usize = 4_096;
/// The size of `struct rtnexthop`.
const NEXT_HOP_BYTES: usize = 8;

#[derive(Debug)]
pub(super) struct Route {
    pub(super) destination: IpNet,
    pub(super) interfaces: Vec<u32>,
    pub(super) kind: u8,
    is_main: bool,
    metric: u32,
}

/// The routes of all tables, without loopback, link-local and multicast destinations.
pub(super) fn read(netlink: &mut Netlink) -> io::Result<Vec<Route>> {
    let mut routes = Vec::new();
    netlink
        .dump(RouteNetlinkMessage::GetRoute(RouteMessage::default()), |_, body| routes.extend(parse(body)))?;
    Ok(routes)
}

fn parse(body: &[u8]) -> Option<Route> {
    // `struct rtmsg`
    let (&[family, bits, _, _, table, _, _, kind, ..], attributes) = body.split_first_chunk::<12>()?;
    let mut address: IpAddr = match i32::from(family) {
        AF_INET => Ipv4Addr::UNSPECIFIED.into(),
        AF_INET6 => Ipv6Addr::UNSPECIFIED.into(),
        _ => return None,
    };
    let mut interfaces = Vec::new();
    let mut metric = 0;
    for_each_attribute(attributes, |attribute, mut data| match attribute {
        RTA_DST => address = parse_ip(data).unwrap_or(address),
        RTA_OIF => interfaces.extend(parse_u32(data)),
        RTA_PRIORITY => metric = parse_u32(data).unwrap_or_default(),
        RTA_MULTIPATH => {
            while let Some(hop) = data.first_chunk::<NEXT_HOP_BYTES>() {
                interfaces.extend(parse_u32(&hop[4..]));
                let length = usize::from(u16::from_ne_bytes([hop[0], hop[1]]));
                data = data.get(length.max(NEXT_HOP_BYTES)..).unwrap_or_default();
            }
        }
        _ => {}
    });
    let destination = IpNet::new(address, bits).ok()?;
    let route = Route { destination, interfaces, kind, is_main: table == RT_TABLE_MAIN, metric };
    (is_routable(address) && !address.is_multicast()).then_some(route)
}

/// VPNs override the default route with two halves.
fn is_default(route: &Route) -> bool {
    route.destination.prefix_len() <= 1
}

/// Returns the interfaces of the best default route.
pub(super) fn default_interfaces(routes: &[Route]) -> &[u32] {
    let defaults =
        routes.iter().filter(|route| is_default(route) && route.is_main && route.kind == RTN_UNICAST);
    // NAT follows the IPv4 route. Of several, the others are backups, often on a management network.
    let best = defaults.min_by_key(|route| (route.destination.addr().is_ipv6(), route.metric));
    best.map(|route| route.interfaces.as_slice()).unwrap_or_default()
}

/// Returns the interface of the best IPv6 default route.
pub(super) fn ipv6_default_interface(routes: &[Route]) -> Option<u32> {
    let defaults =
        routes.iter().filter(|route| is_default(route) && route.is_main && route.kind == RTN_UNICAST);
    let best = defaults.filter(|route| route.destination.addr().is_ipv6()).min_by_key(|route| route.metric);
    best?.interfaces.first().copied()
}

/// Classifies routes, given the interfaces of the uplink.
pub(super) fn exposure(routes: &[Route], uplinks: &[u32]) -> Exposure {
    let nat_link = IpNet::new_assert(NAT_HOST, 30);
    let mut local = Vec::new();
    let mut networks = Vec::new();
    let mut uplink_networks = Vec::new();
    for route in routes.iter().filter(|route| !is_default(route) && !nat_link.contains(&route.destination)) {
        let is_uplink = route.interfaces.iter().any(|interface| uplinks.contains(interface));
        match route.kind {
            RTN_LOCAL | RTN_BROADCAST | RTN_ANYCAST => local.push(route.destination),
            RTN_UNICAST if is_uplink => uplink_networks.push(route.destination),
            RTN_UNICAST => networks.push(route.destination),
            _ => {}
        }
    }
    Exposure {
        local: summarize(local),
        networks: summarize(networks),
        uplink_networks: summarize(uplink_networks),
        ..Exposure::default()
    }
}

/// Returns at most [`PREFIXES_MAX`] prefixes that cover the given ones.
fn summarize(mut prefixes: Vec<IpNet>) -> BTreeSet<IpNet> {
    loop {
        prefixes = IpNet::aggregate(&prefixes);
        if prefixes.len() <= PREFIXES_MAX {
            return prefixes.into_iter().collect();
        }
        for prefix in &mut prefixes {
            *prefix = prefix.supernet().unwrap_or(*prefix);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backup_default_route_does_not_make_an_uplink() {
        let routes =
            [("0.0.0.0/0", 3, 200), ("0.0.0.0/0", 2, 100), ("192.0.2.0/24", 2, 0), ("172.30.0.0/24", 3, 0)];
        let routes = routes.map(|(destination, interface, metric)| Route {
            destination: destination.parse().unwrap(),
            interfaces: vec![interface],
            kind: RTN_UNICAST,
            is_main: true,
            metric,
        });
        assert_eq!(default_interfaces(&routes), [2]);
        assert!(default_interfaces(&routes[2..]).is_empty());
        assert_eq!(exposure(&routes, &[2]).networks, [routes[3].destination].into());
        assert_eq!(exposure(&routes, &[2]).uplink_networks, [routes[2].destination].into());
        assert_eq!(exposure(&routes, &[]).networks.len(), 2);
    }
}
