//! The maps of `bpf/lan_maps.h`: LAN networks, their local ports, and the addresses that guests got there.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    fmt, io,
    net::IpAddr,
    time::Duration,
};

use aya::{
    Ebpf,
    maps::{HashMap, MapData, MapError},
};
use nix::time::{ClockId, clock_gettime};
use prismnet_fabric::{Mac, Vni};

use crate::{
    Error,
    hooks::{Attachments, FROM_LAN, FROM_LAN_PORT, TO_LAN, TO_LAN_PORT},
    layout::{concat_padded, octets},
    records::{read_address, read_array},
    table::sync,
    tables::{table_error, take_map},
};

/// The number of ports that a LAN network can have on one node.
pub const LAN_PORTS_MAX: usize = 512;

/// `struct lease` and `struct leases`.
const LEASE_BYTES: usize = 20;
const LEASE_SLOTS: usize = 8;
const LEASES_BYTES: usize = LEASE_BYTES * LEASE_SLOTS;
/// A tick of the program is 2^30 ns.
const TICK_BITS: u32 = 30;
/// How long the addresses that a guest brings to the node stay published if it does not use them.
const INITIAL_LEASE_TICKS: u32 = 24 * 3_600;
/// `enum lan_link`.
const LINK_SHARED: u8 = 0;
const LINK_PATCH: u8 = 1;
const LINK_BRIDGE: u8 = 2;

/// The LAN networks of one node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lans {
    /// The networks that the node is connected to.
    pub networks: BTreeMap<Vni, Lan>,
    /// The cloud's own addresses, which no guest may use.
    pub reserved: BTreeSet<IpAddr>,
}

/// A LAN network on this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lan {
    /// The interface at which frames enter and leave.
    pub interface: u32,
    /// That interface's MAC address.
    pub mac: [u8; 6],
    /// The VLAN ID; 0 for untagged frames.
    pub vlan: u16,
    /// The bridge to which `interface` leads, if it is one end of a veth pair.
    pub bridge: Option<u32>,
    /// The local ports by interface. At most [`LAN_PORTS_MAX`] get broadcasts.
    pub ports: BTreeMap<u32, LanPort>,
    /// The MAC addresses of the network's guests on all nodes.
    pub guests: BTreeSet<Mac>,
}

/// A local port of a LAN network.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LanPort {
    /// The port's MAC address.
    pub mac: [u8; 6],
    /// Whether the guest may serve DHCP and advertise itself as a router.
    pub may_serve: bool,
    /// The addresses that the guest had before. They count only when the port is new on the node.
    pub addresses: BTreeSet<IpAddr>,
}

pub(crate) struct LanMaps {
    lans: HashMap<MapData, [u8; 8], [u8; 16]>,
    ports: HashMap<MapData, [u8; 4], [u8; 16]>,
    macs: HashMap<MapData, [u8; 12], [u8; 4]>,
    reserved: HashMap<MapData, [u8; 16], [u8; 1]>,
    leases: HashMap<MapData, u32, [u8; LEASES_BYTES]>,
    desired: Lans,
    /// Whether the maps are known to hold `desired`.
    is_written: bool,
}

impl fmt::Debug for LanMaps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LanMaps").field("desired", &self.desired).finish_non_exhaustive()
    }
}

impl LanMaps {
    pub(crate) fn new(program: &mut Ebpf) -> Result<Self, Error> {
        Ok(Self {
            lans: take_map(program, "lans")?,
            ports: take_map(program, "lan_ports")?,
            macs: take_map(program, "lan_macs")?,
            reserved: take_map(program, "lan_reserved")?,
            leases: take_map(program, "leases")?,
            desired: Lans::default(),
            is_written: false,
        })
    }

    /// Makes the next [`Self::apply`] repair external changes, if there is a LAN network.
    pub(crate) fn invalidate(&mut self) {
        self.is_written &= self.desired.networks.is_empty();
    }

    pub(crate) fn is_desired(&self, lans: &Lans) -> bool {
        self.desired == *lans
    }

    pub(crate) fn apply(&mut self, desired: Lans) -> Result<(), Error> {
        if self.is_written && self.is_desired(&desired) {
            return Ok(());
        }
        self.desired = desired;
        self.is_written = false;
        let reserved = self.desired.reserved.iter().map(|address| (octets(*address), [1])).collect();
        sync(&mut self.reserved, None, &reserved).map_err(|error| table_error("lan_reserved", error))?;
        self.sync_leases(current_tick()?).map_err(|error| table_error("leases", error))?;
        let lans = &self.desired;
        sync(&mut self.ports, None, &port_rows(lans)).map_err(|error| table_error("lan_ports", error))?;
        sync(&mut self.lans, None, &lan_rows(lans)).map_err(|error| table_error("lans", error))?;
        sync(&mut self.macs, None, &mac_rows(lans)).map_err(|error| table_error("lan_macs", error))?;
        self.is_written = true;
        Ok(())
    }

    /// Returns the entry points that the desired networks need.
    pub(crate) fn attachments(&self) -> Attachments {
        let mut attachments = Attachments::new();
        for lan in self.desired.networks.values() {
            attachments.extend([(lan.interface, FROM_LAN), (lan.interface, TO_LAN)]);
            attachments.extend(lan.bridge.map(|bridge| (bridge, FROM_LAN)));
            for interface in lan.ports.keys() {
                attachments.extend([(*interface, FROM_LAN_PORT), (*interface, TO_LAN_PORT)]);
            }
        }
        attachments
    }

    pub(crate) fn leases(&self, interface: u32) -> Result<BTreeSet<IpAddr>, Error> {
        let row = self.leases.get(&interface, 0).map_err(|error| table_error("leases", error))?;
        Ok(parse_leases(&row, current_tick()?))
    }

