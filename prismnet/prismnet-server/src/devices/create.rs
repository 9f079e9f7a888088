//! Creates network interfaces.

use std::{io, os::fd::RawFd};

use prismnet_fabric::Mac;
use rtnetlink::{
    LinkMessageBuilder, LinkUnspec, LinkVlan, LinkVxlan,
    packet_core::{NLM_F_CREATE, NLM_F_EXCL},
    packet_route::{
        RouteNetlinkMessage,
        link::{
            AfSpecInet6, AfSpecUnspec, In6AddrGenMode, InfoData, InfoKind, InfoVeth, LinkAttribute,
            LinkMessage,
        },
    },
};

use super::{links::Link, netlink::Netlink};
use crate::plan::LocalPort;

/// Creates a port's veth pair, with the peer in a network namespace. Fails with
/// [`io::ErrorKind::AlreadyExists`] if the namespace has an interface of that name.
pub(super) fn veth_pair(
    netlink: &mut Netlink,
    plug: &LocalPort,
    (namespace, interface): (RawFd, &str),
    link_group: u32,
) -> io::Result<()> {
    let mtu = u32::from(plug.mtu);
    let peer = LinkUnspec::new_with_name(interface).address(plug.mac.0.to_vec()).mtu(mtu);
    let peer = InfoData::Veth(vec![InfoVeth::Peer(peer.setns_by_fd(namespace).build())]);
    let host_end =
        LinkMessageBuilder::<LinkUnspec>::new_with_info_kind(InfoKind::Veth).name(plug.device.as_str());
    create(netlink, host_end.mtu(mtu).link_group(link_group).set_info_data(peer).build())
}

/// Creates the VXLAN device. The program sets each packet's destination, so the device neither learns nor
/// floods.
pub(super) fn overlay(
    netlink: &mut Netlink,
    name: &str,
    port: u16,
    mtu: u32,
    link_group: u32,
) -> io::Result<()> {
    let link = LinkMessageBuilder::<LinkVxlan>::new(name).collect_metadata(true).port(port);
    let link = link.learning(false).udp_zero_csum6_rx(true);
    create(netlink, link.mtu(mtu).link_group(link_group).build())
}

/// Creates the veth pair to the guest services namespace, which does not use ARP. Both ends have the same MAC
/// address, so each accepts the other's frames.
pub(super) fn services_link(
    netlink: &mut Netlink,
    name: &str,
    namespace: RawFd,
    mtu: u32,
    link_group: u32,
) -> io::Result<()> {
    let mac = Mac::NETWORK.0.to_vec();
    let peer = LinkMessageBuilder::<LinkUnspec>::default().address(mac.clone()).mtu(mtu);
    let peer = InfoData::Veth(vec![InfoVeth::Peer(peer.setns_by_fd(namespace).build())]);
    let host_end =
        LinkMessageBuilder::<LinkUnspec>::new_with_info_kind(InfoKind::Veth).name(name).address(mac);
    create(netlink, host_end.mtu(mtu).link_group(link_group).set_info_data(peer).build())
}

/// Creates a VLAN interface on `parent`.
pub(super) fn vlan(
    netlink: &mut Netlink,
    name: &str,
    (parent, id): (u32, u16),
    link_group: u32,
) -> io::Result<()> {
    create(netlink, LinkVlan::new(name, parent, id).link_group(link_group).build())
}

pub(super) fn create(netlink: &mut Netlink, link: LinkMessage) -> io::Result<()> {
    netlink.execute(RouteNetlinkMessage::NewLink(link), NLM_F_CREATE | NLM_F_EXCL)
}

/// Moves a new interface into our link group, sets its MTU and disables IPv6 address generation on it.
/// Returns its new state.
pub(super) fn adopt(netlink: &mut Netlink, name: &str, mtu: u32, link_group: u32) -> io::Result<Link> {
    let link = Link::find(netlink, name)?;
    let message = LinkUnspec::new_with_ifindex(link.index).link_group(link_group).mtu(mtu).build();
    netlink.execute(RouteNetlinkMessage::SetLink(message), 0)?;
    // Otherwise the host would send neighbour and router solicitations to guests.
    let no_generation = AfSpecUnspec::Inet6(vec![AfSpecInet6::AddrGenMode(In6AddrGenMode::None)]);
    let attribute = LinkAttribute::AfSpecUnspec(vec![no_generation]);
    let message = LinkUnspec::new_with_ifindex(link.index).append_attribute(attribute).build();
    match netlink.execute(RouteNetlinkMessage::SetLink(message), 0) {
        // A kernel without IPv6 sends none anyway.
        Err(error) if error.raw_os_error() != Some(nix::libc::EAFNOSUPPORT) => Err(error),
        _ => Ok(Link { group: link_group, mtu, ..link }),
    }
}
