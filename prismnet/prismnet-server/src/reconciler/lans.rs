//! Builds the program's tables for LAN networks and forwarded ports. Pure.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddrV4},
};

use prismnet_ebpf::{Forward, LAN_PORTS_MAX, Lan, LanPort, Lans};

use crate::{
    devices::{DeviceSpecs, DeviceState},
    metadata::records::PortRecord,
    plan::Plan,
};

pub(super) fn lans(plan: &Plan, state: &DeviceState) -> Lans {
    let mut lans = Lans::default();
    for (vni, link) in &state.lans {
        let Some((topology, net)) = plan.needed.get(vni) else { continue };
        let mut lan = Lan::default();
        lan.interface = link.interface;
        lan.mac = link.mac.0;
        lan.bridge = link.bridge;
        lan.vlan = topology.lan.as_ref().and_then(|record| record.vlan).unwrap_or(0);
        for record in net.ports().values() {
            lan.guests.insert(record.mac);
            lan.guests.extend(record.pairs.iter().filter_map(|pair| pair.mac));
        }
        // The nodes' own ports have no record.
        let local = net.plugs.keys().filter_map(|id| Some((id, net.ports().get(id)?)));
        for (id, record) in local.take(LAN_PORTS_MAX) {
            let Some(device) = state.local.devices.get(id) else { continue };
            let mut port = LanPort::default();
            port.mac = record.mac.0;
            port.may_serve = record.is_dhcp_server || !record.is_guarded;
            port.addresses = published(record);
            // An allowed IPv4 address is no lease, and ends with its permission.
            port.addresses.retain(|address| address.is_ipv6() || !record.allows(*address));
            lan.ports.insert(device.interface, port);
        }
        lans.networks.insert(*vni, lan);
    }
    if !lans.networks.is_empty() {
        lans.reserved = reserved_addresses(plan);
        lans.is_node_open = plan.access.is_node_open(plan.node());
    }
    lans
}

/// Returns the addresses in a LAN port's record.
pub(super) fn published(record: &PortRecord) -> BTreeSet<IpAddr> {
    record.addresses.iter().map(|fixed| fixed.address).chain(record.link_local.iter().copied()).collect()
}

/// Returns the addresses of the nodes and their load balancers, and all that are taken in physical networks.
pub(super) fn reserved_addresses(plan: &Plan) -> BTreeSet<IpAddr> {
    let mut addresses = BTreeSet::new();
    for host in plan.access.hosts.values() {
        addresses.insert(host.address);
        addresses.extend(host.links.iter().flat_map(|links| links.addresses.iter().chain(&links.link_local)));
    }
    addresses.extend(plan.access.balancers.values().flat_map(|node| &node.addresses));
    for topology in plan.topologies().values().filter(|topology| topology.physical.is_some()) {
        let Some(network) = plan.fabric.networks.get(&topology.vni) else { continue };
        addresses.extend(network.gateways.iter().chain(network.floats.keys()));
        addresses.extend(network.ports.values().flat_map(|port| &port.addresses));
    }
    addresses
}

pub(super) fn forwards(specs: &DeviceSpecs) -> Vec<Forward> {
    let mut forwards = Vec::new();
    for plug in specs.plugs.values().filter(|plug| !plug.forwards.is_empty()) {
        let Some(IpAddr::V4(address)) = plug.addresses.first().map(|address| address.addr()) else {
            continue;
        };
        for forward in &plug.forwards {
            let target = SocketAddrV4::new(address, forward.guest_port);
            forwards.push(Forward::new(forward.protocol, forward.ports(), plug.network, target));
        }
    }
    forwards
}
