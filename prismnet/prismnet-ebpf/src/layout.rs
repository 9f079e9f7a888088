//! Rows as the program reads them: `bpf/layout.h` says the same in C.
//!
//! Keys and values are written as bytes, so that nothing depends on how a compiler lays out a type.

use std::net::IpAddr;

use ipnet::IpNet;
use nix::ifaddrs::getifaddrs;
use prismnet_fabric::{
    Direction, Family, Mac, Vni,
    rows::{Block, Endpoint, ListNumber, Peer, Port, Remote, RuleNumber, Service, Site, Way},
};

/// The tables of programs with another format are not used. Whoever changes a table that the process writes in `bpf/layout.h` makes it one higher.
pub(crate) const FORMAT: u32 = 1;
/// The same of the tables that the program writes. Flows go on while it stays as it is.
pub(crate) const FLOW_FORMAT: u32 = 3;

/// The part of a key by which rows are found, and how many of its bits count.
pub(crate) type Prefix<const BYTES: usize> = (u32, [u8; BYTES]);

/// An address as IPv6 has it.
pub(crate) type Octets = [u8; 16];

/// How many bits come before an IPv4 address in one of IPv6.
const MAPPED_BITS: u32 = 96;

pub(crate) fn octets(address: IpAddr) -> Octets {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
        IpAddr::V6(address) => address.octets(),
    }
}

