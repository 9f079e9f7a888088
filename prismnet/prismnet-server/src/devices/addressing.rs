//! Reads and changes the addresses and routes of a port's interface.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use ipnet::IpNet;
use rtnetlink::{
    AddressMessageBuilder, RouteMessageBuilder,
    packet_core::{NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE},
    packet_route::{
        RouteNetlinkMessage,
        address::{AddressAttribute, AddressFlags, AddressMessage, AddressProtocol},
        route::{RouteMessage, RouteProtocol, RouteScope},
    },
};

use super::netlink::{Netlink, for_each_attribute, parse_u32};

/// The protocol number that marks addresses and routes as PrismNET's.
const PRISMNET_PROTOCOL: u8 = 80;
/// The size of `struct ifaddrmsg`, which has the prefix length at offset 1 and the interface at 4.
const ADDRESS_HEAD_BYTES: usize = 8;
const IFA_LOCAL: u16 = 2;
const IFA_ADDRESS: u16 = 1;
const IFA_PROTO: u16 = 11;
/// The size of `struct rtmsg`, which has the prefix length at offset 1 and the protocol at 5.
const ROUTE_HEAD_BYTES: usize = 12;
const RTA_DST: u16 = 1;
const RTA_OIF: u16 = 4;
const RTA_GATEWAY: u16 = 5;

pub(super) fn parse_ip(octets: &[u8]) -> Option<IpAddr> {
    let ipv4 = <[u8; 4]>::try_from(octets).map(IpAddr::from);
    ipv4.or_else(|_| <[u8; 16]>::try_from(octets).map(IpAddr::from)).ok()
}

/// Lists the addresses that PrismNET added to an interface.
pub(super) fn addresses(netlink: &mut Netlink, interface: u32) -> io::Result<BTreeSet<IpNet>> {
    let mut addresses = BTreeSet::new();
    netlink.dump(RouteNetlinkMessage::GetAddress(AddressMessage::default()), |_, body| {
        addresses.extend(parse_managed_address(interface, body));
    })?;
    Ok(addresses)
}

/// Lists all addresses with their interface indexes.
pub(super) fn all_addresses(netlink: &mut Netlink) -> io::Result<BTreeMap<IpAddr, u32>> {
    let mut addresses = BTreeMap::new();
    netlink.dump(RouteNetlinkMessage::GetAddress(AddressMessage::default()), |_, body| {
        addresses.extend(parse_address(body).map(|(address, interface, _)| (address.addr(), interface)));
    })?;
    Ok(addresses)
}

fn parse_managed_address(interface: u32, body: &[u8]) -> Option<IpNet> {
    parse_address(body)
        .filter(|(_, index, is_managed)| *is_managed && *index == interface)
        .map(|(address, ..)| address)
}

/// Parses an address, its interface index, and whether PrismNET added it.
fn parse_address(body: &[u8]) -> Option<(IpNet, u32, bool)> {
    let (header, attributes) = body.split_first_chunk::<ADDRESS_HEAD_BYTES>()?;
    let mut address = None;
    let mut is_managed = false;
    for_each_attribute(attributes, |kind, data| match kind {
        IFA_LOCAL => address = parse_ip(data),
        IFA_ADDRESS => address = address.or_else(|| parse_ip(data)),
        IFA_PROTO => is_managed = data == [PRISMNET_PROTOCOL],
        _ => {}
    });
    Some((IpNet::new(address?, header[1]).ok()?, parse_u32(&header[4..])?, is_managed))
}

/// Adds an address to an interface. Skips IPv6 duplicate address detection, which would lose the first
/// packets.
pub(super) fn add_address(netlink: &mut Netlink, interface: u32, address: IpNet) -> io::Result<()> {
    let mut message = address_message(interface, address);
    message.attributes.push(AddressAttribute::Protocol(AddressProtocol::Other(PRISMNET_PROTOCOL)));
    if address.addr().is_ipv6() {
        message.attributes.push(AddressAttribute::Flags(AddressFlags::NoDad));
    }
    match netlink.execute(RouteNetlinkMessage::NewAddress(message), NLM_F_CREATE | NLM_F_EXCL) {
        // The address was added externally. Leave it unmarked, so that it is never removed.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        result => result,
    }
}

pub(super) fn remove_address(netlink: &mut Netlink, interface: u32, address: IpNet) -> io::Result<()> {
    netlink.execute(RouteNetlinkMessage::DelAddress(address_message(interface, address)), 0)
}

fn address_message(interface: u32, address: IpNet) -> AddressMessage {
    match address {
        IpNet::V4(address) => {
            let message = AddressMessageBuilder::<Ipv4Addr>::new().ifindex(interface);
            message.address(address.addr(), address.prefix_len()).build()
        }
        IpNet::V6(address) => {
            let message = AddressMessageBuilder::<Ipv6Addr>::new().ifindex(interface);
            message.address(address.addr(), address.prefix_len()).build()
        }
    }
}

