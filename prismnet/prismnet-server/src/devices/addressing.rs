//! Addresses and routes of an interface that belongs to a port, as the kernel has them.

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

use super::netlink::{Netlink, each, number};

/// The number by which addresses and routes say that they are from PrismNET.
const MARK: u8 = 80;
/// `struct ifaddrmsg`: the prefix's length at 1, the interface at 4.
const ADDRESS_HEAD_BYTES: usize = 8;
const IFA_LOCAL: u16 = 2;
const IFA_ADDRESS: u16 = 1;
const IFA_PROTO: u16 = 11;
/// `struct rtmsg`: the prefix's length at 1, the protocol at 5.
const ROUTE_HEAD_BYTES: usize = 12;
const RTA_DST: u16 = 1;
const RTA_OIF: u16 = 4;
const RTA_GATEWAY: u16 = 5;

pub(super) fn ip(octets: &[u8]) -> Option<IpAddr> {
    let ipv4 = <[u8; 4]>::try_from(octets).map(IpAddr::from);
    ipv4.or_else(|_| <[u8; 16]>::try_from(octets).map(IpAddr::from)).ok()
}

/// Those addresses of an interface that are from here.
pub(super) fn addresses(kernel: &mut Netlink, interface: u32) -> io::Result<BTreeSet<IpNet>> {
    let mut found = BTreeSet::new();
    kernel.list(RouteNetlinkMessage::GetAddress(AddressMessage::default()), |_, body| {
        found.extend(address_of(interface, body));
    })?;
    Ok(found)
}

/// All addresses with their interfaces.
pub(super) fn all_addresses(kernel: &mut Netlink) -> io::Result<BTreeMap<IpAddr, u32>> {
    let mut found = BTreeMap::new();
    kernel.list(RouteNetlinkMessage::GetAddress(AddressMessage::default()), |_, body| {
        found.extend(read_address(body).map(|(address, interface, _)| (address.addr(), interface)));
    })?;
    Ok(found)
}

fn address_of(interface: u32, body: &[u8]) -> Option<IpNet> {
    read_address(body).filter(|(_, at, is_ours)| *is_ours && *at == interface).map(|(address, ..)| address)
}

/// An address, its interface, and whether it is from here.
fn read_address(body: &[u8]) -> Option<(IpNet, u32, bool)> {
    let (head, attributes) = body.split_first_chunk::<ADDRESS_HEAD_BYTES>()?;
    let (mut address, mut is_ours) = (None, false);
    each(attributes, |kind, data| match kind {
        IFA_LOCAL => address = ip(data),
        IFA_ADDRESS => address = address.or_else(|| ip(data)),
        IFA_PROTO => is_ours = data == [MARK],
        _ => {}
    });
    Some((IpNet::new(address?, head[1]).ok()?, number(&head[4..])?, is_ours))
}

/// Gives an address to an interface. IPv6 does not first ask whether somebody else has it, or the first packets would be lost.
pub(super) fn add_address(kernel: &mut Netlink, interface: u32, address: IpNet) -> io::Result<()> {
    let mut message = address_message(interface, address);
    message.attributes.push(AddressAttribute::Protocol(AddressProtocol::Other(MARK)));
    if address.addr().is_ipv6() {
        message.attributes.push(AddressAttribute::Flags(AddressFlags::Nodad));
    }
    match kernel.order(RouteNetlinkMessage::NewAddress(message), NLM_F_CREATE | NLM_F_EXCL) {
        // Somebody else has given it to the interface, and may keep it.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        added => added,
    }
}

/// Takes an address from an interface.
pub(super) fn remove_address(kernel: &mut Netlink, interface: u32, address: IpNet) -> io::Result<()> {
    kernel.order(RouteNetlinkMessage::DelAddress(address_message(interface, address)), 0)
}

fn address_message(interface: u32, address: IpNet) -> AddressMessage {
    match address {
        IpNet::V4(address) => {
            let message = AddressMessageBuilder::<Ipv4Addr>::new().index(interface);
            message.address(address.addr(), address.prefix_len()).build()
        }
        IpNet::V6(address) => {
            let message = AddressMessageBuilder::<Ipv6Addr>::new().index(interface);
            message.address(address.addr(), address.prefix_len()).build()
        }
    }
}

