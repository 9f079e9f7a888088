//! The network interfaces of the machine.

use std::{collections::BTreeMap, io, net::IpAddr};

use nix::{ifaddrs::getifaddrs, sys::socket::SockaddrStorage};
use rtnetlink::packet_route::{
    RouteNetlinkMessage::{GetLink, NewLink},
    link::{LinkAttribute, LinkMessage},
};

use crate::netlink;

/// An interface on which there is Ethernet.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Interface {
    /// What the kernel calls it.
    pub index: u32,
    /// What people call it.
    pub name: String,
    /// Its own address on Ethernet.
    pub mac: [u8; 6],
    /// It is a network card, also one of a virtual machine. Others, such as bridges and veth pairs, take what XDP sends only under conditions.
    pub is_card: bool,
    /// Those that it has at the moment.
    pub addresses: Vec<IpAddr>,
}

/// All that there are.
///
/// # Errors
/// The kernel does not tell.
pub fn interfaces() -> io::Result<Vec<Interface>> {
    let (mut links, mut addresses) = (Vec::new(), BTreeMap::<String, Vec<IpAddr>>::new());
    for found in getifaddrs()? {
        let Some(address) = found.address else { continue };
        if let Some(address) = ip(&address) {
            addresses.entry(found.interface_name).or_default().push(address);
        } else if let Some(link) = address.as_link_addr() {
            links.push((found.interface_name, link.ifindex(), link.addr()));
        }
    }
    let interface = |(name, index, mac): (String, usize, Option<[u8; 6]>)| {
        Some(Interface {
            index: u32::try_from(index).ok()?,
            // Loopback has none.
            mac: mac.filter(|mac| *mac != [0; 6])?,
            is_card: is_card(u32::try_from(index).ok()?).unwrap_or_default(),
            addresses: addresses.remove(&name).unwrap_or_default(),
            name,
        })
    };
    Ok(links.into_iter().filter_map(interface).collect())
}

/// What the kernel makes itself is of some kind, such as `bridge`. A card has none.
fn is_card(index: u32) -> io::Result<bool> {
    let mut query = LinkMessage::default();
    query.header.index = index;
    let Some(NewLink(link)) = netlink::request(GetLink(query), 0)?.pop() else { return Ok(false) };
    Ok(!link.attributes.iter().any(|attribute| matches!(attribute, LinkAttribute::LinkInfo(_))))
}

fn ip(address: &SockaddrStorage) -> Option<IpAddr> {
    let ipv4 = address.as_sockaddr_in().map(|address| IpAddr::V4(address.ip()));
    ipv4.or_else(|| address.as_sockaddr_in6().map(|address| IpAddr::V6(address.ip())))
}