    /// Creates the rows of new ports and removes those of deleted ones. The program owns the others.
    fn sync_leases(&mut self, tick: u32) -> Result<(), MapError> {
        let mut new: BTreeMap<&u32, &LanPort> =
            self.desired.networks.values().flat_map(|lan| &lan.ports).collect();
        for interface in self.leases.keys().collect::<Result<Vec<_>, _>>()? {
            if new.remove(&interface).is_none() {
                self.leases.remove(&interface)?;
            }
        }
        for (interface, port) in new {
            self.leases.insert(interface, &lease_row(&port.addresses, tick + INITIAL_LEASE_TICKS), 0)?;
        }
        Ok(())
    }
}

fn current_tick() -> io::Result<u32> {
    let uptime = Duration::from(clock_gettime(ClockId::CLOCK_MONOTONIC)?);
    u32::try_from(uptime.as_nanos() >> TICK_BITS).map_err(io::Error::other)
}

fn lease_row(addresses: &BTreeSet<IpAddr>, expiry: u32) -> [u8; LEASES_BYTES] {
    let ipv4 = addresses.iter().find(|address| address.is_ipv4());
    let mut ipv6: Vec<_> = addresses.iter().filter(|address| address.is_ipv6()).collect();
    // A link-local address is the last in order, but the one that a guest needs most.
    ipv6.sort_by_key(|address| Reverse(**address));
    let mut row = [0; LEASES_BYTES];
    let slots = [ipv4].into_iter().chain(ipv6.into_iter().map(Some));
    for (slot, address) in row.as_chunks_mut::<LEASE_BYTES>().0.iter_mut().zip(slots) {
        if let Some(address) = address {
            *slot = concat_padded(&[&octets(*address), &expiry.to_ne_bytes()]);
        }
    }
    row
}

fn parse_leases(row: &[u8], tick: u32) -> BTreeSet<IpAddr> {
    let is_current =
        |slot: &[u8]| read_array(slot, 16).is_some_and(|expiry| u32::from_ne_bytes(expiry) > tick);
    let (slots, _) = row.as_chunks::<LEASE_BYTES>();
    slots.iter().filter(|slot| is_current(*slot)).filter_map(|slot| read_address(slot, 0)).collect()
}

fn lan_key(interface: u32, vlan: u16) -> [u8; 8] {
    concat_padded(&[&interface.to_ne_bytes(), &u32::from(vlan).to_ne_bytes()])
}

fn lan_rows(lans: &Lans) -> BTreeMap<[u8; 8], [u8; 16]> {
    let mut rows = BTreeMap::new();
    for (network, lan) in &lans.networks {
        let row = |first_port: u32, link: u8| {
            concat_padded(&[&network.to_ne_bytes(), &first_port.to_ne_bytes(), &lan.mac, &[link]])
        };
        if let Some(bridge) = lan.bridge {
            rows.insert(lan_key(bridge, lan.vlan), row(0, LINK_BRIDGE));
            // The bridge also floods untagged frames to a VLAN's veth pair.
            rows.insert(lan_key(lan.interface, 0), concat_padded(&[&[0; 14], &[LINK_PATCH]]));
        }
        let first_port = lan.ports.keys().next().copied().unwrap_or(0);
        let link = if lan.bridge.is_some() { LINK_PATCH } else { LINK_SHARED };
        rows.insert(lan_key(lan.interface, lan.vlan), row(first_port, link));
    }
    rows
}

fn port_rows(lans: &Lans) -> BTreeMap<[u8; 4], [u8; 16]> {
    let mut rows = BTreeMap::new();
    for lan in lans.networks.values() {
        let uplink = lan_key(lan.interface, lan.vlan);
        let successors = lan.ports.keys().skip(1).copied().chain([0]);
        for ((interface, port), next) in lan.ports.iter().zip(successors) {
            let may_serve = u32::from(port.may_serve).to_ne_bytes();
            rows.insert(interface.to_ne_bytes(), concat_padded(&[&uplink, &next.to_ne_bytes(), &may_serve]));
        }
    }
    rows
}

fn mac_rows(lans: &Lans) -> BTreeMap<[u8; 12], [u8; 4]> {
    let mut rows = BTreeMap::new();
    for (network, lan) in &lans.networks {
        let guests = lan.guests.iter().map(|mac| (mac.0, 0));
        let local = lan.ports.iter().map(|(interface, port)| (port.mac, *interface));
        for (mac, interface) in guests.chain(local) {
            rows.insert(concat_padded(&[&network.to_ne_bytes(), &mac]), interface.to_ne_bytes());
        }
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leases_round_trip_until_they_expire() {
        for texts in [&["192.0.2.5", "2001:db8::5", "fe80::5"][..], &["2001:db8::5"], &[]] {
            let addresses: BTreeSet<IpAddr> = texts.iter().map(|text| text.parse().unwrap()).collect();
            let row = lease_row(&addresses, 100);
            assert_eq!(parse_leases(&row, 99), addresses);
            assert_eq!(parse_leases(&row, 100), BTreeSet::new());
        }
    }

    #[test]
    fn ports_form_one_list_per_network() {
        let lan = |interfaces: &[u32]| Lan {
            ports: interfaces.iter().map(|interface| (*interface, LanPort::default())).collect(),
            ..Lan::default()
        };
        let lans = Lans { networks: [(1, lan(&[9, 4, 6])), (2, lan(&[5]))].into(), ..Lans::default() };
        let rows = port_rows(&lans);
        let next = |interface: u32| read_array(&rows[&interface.to_ne_bytes()], 8).map(u32::from_ne_bytes);
        assert_eq!([4, 6, 9, 5].map(next), [6, 9, 0, 0].map(Some));
    }
}
