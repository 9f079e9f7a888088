//! Encodes rows for the program. The layouts must match `bpf/layout.h`.
//!
//! Keys and values are written as bytes, so that nothing depends on how a compiler lays out a type.

use std::net::IpAddr;

use ipnet::IpNet;
use nix::{ifaddrs::getifaddrs, net::if_::if_indextoname};
use prismnet_fabric::{
    Direction, Family, Mac, Vni,
    rows::{Block, Endpoint, ListNumber, NextHop, Peer, Port, Remote, RuleNumber, Service, Site},
};

/// The format version of the tables that userspace writes. Increment it when one of them changes in
/// `bpf/layout.h`. Tables of other versions are not reused.
///
/// A change of a table's type, capacity or flags needs a new version too, here or in [`FLOW_FORMAT`]: the
/// loader rejects a pinned map that differs from its definition.
pub(crate) const FORMAT: u32 = 1;
/// The format version of the tables that the program writes. Flows survive an upgrade if it is unchanged.
pub(crate) const FLOW_FORMAT: u32 = 3;

/// An LPM trie key: the prefix length in bits, and the data.
pub(crate) type Prefix<const BYTES: usize> = (u32, [u8; BYTES]);

/// An IPv6 or IPv4-mapped IPv6 address.
pub(crate) type Octets = [u8; 16];

/// The prefix length of IPv4-mapped IPv6 addresses.
const MAPPED_BITS: u32 = 96;

pub(crate) fn octets(address: IpAddr) -> Octets {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
        IpAddr::V6(address) => address.octets(),
    }
}

/// Returns a network's prefix length and address in IPv6 form.
pub(crate) fn prefix(network: IpNet) -> (u32, Octets) {
    let offset_bits = if network.addr().is_ipv4() { MAPPED_BITS } else { 0 };
    (offset_bits + u32::from(network.prefix_len()), octets(network.network()))
}

fn is_ipv6(address: IpAddr) -> u8 {
    address.is_ipv6().into()
}

fn direction(direction: Direction) -> u8 {
    match direction {
        Direction::Ingress => 0,
        Direction::Egress => 1,
    }
}

/// Concatenates `parts` and pads the result with zeros.
pub(crate) fn concat_padded<const BYTES: usize>(parts: &[&[u8]]) -> [u8; BYTES] {
    let mut buffer = [0; BYTES];
    let bytes = parts.iter().copied().flatten();
    buffer.iter_mut().zip(bytes).for_each(|(slot, byte)| *slot = *byte);
    buffer
}

pub(crate) fn service(row: &Service, rule: &RuleNumber) -> Option<(Prefix<12>, [u8; 8])> {
    // The list, the protocol with a byte that is always 0, and the port.
    let bits = if row.protocol.is_some() { 64 + 16 + u32::from(row.bits) } else { 64 };
    let protocol = [row.protocol.unwrap_or(0), 0];
    let key = concat_padded(&[&row.list.to_ne_bytes(), &protocol, &row.port.to_be_bytes()]);
    Some(((bits, key), rule.to_ne_bytes()))
}

pub(crate) fn remote(row: &Remote, list: &ListNumber) -> Option<(Prefix<28>, [u8; 8])> {
    let (bits, address) = prefix(row.prefix);
    let kind = [direction(row.direction), is_ipv6(row.prefix.addr()), 0, 0];
    let key = concat_padded(&[&row.set.to_ne_bytes(), &kind, &address]);
    Some(((96 + bits, key), list.to_ne_bytes()))
}

pub(crate) fn peer(row: &Peer, list: &ListNumber) -> Option<([u8; 20], [u8; 8])> {
    let kind = [direction(row.direction), u8::from(row.family == Family::Ipv6)];
    let key = concat_padded(&[&row.set.to_ne_bytes(), &row.other.to_ne_bytes(), &kind]);
    Some((key, list.to_ne_bytes()))
}

pub(crate) fn node(address: &IpAddr, _: &()) -> Option<([u8; 16], [u8; 1])> {
    Some((octets(*address), [1]))
}

pub(crate) fn block(number: &u32, block: &Block) -> Option<([u8; 4], [u8; 20])> {
    let value = concat_padded(&[&octets(block.machine), &block.instead.to_ne_bytes()]);
    Some((number.to_ne_bytes(), value))
}

pub(crate) fn network(number: &Vni, site: &Site) -> Option<([u8; 4], [u8; 8])> {
    let interface = site.interface.unwrap_or(0);
    let value = concat_padded(&[&interface.to_ne_bytes(), &site.mtu.to_ne_bytes()]);
    Some((number.to_ne_bytes(), value))
}

pub(crate) fn route((network, to): &(Vni, IpNet), next_hop: &NextHop) -> Option<(Prefix<24>, [u8; 24])> {
    let (bits, address) = prefix(*to);
    let family = u32::from(is_ipv6(to.addr()));
    let key = concat_padded(&[&network.to_ne_bytes(), &family.to_ne_bytes(), &address]);
    let (kind, network, address) = match *next_hop {
        NextHop::Network(network) => (0_u32, network, None),
        NextHop::Port(address) => (1, 0, Some(address)),
        NextHop::Outside { network, from } => (2, network, from),
    };
    let value =
        concat_padded(&[&address.map_or([0; 16], octets), &network.to_ne_bytes(), &kind.to_ne_bytes()]);
    Some(((64 + bits, key), value))
}

