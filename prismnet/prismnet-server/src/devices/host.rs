//! Links that end in the node's own IP stack, and discovery of the node's addresses and MTUs.
//!
//! The node's end has a fixed index and no routes. Only sockets bound to that index use it, so overlapping
//! networks stay isolated, and such sockets keep working when the link is recreated.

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

/// Returns the name of the node's end.
pub(super) fn name(index: u32) -> String {
    format!("pnh{index:08x}")
}

/// Creates a veth pair: `device` for the program, and the node's end. Both have the same MAC address and ARP
/// disabled.
pub(super) fn create(
    netlink: &mut Netlink,
    device: &str,
    index: u32,
    mac: Mac,
    link_group: u32,
) -> io::Result<()> {
    let peer =
        LinkUnspec::new_with_name(device).address(mac.0.to_vec()).arp(false).link_group(link_group).build();
    let node_end = LinkMessageBuilder::<LinkUnspec>::new_with_info_kind(InfoKind::Veth)
        .name(name(index).as_str())
        .ifindex(index);
    let peer_info = InfoData::Veth(vec![InfoVeth::Peer(peer)]);
    let message = node_end.address(mac.0.to_vec()).arp(false).set_info_data(peer_info).build();
    create::create(netlink, message)
}

/// Assigns an address to the node's end and brings it up.
pub(super) fn configure(netlink: &mut Netlink, index: u32, address: IpNet, mtu: u32) -> io::Result<()> {
    let name = name(index);
    // The kernel may have no IPv6.
    drop(set_sysctl(&format!("/proc/sys/net/ipv6/conf/{name}/disable_ipv6"), "1"));
    // There is no route back to guests, and a guest may have the same address as the node. The kernel uses
    // the larger of the global and per-interface `rp_filter`; 2 is loose mode.
    let is_filtered = fs::read_to_string("/proc/sys/net/ipv4/conf/all/rp_filter")?.trim() != "0";
    set_sysctl(&format!("/proc/sys/net/ipv4/conf/{name}/rp_filter"), if is_filtered { "2" } else { "0" })?;
    set_sysctl(&format!("/proc/sys/net/ipv4/conf/{name}/accept_local"), "1")?;
    addressing::add_address(netlink, index, address)?;
    let message = LinkUnspec::new_with_ifindex(index).mtu(mtu).up().build();
    netlink.execute(RouteNetlinkMessage::SetLink(message), 0)
}

/// Skips an unchanged value, because a write can flush the route cache.
fn set_sysctl(path: &str, value: &str) -> io::Result<()> {
    if fs::read_to_string(path)?.trim() == value { Ok(()) } else { fs::write(path, value) }
}

/// Reads the node's addresses and networks, the MTU of the interface with `address`, and the MTUs of its
/// physical networks.
pub(crate) fn inspect_host(
    address: IpAddr,
    config: &NodeConfig,
    uplink: &super::UplinkMemory,
) -> io::Result<LinksRecord> {
    let mut netlink = Netlink::open()?;
    let addresses = addressing::all_addresses(&mut netlink)?;
    let mtu = addresses
        .get(&address)
        .and_then(|index| Link::find_by_index(&mut netlink, *index).ok())
        .map(|link| link.mtu);
    let all_routes = routes::read(&mut netlink)?;
    let mut exposure = uplink.survey(&mut netlink, &all_routes, addresses.get(&address).copied())?;
    exposure.services.extend(config.zones.iter().flat_map(|dns| [(TCP, dns.port()), (UDP, dns.port())]));
    exposure.services.extend(config.s3.map(|s3| (TCP, s3.port())));
    let mtus = config
        .physical
        .iter()
        .filter_map(|(network, name)| Some((network.clone(), Link::find(&mut netlink, name).ok()?.mtu)));
    let is_in_use =
        |index: &u32| addresses.iter().any(|(address, other)| other == index && is_routable(*address));
    let link_local = addresses.iter().filter(|(address, index)| {
        matches!(address, IpAddr::V6(address) if address.is_unicast_link_local()) && is_in_use(index)
    });
    let link_local = link_local.map(|(address, _)| *address).collect();
    let addresses =
        addresses.into_keys().filter(|address| is_routable(*address) && *address != NAT_HOST).collect();
    Ok(LinksRecord { addresses, link_local, mtu, physical_mtus: mtus.collect(), exposure })
}
