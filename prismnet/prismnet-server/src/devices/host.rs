//! Links that end in the node's own IP stack, and what its other interfaces have.
//!
//! The node's end has a fixed index and no routes. Only sockets that bind to that index use it, so networks with the same addresses stay apart, and
//! such sockets go on when the link is made anew.

use std::{fs, io, net::IpAddr};

use ipnet::IpNet;
use photon_addresses::link::is_routable;
use prismnet_fabric::Mac;
use rtnetlink::{
    LinkMessageBuilder, LinkUnspec,
    packet_route::{
        RouteNetlinkMessage,
        link::{InfoData, InfoKind, InfoVeth},
    },
};

use super::{addressing, create, links::Link, netlink::Netlink, routes};
use crate::{config::NodeConfig, metadata::records::LinksRecord, plan::hosts::NAT_HOST};

const TCP: u8 = 6;
const UDP: u8 = 17;

/// What the node's end is called.
pub(super) fn name(index: u32) -> String {
    format!("pnh{index:08x}")
}

/// Makes a pair of interfaces: `device` for the program, and the node's end. Both have one MAC address, and look for no neighbours.
pub(super) fn create(kernel: &mut Netlink, device: &str, index: u32, mac: Mac, mark: u32) -> io::Result<()> {
    let other = LinkUnspec::new_with_name(device).address(mac.0.to_vec()).arp(false).link_group(mark).build();
    let own = LinkMessageBuilder::<LinkUnspec>::new_with_info_kind(InfoKind::Veth)
        .name(name(index).as_str())
        .index(index);
    create::create(
        kernel,
        own.address(mac.0.to_vec()).arp(false).set_info_data(InfoData::Veth(InfoVeth::Peer(other))).build(),
    )
}

/// Gives the node's end its address, and puts it up.
pub(super) fn configure(kernel: &mut Netlink, index: u32, address: IpNet, mtu: u32) -> io::Result<()> {
    let name = name(index);
    // The kernel may have no IPv6.
    drop(fs::write(format!("/proc/sys/net/ipv6/conf/{name}/disable_ipv6"), "1"));
    // No route leads back to guests, and one may have an address of the node. The larger of both values of the filter counts, and 2 is loose.
    let is_filtered = fs::read_to_string("/proc/sys/net/ipv4/conf/all/rp_filter")?.trim() != "0";
    fs::write(format!("/proc/sys/net/ipv4/conf/{name}/rp_filter"), if is_filtered { "2" } else { "0" })?;
    fs::write(format!("/proc/sys/net/ipv4/conf/{name}/accept_local"), "1")?;
    addressing::add_address(kernel, index, address)?;
    kernel.order(RouteNetlinkMessage::SetLink(LinkUnspec::new_with_index(index).mtu(mtu).up().build()), 0)
}

/// The node's addresses and networks, the MTU of the interface with `address`, and those of its physical networks.
pub(crate) fn survey(address: IpAddr, config: &NodeConfig) -> io::Result<LinksRecord> {
    let mut kernel = Netlink::open()?;
    let addresses = addressing::all_addresses(&mut kernel)?;
    let mtu =
        addresses.get(&address).and_then(|index| Link::at(&mut kernel, *index).ok()).map(|link| link.mtu);
    let mut exposure = routes::exposure(&routes::read(&mut kernel)?, addresses.get(&address).copied());
    exposure.services.extend(config.zones.iter().flat_map(|dns| [(TCP, dns.port()), (UDP, dns.port())]));
    exposure.services.extend(config.s3.map(|s3| (TCP, s3.port())));
    let mtus = config
        .physical
        .iter()
        .filter_map(|(network, name)| Some((network.clone(), Link::find(&mut kernel, name).ok()?.mtu)));
    let addresses =
        addresses.into_keys().filter(|address| is_routable(*address) && *address != NAT_HOST).collect();
    Ok(LinksRecord { addresses, mtu, physical_mtus: mtus.collect(), exposure })
}
