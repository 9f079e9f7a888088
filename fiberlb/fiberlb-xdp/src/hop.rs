//! Ethernet next hops of members.
//!
//! The program could look them up itself only on nodes with IP forwarding enabled, so they are resolved here
//! and written to its maps.

use std::{io, net::IpAddr};

use rtnetlink::{
    packet_core::NLM_F_CREATE,
    packet_route::{
        RouteNetlinkMessage::{GetNeighbour, GetRoute, NewNeighbour, NewRoute},
        neighbour::{NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState},
        route::{RouteAddress, RouteAttribute, RouteMessage, RouteType, RouteVia},
    },
};

use crate::{Interface, netlink};

/// The Ethernet next hop towards an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hop {
    /// The MAC address of the next hop.
    pub to: [u8; 6],
    /// The MAC address of the egress interface.
    pub from: [u8; 6],
    /// The index of the egress interface.
    pub interface: u32,
}

impl Hop {
    /// Looks up the next hop to `address`, which may be a router.
    ///
    /// Returns `None` if the address is local, is not reached over Ethernet, or has no resolved neighbour
    /// yet. In the last case this triggers resolution, so the caller should retry.
    ///
    /// # Errors
    /// If there is no route to `address`, or a netlink request fails.
    pub fn find(address: IpAddr, interfaces: &[Interface]) -> io::Result<Option<Self>> {
        let Some((index, next_hop)) = lookup_route(address)? else { return Ok(None) };
        let Some(interface) = interfaces.iter().find(|interface| interface.index == index) else {
            return Ok(None);
        };
        let mut query = NeighbourMessage::default();
        query.header.family = next_hop.into();
        query.header.ifindex = index;
        query.header.state = NeighbourState::None;
        query.attributes.push(NeighbourAttribute::Destination(next_hop.into()));
        let neighbour =
            match netlink::request(GetNeighbour(query.clone()), 0).map(|mut messages| messages.pop()) {
                Ok(Some(NewNeighbour(neighbour))) => neighbour,
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => query.clone(),
            };
        // The program's packets bypass the neighbour table. Mark the entry as used, so that the kernel keeps
        // it and detects a changed MAC address.
        if neighbour.header.state != NeighbourState::Reachable {
            query.header.flags = NeighbourFlags::Use;
            netlink::request(NewNeighbour(query), NLM_F_CREATE)?;
        }
        let to = neighbour.attributes.into_iter().find_map(|attribute| match attribute {
            NeighbourAttribute::LinkLayerAddress(mac) => Some(mac),
            _ => None,
        });
        let to = to.and_then(|mac| mac.try_into().ok()).filter(|mac| *mac != [0; 6]);
        Ok(to.map(|to| Self { to, from: interface.mac, interface: index }))
    }
}

/// The egress interface index and next hop address for `address`. `None` if the route is not unicast, as for
/// a local address.
fn lookup_route(address: IpAddr) -> io::Result<Option<(u32, IpAddr)>> {
    let mut query = RouteMessage::default();
    query.header.address_family = address.into();
    query.header.destination_prefix_length = if address.is_ipv4() { 32 } else { 128 };
    query.attributes.push(RouteAttribute::Destination(address.into()));
    let Some(NewRoute(route)) = netlink::request(GetRoute(query), 0)?.pop() else { return Ok(None) };
    Ok(parse_egress(&route, address))
}

fn parse_egress(route: &RouteMessage, address: IpAddr) -> Option<(u32, IpAddr)> {
    let mut index = None;
    let mut next_hop = address;
    for attribute in &route.attributes {
        match *attribute {
            RouteAttribute::Oif(oif) => index = Some(oif),
            RouteAttribute::Gateway(RouteAddress::Inet(ip)) | RouteAttribute::Via(RouteVia::Inet(ip)) => {
                next_hop = ip.into()
            }
            RouteAttribute::Gateway(RouteAddress::Inet6(ip)) | RouteAttribute::Via(RouteVia::Inet6(ip)) => {
                next_hop = ip.into()
            }
            _ => {}
        }
    }
    (route.header.kind == RouteType::Unicast).then_some((index?, next_hop))
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use super::*;

    fn route_message(kind: RouteType, gateway: Option<RouteAttribute>) -> RouteMessage {
        let mut route = RouteMessage::default();
        route.header.kind = kind;
        route.attributes.extend([RouteAttribute::Oif(3)].into_iter().chain(gateway));
        route
    }

    #[test]
    fn next_hop_is_member_or_gateway() {
        let member: IpAddr = "10.0.0.5".parse().unwrap();
        assert_eq!(parse_egress(&route_message(RouteType::Unicast, None), member), Some((3, member)));
        let router = route_message(
            RouteType::Unicast,
            Some(RouteAttribute::Gateway(IpAddr::from([10, 0, 0, 1]).into())),
        );
        assert_eq!(parse_egress(&router, member), Some((3, "10.0.0.1".parse().unwrap())));

        let other = route_message(
            RouteType::Unicast,
            Some(RouteAttribute::Via(RouteVia::Inet6(Ipv6Addr::LOCALHOST))),
        );
        assert_eq!(parse_egress(&other, member), Some((3, Ipv6Addr::LOCALHOST.into())));
    }

    #[test]
    fn local_address_has_no_next_hop() {
        assert_eq!(parse_egress(&route_message(RouteType::Local, None), "10.0.0.5".parse().unwrap()), None);
        assert_eq!(Hop::find(Ipv4Addr::LOCALHOST.into(), &[]).unwrap(), None);
    }
}
