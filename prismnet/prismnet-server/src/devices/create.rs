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
use crate::plan::Plug;

/// The machine's end of a port, and the other one in a network namespace. Fails with [`io::ErrorKind::AlreadyExists`] if that has an interface of the
/// same name.
pub(super) fn pair(
    kernel: &mut Netlink,
    plug: &Plug,
    (namespace, interface): (RawFd, &str),
    mark: u32,
) -> io::Result<()> {
    let mtu = u32::from(plug.mtu);
    let other = LinkUnspec::new_with_name(interface).address(plug.mac.0.to_vec()).mtu(mtu);
    let other = InfoData::Veth(InfoVeth::Peer(other.setns_by_fd(namespace).build()));
    let own = LinkMessageBuilder::<LinkUnspec>::new_with_info_kind(InfoKind::Veth).name(plug.device.as_str());
    create(kernel, own.mtu(mtu).link_group(mark).set_info_data(other).build())
}

/// The interface by which machines exchange packets. The program says for each where it goes, so that nothing is learned or flooded.
pub(super) fn overlay(kernel: &mut Netlink, name: &str, port: u16, mtu: u32, mark: u32) -> io::Result<()> {
    let link = LinkMessageBuilder::<LinkVxlan>::new(name).collect_metadata(true).port(port);
    let link = link.learning(false).udp_zero_csum6_rx(true);
    create(kernel, link.mtu(mtu).link_group(mark).build())
}

/// An interface whose other end is in a namespace where nobody looks for neighbours. Both have the same MAC address, so that each takes what the other
/// one sends.
pub(super) fn way_to(
    kernel: &mut Netlink,
    name: &str,
    namespace: RawFd,
    mtu: u32,
    mark: u32,
) -> io::Result<()> {
    let mac = Mac::NETWORK.0.to_vec();
    let other = LinkMessageBuilder::<LinkUnspec>::default().address(mac.clone()).mtu(mtu);
    let other = InfoData::Veth(InfoVeth::Peer(other.setns_by_fd(namespace).build()));
    let own = LinkMessageBuilder::<LinkUnspec>::new_with_info_kind(InfoKind::Veth).name(name).address(mac);
    create(kernel, own.mtu(mtu).link_group(mark).set_info_data(other).build())
}

/// A VLAN of another interface.
pub(super) fn vlan(kernel: &mut Netlink, name: &str, (below, id): (u32, u16), mark: u32) -> io::Result<()> {
    create(kernel, LinkVlan::new(name, below, id).link_group(mark).build())
}

pub(super) fn create(kernel: &mut Netlink, link: LinkMessage) -> io::Result<()> {
    kernel.order(RouteNetlinkMessage::NewLink(link), NLM_F_CREATE | NLM_F_EXCL)
}

/// Makes an interface that is new the machine's own, and keeps the machine itself quiet there. Returns how it is now.
pub(super) fn adopt(kernel: &mut Netlink, name: &str, mtu: u32, mark: u32) -> io::Result<Link> {
    let link = Link::find(kernel, name)?;
    let own = LinkUnspec::new_with_index(link.index).link_group(mark).mtu(mtu).build();
    kernel.order(RouteNetlinkMessage::SetLink(own), 0)?;
    // Otherwise the machine would look for neighbours and routers, and guests would hear it.
    let quiet = AfSpecUnspec::Inet6(vec![AfSpecInet6::AddrGenMode(In6AddrGenMode::None)]);
    let quiet = LinkAttribute::AfSpecUnspec(vec![quiet]);
    let quiet = LinkUnspec::new_with_index(link.index).append_extra_attribute(quiet).build();
    match kernel.order(RouteNetlinkMessage::SetLink(quiet), 0) {
        // A machine without IPv6 is quiet already.
        Err(error) if error.raw_os_error() != Some(nix::libc::EAFNOSUPPORT) => Err(error),
        _ => Ok(Link { group: mark, mtu, ..link }),
    }
}
