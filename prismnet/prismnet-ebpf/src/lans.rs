//! The maps of `bpf/lan_maps.h`: LAN networks and their local ports.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::IpAddr,
};

use aya::{
    Ebpf,
    maps::{HashMap, MapData},
};
use prismnet_fabric::{Mac, Vni};

use crate::{
    Error,
    hooks::{Attachments, FROM_LAN, FROM_LAN_PORT, TO_LAN, TO_LAN_PORT},
    layout::{concat_padded, octets},
    leases::LeaseMaps,
    table::sync,
    tables::{table_error, take_map},
};

/// The number of ports that a LAN network can have on one node.
pub const LAN_PORTS_MAX: usize = 512;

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
    /// Whether the node gets the guests' broadcast, multicast and link-local traffic.
    pub is_node_open: bool,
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
    pub(crate) leases: LeaseMaps,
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
            leases: LeaseMaps::new(program)?,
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
        let lans = &self.desired;
        let ports = lans.networks.values().flat_map(|lan| &lan.ports);
        self.leases.set_ports(&ports.map(|(interface, port)| (*interface, &port.addresses)).collect())?;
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
}

fn lan_key(interface: u32, vlan: u16) -> [u8; 8] {
    concat_padded(&[&interface.to_ne_bytes(), &u32::from(vlan).to_ne_bytes()])
}

fn lan_rows(lans: &Lans) -> BTreeMap<[u8; 8], [u8; 16]> {
    let mut rows = BTreeMap::new();
    let is_node_open = u8::from(lans.is_node_open);
    for (network, lan) in &lans.networks {
        let row = |first_port: u32, link: u8| {
            concat_padded(&[
                &network.to_ne_bytes(),
                &first_port.to_ne_bytes(),
                &lan.mac,
                &[link, is_node_open],
            ])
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
    use crate::records::read_array;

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