/// Lists the routes that PrismNET added through an interface.
pub(super) fn routes(netlink: &mut Netlink, interface: u32) -> io::Result<BTreeMap<IpNet, IpAddr>> {
    let mut routes = BTreeMap::new();
    netlink.dump(RouteNetlinkMessage::GetRoute(RouteMessage::default()), |_, body| {
        routes.extend(parse_managed_route(interface, body));
    })?;
    Ok(routes)
}

fn parse_managed_route(interface: u32, body: &[u8]) -> Option<(IpNet, IpAddr)> {
    let (header, attributes) = body.split_first_chunk::<ROUTE_HEAD_BYTES>()?;
    let mut destination = None;
    let mut next_hop = None;
    let mut output_interface = None;
    for_each_attribute(attributes, |kind, data| match kind {
        RTA_DST => destination = parse_ip(data),
        RTA_OIF => output_interface = parse_u32(data),
        RTA_GATEWAY => next_hop = parse_ip(data),
        _ => {}
    });
    let next_hop =
        next_hop.filter(|_| header[5] == PRISMNET_PROTOCOL && output_interface == Some(interface))?;
    // A default route has no destination.
    let unspecified: IpAddr = match next_hop {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    Some((IpNet::new(destination.unwrap_or(unspecified), header[1]).ok()?, next_hop))
}

/// Adds or replaces a route through a gateway.
pub(super) fn put_route(
    netlink: &mut Netlink,
    interface: u32,
    to: IpNet,
    next_hop: IpAddr,
) -> io::Result<()> {
    let route = route_message(interface, to, next_hop);
    netlink.execute(RouteNetlinkMessage::NewRoute(route), NLM_F_CREATE | NLM_F_REPLACE)
}

/// Adds or replaces an on-link route.
pub(super) fn put_direct_route(netlink: &mut Netlink, interface: u32, to: IpNet) -> io::Result<()> {
    let route = RouteMessageBuilder::<IpAddr>::new_static().destination_prefix(to.addr(), to.prefix_len());
    let route = route.output_interface(interface).scope(RouteScope::Link);
    let route = route.protocol(RouteProtocol::Other(PRISMNET_PROTOCOL)).build();
    netlink.execute(RouteNetlinkMessage::NewRoute(route), NLM_F_CREATE | NLM_F_REPLACE)
}

pub(super) fn remove_route(
    netlink: &mut Netlink,
    interface: u32,
    to: IpNet,
    next_hop: IpAddr,
) -> io::Result<()> {
    netlink.execute(RouteNetlinkMessage::DelRoute(route_message(interface, to, next_hop)), 0)
}

fn route_message(interface: u32, to: IpNet, next_hop: IpAddr) -> RouteMessage {
    let route = RouteMessageBuilder::<IpAddr>::new_static().destination_prefix(to.addr(), to.prefix_len());
    let route = route.gateway(next_hop);
    // Use the interface index as the metric, so that the routes of several ports in a namespace do not
    // collide. `onlink` makes the next hop valid regardless of the interface's addresses.
    let route = route.output_interface(interface).priority(interface).onlink();
    route.protocol(RouteProtocol::Other(PRISMNET_PROTOCOL)).build()
}

#[cfg(test)]
mod tests {
    use rtnetlink::packet_core::Emitable as _;

    use super::*;

    #[test]
    fn addresses_and_routes_round_trip() {
        for (address, to, next_hop) in
            [("10.0.0.5/24", "0.0.0.0/0", "10.0.0.1"), ("fd00::5/64", "fd01::/48", "fd00::1")]
        {
            let address = address.parse().unwrap();
            let to = to.parse().unwrap();
            let next_hop = next_hop.parse().unwrap();
            let mut message = address_message(7, address);
            let body = |message: &AddressMessage| {
                let mut body = Vec::new();
                message.emit(&mut body).unwrap();
                body
            };
            // An address without the protocol mark is not PrismNET's.
            assert_eq!(parse_managed_address(7, &body(&message)), None);
            message.attributes.push(AddressAttribute::Protocol(AddressProtocol::Other(PRISMNET_PROTOCOL)));
            assert_eq!(
                (parse_managed_address(7, &body(&message)), parse_managed_address(8, &body(&message))),
                (Some(address), None)
            );
            let message = route_message(7, to, next_hop);
            let mut body = Vec::new();
            message.emit(&mut body).unwrap();
            assert_eq!(
                (parse_managed_route(7, &body), parse_managed_route(8, &body)),
                (Some((to, next_hop)), None)
            );
        }
    }
}