/// Those routes by an interface that are from here.
pub(super) fn routes(kernel: &mut Netlink, interface: u32) -> io::Result<BTreeMap<IpNet, IpAddr>> {
    let mut found = BTreeMap::new();
    kernel.list(RouteNetlinkMessage::GetRoute(RouteMessage::default()), |_, body| {
        found.extend(route_of(interface, body));
    })?;
    Ok(found)
}

fn route_of(interface: u32, body: &[u8]) -> Option<(IpNet, IpAddr)> {
    let (head, attributes) = body.split_first_chunk::<ROUTE_HEAD_BYTES>()?;
    let (mut destination, mut next_hop, mut by) = (None, None, None);
    each(attributes, |kind, data| match kind {
        RTA_DST => destination = ip(data),
        RTA_OIF => by = number(data),
        RTA_GATEWAY => next_hop = ip(data),
        _ => {}
    });
    let next_hop = next_hop.filter(|_| head[5] == MARK && by == Some(interface))?;
    // A default route has no destination.
    let everywhere: IpAddr = match next_hop {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    Some((IpNet::new(destination.unwrap_or(everywhere), head[1]).ok()?, next_hop))
}

/// Sends what is for some addresses to a neighbour of an interface.
pub(super) fn put_route(kernel: &mut Netlink, interface: u32, to: IpNet, next_hop: IpAddr) -> io::Result<()> {
    let route = route_message(interface, to, next_hop)?;
    kernel.order(RouteNetlinkMessage::NewRoute(route), NLM_F_CREATE | NLM_F_REPLACE)
}

/// Sends what is for some addresses to an interface where everybody is a neighbour.
pub(super) fn put_direct_route(kernel: &mut Netlink, interface: u32, to: IpNet) -> io::Result<()> {
    let route = RouteMessageBuilder::<IpAddr>::new().destination_prefix(to.addr(), to.prefix_len());
    let route = route.map_err(io::Error::other)?.output_interface(interface).scope(RouteScope::Link);
    let route = route.protocol(RouteProtocol::Other(MARK)).build();
    kernel.order(RouteNetlinkMessage::NewRoute(route), NLM_F_CREATE | NLM_F_REPLACE)
}

/// Forgets a route.
pub(super) fn remove_route(
    kernel: &mut Netlink,
    interface: u32,
    to: IpNet,
    next_hop: IpAddr,
) -> io::Result<()> {
    kernel.order(RouteNetlinkMessage::DelRoute(route_message(interface, to, next_hop)?), 0)
}

fn route_message(interface: u32, to: IpNet, next_hop: IpAddr) -> io::Result<RouteMessage> {
    let route = RouteMessageBuilder::<IpAddr>::new().destination_prefix(to.addr(), to.prefix_len());
    let route = route.and_then(|route| route.gateway(next_hop)).map_err(io::Error::other)?;
    // Each interface has a priority of its own, so that several ports in a namespace are not in each other's way. The next hop is a neighbour,
    // whatever addresses the interface has.
    let route = route.output_interface(interface).priority(interface).onlink();
    Ok(route.protocol(RouteProtocol::Other(MARK)).build())
}

#[cfg(test)]
mod tests {
    use rtnetlink::packet_core::Emitable as _;

    use super::*;

    #[test]
    fn addresses_and_routes_are_read_as_they_are_written() {
        for (address, to, next_hop) in
            [("10.0.0.5/24", "0.0.0.0/0", "10.0.0.1"), ("fd00::5/64", "fd01::/48", "fd00::1")]
        {
            let (address, to, next_hop) =
                (address.parse().unwrap(), to.parse().unwrap(), next_hop.parse().unwrap());
            let mut message = address_message(7, address);
            let body = |message: &AddressMessage| {
                let mut body = vec![0; message.buffer_len()];
                message.emit(&mut body);
                body
            };
            // Whoever has given it to the interface has not said that it is from here.
            assert_eq!(address_of(7, &body(&message)), None);
            message.attributes.push(AddressAttribute::Protocol(AddressProtocol::Other(MARK)));
            assert_eq!(
                (address_of(7, &body(&message)), address_of(8, &body(&message))),
                (Some(address), None)
            );
            let message = route_message(7, to, next_hop).unwrap();
            let mut body = vec![0; message.buffer_len()];
            message.emit(&mut body);
            assert_eq!((route_of(7, &body), route_of(8, &body)), (Some((to, next_hop)), None));
        }
    }
}