/// A network's address, and how many of its bits count.
pub(crate) fn prefix(network: IpNet) -> (u32, Octets) {
    let before = if network.addr().is_ipv4() { MAPPED_BITS } else { 0 };
    (before + u32::from(network.prefix_len()), octets(network.network()))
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

/// Puts parts behind each other. What is left at the end is zero.
pub(crate) fn joined<const BYTES: usize>(parts: &[&[u8]]) -> [u8; BYTES] {
    let mut joined = [0; BYTES];
    let bytes = parts.iter().copied().flatten();
    joined.iter_mut().zip(bytes).for_each(|(place, byte)| *place = *byte);
    joined
}

pub(crate) fn service(row: &Service, rule: &RuleNumber) -> Option<(Prefix<12>, [u8; 8])> {
    // The list, the protocol with a byte that is always 0, and the port.
    let bits = if row.protocol.is_some() { 64 + 16 + u32::from(row.bits) } else { 64 };
    let protocol = [row.protocol.unwrap_or(0), 0];
    let key = joined(&[&row.list.to_ne_bytes(), &protocol, &row.port.to_be_bytes()]);
    Some(((bits, key), rule.to_ne_bytes()))
}

pub(crate) fn remote(row: &Remote, list: &ListNumber) -> Option<(Prefix<28>, [u8; 8])> {
    let (bits, address) = prefix(row.prefix);
    let kind = [direction(row.direction), is_ipv6(row.prefix.addr()), 0, 0];
    Some(((96 + bits, joined(&[&row.set.to_ne_bytes(), &kind, &address])), list.to_ne_bytes()))
}

pub(crate) fn peer(row: &Peer, list: &ListNumber) -> Option<([u8; 20], [u8; 8])> {
    let kind = [direction(row.direction), u8::from(row.family == Family::Ipv6)];
    Some((joined(&[&row.set.to_ne_bytes(), &row.other.to_ne_bytes(), &kind]), list.to_ne_bytes()))
}

pub(crate) fn machine(address: &IpAddr, _: &()) -> Option<([u8; 16], [u8; 1])> {
    Some((octets(*address), [1]))
}

pub(crate) fn block(number: &u32, block: &Block) -> Option<([u8; 4], [u8; 20])> {
    Some((number.to_ne_bytes(), joined(&[&octets(block.machine), &block.instead.to_ne_bytes()])))
}

pub(crate) fn network(number: &Vni, site: &Site) -> Option<([u8; 4], [u8; 8])> {
    let interface = site.interface.unwrap_or(0);
    Some((number.to_ne_bytes(), joined(&[&interface.to_ne_bytes(), &site.mtu.to_ne_bytes()])))
}

pub(crate) fn route((network, to): &(Vni, IpNet), way: &Way) -> Option<(Prefix<24>, [u8; 24])> {
    let (bits, address) = prefix(*to);
    let family = u32::from(is_ipv6(to.addr()));
    let key = joined(&[&network.to_ne_bytes(), &family.to_ne_bytes(), &address]);
    let (kind, network, address) = match *way {
        Way::Network(network) => (0_u32, network, None),
        Way::Port(address) => (1, 0, Some(address)),
        Way::Outside { network, from } => (2, network, from),
    };
    let value = joined(&[&address.map_or([0; 16], octets), &network.to_ne_bytes(), &kind.to_ne_bytes()]);
    Some(((64 + bits, key), value))
}

pub(crate) fn endpoint((network, address): &(Vni, IpAddr), row: &Endpoint) -> Option<([u8; 20], [u8; 40])> {
    let key = joined(&[&network.to_ne_bytes(), &octets(*address)]);
    let value = match *row {
        Endpoint::Here { interface, mac, set, is_namespace } => {
            let numbers = [set.to_ne_bytes(), joined(&[&interface.to_ne_bytes()])].concat();
            joined(&[&[0; 16], &numbers, &mac.0, &[0, u8::from(is_namespace)]])
        }
        Endpoint::There { machine, mac, set } => {
            joined(&[&octets(machine), &set.to_ne_bytes(), &[0; 8], &mac.0, &[1]])
        }
        Endpoint::Gateway => joined(&[&[0; 38], &[2]]),
        Endpoint::Float { network, address } => {
            joined(&[&octets(address), &[0; 12], &network.to_ne_bytes(), &[0; 6], &[3]])
        }
    };
    Some((key, value))
}

pub(crate) fn source(row: &(u32, IpNet, Option<Mac>), _: &()) -> Option<(Prefix<28>, [u8; 1])> {
    let (interface, from, mac) = row;
    let (bits, address) = prefix(*from);
    let mac = mac.map_or([0; 6], |mac| mac.0);
    let key = joined(&[&interface.to_ne_bytes(), &mac, &[is_ipv6(from.addr()), 0], &address]);
    Some(((96 + bits, key), [1]))
}

pub(crate) fn port(interface: &u32, row: &Port) -> Option<([u8; 4], [u8; 52])> {
    let ipv4 = row.ipv4.map_or([0; 16], |address| octets(address.into()));
    let ipv6 = row.ipv6.map_or([0; 16], |address| octets(address.into()));
    let numbers = [&row.set.to_ne_bytes()[..], &row.network.to_ne_bytes()].concat();
    let is_unrecorded = [u8::from(row.is_unrecorded)];
    Some((interface.to_ne_bytes(), joined(&[&ipv4, &ipv6, &numbers, &row.mac.0, &is_unrecorded])))
}

/// A floating IP is also found by whom it is for.
pub(crate) fn float((external, address): &(Vni, IpAddr), row: &Endpoint) -> Option<([u8; 24], [u8; 16])> {
    let Endpoint::Float { network, address: own } = *row else { return None };
    let key = joined(&[&external.to_ne_bytes(), &network.to_ne_bytes(), &octets(own)]);
    Some((key, octets(*address)))
}

/// Where an external network is reached. What neighbours there are told and asked, the interface itself says.
pub(crate) fn uplink(network: &Vni, site: &Site) -> Option<([u8; 4], [u8; 12])> {
    let interface = site.interface?;
    let found: Vec<_> = getifaddrs().ok()?.collect();
    let link = found.iter().find_map(|found| {
        let link = found.address.as_ref()?.as_link_addr()?;
        (u32::try_from(link.ifindex()) == Ok(interface)).then_some((&found.interface_name, link.addr()?))
    });
    let (name, mac) = link?;
    let own = found.iter().filter(|found| found.interface_name == *name);
    let mut addresses = own.filter_map(|found| found.address.as_ref());
    let has_ipv4 = addresses.any(|address| address.as_sockaddr_in().is_some());
    let value = joined(&[&network.to_ne_bytes(), &mac, &[u8::from(has_ipv4)]]);
    Some((interface.to_ne_bytes(), value))
}

/// What the machine itself has.
pub(crate) type Settings = [u32; 3];

/// The number that is another one after each change, and the interfaces for other machines and for services; 0: there is none.
pub(crate) fn settings(epoch: u32, [overlay, services]: [u32; 2]) -> Settings {
    [epoch, overlay, services]
}

pub(crate) fn read_settings([epoch, overlay, services]: &Settings) -> (u32, [u32; 2]) {
    (*epoch, [*overlay, *services])
}
