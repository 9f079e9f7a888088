//! The node's network interfaces.

use std::{collections::BTreeMap, io, net::IpAddr};

use nix::{ifaddrs::getifaddrs, sys::socket::SockaddrStorage};
use rtnetlink::packet_route::{
    RouteNetlinkMessage::{GetLink, NewLink},
    link::{LinkAttribute, LinkMessage},
};

use crate::netlink;

/// An Ethernet interface.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Interface {
    /// The kernel's interface index.
    pub index: u32,
    /// The interface name, such as `eth0`.
    pub name: String,
    /// The interface's MAC address.
    pub mac: [u8; 6],
    /// True for a physical or paravirtual network card. Software interfaces, such as bridges and veth pairs,
    /// have only limited support for frames sent by XDP.
    pub is_card: bool,
    /// The IP addresses currently assigned.
    pub addresses: Vec<IpAddr>,
}

/// Lists the node's Ethernet interfaces.
///
/// # Errors
/// If `getifaddrs` fails.
pub fn interfaces() -> io::Result<Vec<Interface>> {
    let mut links = Vec::new();
    let mut addresses = BTreeMap::<String, Vec<IpAddr>>::new();
    for entry in getifaddrs()? {
        let Some(address) = entry.address else { continue };
        if let Some(address) = ip(&address) {
            addresses.entry(entry.interface_name).or_default().push(address);
        } else if let Some(link) = address.as_link_addr() {
            links.push((entry.interface_name, link.ifindex(), link.addr()));
        }
    }
    let interface = |(name, index, mac): (String, usize, Option<[u8; 6]>)| {
        Some(Interface {
            index: u32::try_from(index).ok()?,
            // Skip loopback, whose MAC address is all zeros.
            mac: mac.filter(|mac| *mac != [0; 6])?,
            is_card: is_card(u32::try_from(index).ok()?).unwrap_or_default(),
            addresses: addresses.remove(&name).unwrap_or_default(),
            name,
        })
    };
    Ok(links.into_iter().filter_map(interface).collect())
}

/// Software interfaces have a link kind, such as `bridge`. Network cards do not.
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