pub(crate) fn endpoint((network, address): &(Vni, IpAddr), row: &Endpoint) -> Option<([u8; 20], [u8; 40])> {
    let key = concat_padded(&[&network.to_ne_bytes(), &octets(*address)]);
    let value = match *row {
        Endpoint::Here { interface, mac, set, is_namespace } => {
            let numbers = [set.to_ne_bytes(), concat_padded(&[&interface.to_ne_bytes()])].concat();
            concat_padded(&[&[0; 16], &numbers, &mac.0, &[0, u8::from(is_namespace)]])
        }
        Endpoint::There { machine: node, mac, set } => {
            concat_padded(&[&octets(node), &set.to_ne_bytes(), &[0; 8], &mac.0, &[1]])
        }
        Endpoint::Gateway => concat_padded(&[&[0; 38], &[2]]),
        Endpoint::Float { network, address } => {
            concat_padded(&[&octets(address), &[0; 12], &network.to_ne_bytes(), &[0; 6], &[3]])
        }
    };
    Some((key, value))
}

pub(crate) fn source(row: &(u32, IpNet, Option<Mac>), _: &()) -> Option<(Prefix<28>, [u8; 1])> {
    let (interface, from, mac) = row;
    let (bits, address) = prefix(*from);
    let mac = mac.map_or([0; 6], |mac| mac.0);
    let key = concat_padded(&[&interface.to_ne_bytes(), &mac, &[is_ipv6(from.addr()), 0], &address]);
    Some(((96 + bits, key), [1]))
}

pub(crate) fn port(interface: &u32, row: &Port) -> Option<([u8; 4], [u8; 52])> {
    let ipv4 = row.ipv4.map_or([0; 16], |address| octets(address.into()));
    let ipv6 = row.ipv6.map_or([0; 16], |address| octets(address.into()));
    let numbers = [&row.set.to_ne_bytes()[..], &row.network.to_ne_bytes()].concat();
    let is_unrecorded = [u8::from(row.is_unrecorded)];
    let value = concat_padded(&[&ipv4, &ipv6, &numbers, &row.mac.0, &is_unrecorded]);
    Some((interface.to_ne_bytes(), value))
}

/// Encodes the reverse mapping, from a fixed IP to its floating IP.
pub(crate) fn floating_ip(
    (external, address): &(Vni, IpAddr),
    row: &Endpoint,
) -> Option<([u8; 24], [u8; 16])> {
    let Endpoint::Float { network, address: fixed_ip } = *row else { return None };
    let key = concat_padded(&[&external.to_ne_bytes(), &network.to_ne_bytes(), &octets(fixed_ip)]);
    Some((key, octets(*address)))
}

/// Returns the name of the interface that PrismNET creates for a physical network's VLAN. The program passes
/// nothing from there to the node, except for neighbour resolution.
pub fn vlan_interface(network: Vni) -> String {
    format!("pnv{network:08x}")
}

/// Encodes an external network's interface. The data for neighbour resolution (its MAC address, and whether
/// it has IPv4) is read from the interface itself.
pub(crate) fn uplink(network: &Vni, site: &Site) -> Option<([u8; 4], [u8; 12])> {
    let interface = site.interface?;
    let entries: Vec<_> = getifaddrs().ok()?.collect();
    let link = entries.iter().find_map(|entry| {
        let link = entry.address.as_ref()?.as_link_addr()?;
        (u32::try_from(link.ifindex()) == Ok(interface)).then_some((&entry.interface_name, link.addr()?))
    });
    let Some((name, mac)) = link else {
        // The row of a deleted interface must still have its key, or it could not be removed.
        let is_deleted = !if_indextoname(interface).is_ok_and(|name| !name.is_empty());
        return is_deleted.then(|| (interface.to_ne_bytes(), concat_padded(&[&network.to_ne_bytes()])));
    };
    let interface_entries = entries.iter().filter(|entry| entry.interface_name == *name);
    let mut addresses = interface_entries.filter_map(|entry| entry.address.as_ref());
    let has_ipv4 = addresses.any(|address| address.as_sockaddr_in().is_some());
    let is_private = *name == vlan_interface(*network);
    let value = concat_padded(&[&network.to_ne_bytes(), &mac, &[u8::from(has_ipv4), u8::from(is_private)]]);
    Some((interface.to_ne_bytes(), value))
}

/// The node-wide settings; see [`settings`].
pub(crate) type Settings = [u32; 3];

/// Encodes the epoch, which every change increments, and the indexes of the overlay and guest services
/// interfaces (0 if absent).
pub(crate) fn settings(epoch: u32, [overlay, services]: [u32; 2]) -> Settings {
    [epoch, overlay, services]
}

pub(crate) fn read_settings([epoch, overlay, services]: &Settings) -> (u32, [u32; 2]) {
    (*epoch, [*overlay, *services])
}
