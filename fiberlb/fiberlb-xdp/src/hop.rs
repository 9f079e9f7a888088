//! Ethernet next hops of members.
//!
//! The program could ask the kernel itself, but only on machines that forward packets for everybody. So it is told.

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

/// The way to a neighbour.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hop {
    /// Its address on Ethernet.
    pub to: [u8; 6],
    /// Ours.
    pub from: [u8; 6],
    /// What the kernel calls the interface.
    pub interface: u32,
}

impl Hop {
    /// The way to an address, over a router if need be. `None`: the address is the machine's own, is not on Ethernet, or nobody has answered yet;
    /// the kernel then asks, so that it is worth to try again.
    ///
    /// # Errors
    /// There is no way.
    pub fn find(address: IpAddr, interfaces: &[Interface]) -> io::Result<Option<Self>> {
        let Some((index, next)) = route(address)? else { return Ok(None) };
        let Some(interface) = interfaces.iter().find(|interface| interface.index == index) else {
            return Ok(None);
        };
        let mut query = NeighbourMessage::default();
        (query.header.family, query.header.ifindex, query.header.state) =
            (next.into(), index, NeighbourState::None);
        query.attributes.push(NeighbourAttribute::Destination(next.into()));
        let known = match netlink::request(GetNeighbour(query.clone()), 0).map(|mut found| found.pop()) {
            Ok(Some(NewNeighbour(known))) => known,
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => query.clone(),
        };
        // Nobody but us knows that packets go there. Without this, the kernel would forget the neighbour, or not notice that it has moved.
        if known.header.state != NeighbourState::Reachable {
            query.header.flags = NeighbourFlags::Use;
            netlink::request(NewNeighbour(query), NLM_F_CREATE)?;
        }
        let to = known.attributes.into_iter().find_map(|attribute| match attribute {
            NeighbourAttribute::LinkLayerAddress(mac) => Some(mac),
            _ => None,
        });
        let to = to.and_then(|mac| mac.try_into().ok()).filter(|mac| *mac != [0; 6]);
        Ok(to.map(|to| Self { to, from: interface.mac, interface: index }))
    }
}

/// The interface by which packets leave for an address, and who gets them there. `None`: they stay here.
fn route(address: IpAddr) -> io::Result<Option<(u32, IpAddr)>> {
    let mut query = RouteMessage::default();
    query.header.address_family = address.into();
    query.header.destination_prefix_length = if address.is_ipv4() { 32 } else { 128 };
    query.attributes.push(RouteAttribute::Destination(address.into()));
    let Some(NewRoute(route)) = netlink::request(GetRoute(query), 0)?.pop() else { return Ok(None) };
    Ok(leaving(&route, address))
}

fn leaving(route: &RouteMessage, address: IpAddr) -> Option<(u32, IpAddr)> {
    let (mut index, mut next) = (None, address);
    for attribute in &route.attributes {
        match *attribute {
            RouteAttribute::Oif(found) => index = Some(found),
            RouteAttribute::Gateway(RouteAddress::Inet(ip)) | RouteAttribute::Via(RouteVia::Inet(ip)) => {
                next = ip.into()
            }
            RouteAttribute::Gateway(RouteAddress::Inet6(ip)) | RouteAttribute::Via(RouteVia::Inet6(ip)) => {
                next = ip.into()
            }
            _ => {}
        }
    }
    (route.header.kind == RouteType::Unicast).then_some((index?, next))
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use super::*;

    fn answer(kind: RouteType, gateway: Option<RouteAttribute>) -> RouteMessage {
        let mut route = RouteMessage::default();
        route.header.kind = kind;
        route.attributes.extend([RouteAttribute::Oif(3)].into_iter().chain(gateway));
        route
    }

    #[test]
    fn packets_go_to_the_member_or_its_router() {
        let member: IpAddr = "10.0.0.5".parse().unwrap();
        assert_eq!(leaving(&answer(RouteType::Unicast, None), member), Some((3, member)));
        let router =
            answer(RouteType::Unicast, Some(RouteAttribute::Gateway(IpAddr::from([10, 0, 0, 1]).into())));
        assert_eq!(leaving(&router, member), Some((3, "10.0.0.1".parse().unwrap())));

        let other =
            answer(RouteType::Unicast, Some(RouteAttribute::Via(RouteVia::Inet6(Ipv6Addr::LOCALHOST))));
        assert_eq!(leaving(&other, member), Some((3, Ipv6Addr::LOCALHOST.into())));
    }

    #[test]
    fn packets_for_the_machine_itself_go_nowhere() {
        assert_eq!(leaving(&answer(RouteType::Local, None), "10.0.0.5".parse().unwrap()), None);
        assert_eq!(Hop::find(Ipv4Addr::LOCALHOST.into(), &[]).unwrap(), None);
    }
}
