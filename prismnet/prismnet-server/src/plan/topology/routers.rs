//! Adds routers to the topology. Pure.
//!
//! The data plane has no router objects: each network has its own routes. If two routers have a route to the
//! same destination, the older router wins.

use std::{collections::BTreeMap, net::IpAddr};

use ipnet::IpNet;
use prismnet_fabric::Hop;
use uuid::Uuid;

use super::{Topology, default_prefix};
use crate::{
    desired_state::DesiredState,
    metadata::records::{ExternalGatewayRecord, RouteRecord, RouterRecord, SubnetRecord},
};

/// A router's interface in a subnet.
struct RouterInterface<'a> {
    subnet: &'a SubnetRecord,
    /// The hop by which packets from other networks reach the subnet.
    hop: Hop,
}

/// Adds the routes that connect a router's networks to each other and to its external network.
pub(super) fn connect(
    router: &RouterRecord,
    desired: &DesiredState,
    topologies: &mut BTreeMap<Uuid, Topology>,
) {
    let mut interfaces = Vec::new();
    for (subnet, port) in &router.interfaces {
        let Some(subnet) = desired.subnets.get(subnet) else { continue };
        let Some(topology) = topologies.get_mut(&subnet.network) else { continue };
        topology.router_ports.insert(*port);
        let hop = match topology.physical {
            // Use source NAT, because hosts on the LAN have no return route to other addresses.
            Some(_) => Hop::Outside { network: topology.vni, from: first_address(*port, desired) },
            None => Hop::Network(topology.vni),
        };
        interfaces.push(RouterInterface { subnet, hop });
    }
    let mut uplinks = ExternalHops::new();
    if let Some(record) = &router.outside
        && let Some(external) = topologies.get_mut(&record.network)
    {
        external.router_ports.insert(record.port);
        external.gateways.insert(record.address);
        uplinks = external_hops(record, external);
    }
    if !router.is_enabled {
        return;
    }
    for interface in &interfaces {
        let interface_routes = routes(router, interface, &interfaces, &uplinks);
        if let Some(topology) = topologies.get_mut(&interface.subnet.network) {
            for (destination, hop) in interface_routes {
                topology.routes.entry(destination).or_insert(hop);
            }
            let has_external_next_hop =
                |route: &&RouteRecord| uplinks.iter().any(|(subnet, _)| subnet.contains(&route.next_hop));
            for RouteRecord { destination, next_hop } in router.routes.iter().filter(has_external_next_hop) {
                topology.next_hops.entry(destination.trunc()).or_insert(Some(*next_hop));
                topology.next_hops.extend(uplinks.iter().map(|(subnet, _)| (subnet.trunc(), None)));
            }
        }
    }
    add_return_routes(router, desired, topologies);
}

/// Gives the external network routes to the subnets that the router does not translate.
fn add_return_routes(
    router: &RouterRecord,
    desired: &DesiredState,
    topologies: &mut BTreeMap<Uuid, Topology>,
) {
    let Some(gateway) = &router.outside else { return };
    let connected = gateway.routed.iter().filter(|subnet| router.interfaces.contains_key(subnet));
    for subnet in connected.filter_map(|subnet| desired.subnets.get(subnet)) {
        let is_translated = gateway.translates && subnet.cidr.addr().is_ipv4() == gateway.address.is_ipv4();
        let internal =
            topologies.get(&subnet.network).filter(|topology| !is_translated && topology.physical.is_none());
        if let (Some(vni), Some(external)) =
            (internal.map(|topology| topology.vni), topologies.get_mut(&gateway.network))
        {
            external.routes.entry(subnet.cidr.trunc()).or_insert(Hop::Network(vni));
            external.routed.insert(vni);
        }
    }
}

fn first_address(port: Uuid, desired: &DesiredState) -> Option<IpAddr> {
    desired.port(port)?.addresses.first().map(|fixed| fixed.address)
}

/// The subnets of the external network, each with the hop that leaves through it.
type ExternalHops = Vec<(IpNet, Hop)>;

fn external_hops(gateway: &ExternalGatewayRecord, external: &Topology) -> ExternalHops {
    let hop_via = |subnet: IpNet| {
        let is_same_family = subnet.addr().is_ipv4() == gateway.address.is_ipv4();
        let from = (gateway.translates && is_same_family).then_some(gateway.address);
        (subnet, Hop::Outside { network: external.vni, from })
    };
    external.subnets.values().map(|subnet| hop_via(subnet.cidr)).collect()
}

/// Returns the routes that a router adds to the network of one of its interfaces.
fn routes(
    router: &RouterRecord,
    interface: &RouterInterface<'_>,
    interfaces: &[RouterInterface<'_>],
    uplinks: &[(IpNet, Hop)],
) -> Vec<(IpNet, Hop)> {
    let others = interfaces.iter().filter(|other| other.subnet.network != interface.subnet.network);
    let mut routes: Vec<_> = others.map(|other| (other.subnet.cidr.trunc(), other.hop)).collect();
    for RouteRecord { destination, next_hop } in &router.routes {
        let next_hop_interface = interfaces.iter().find(|other| other.subnet.cidr.contains(next_hop));
        let hop = match next_hop_interface {
            Some(next_hop_interface) if next_hop_interface.subnet.network == interface.subnet.network => {
                Some(Hop::Port(*next_hop))
            }
            Some(next_hop_interface) => Some(next_hop_interface.hop),
            None => uplinks.iter().find(|(subnet, _)| subnet.contains(next_hop)).map(|(_, hop)| *hop),
        };
        routes.extend(hop.map(|hop| (destination.trunc(), hop)));
    }
    routes.extend(uplinks.iter().map(|(subnet, hop)| (default_prefix(subnet.addr()), *hop)));
    routes
}
