//! Adds routers to the topology. Pure.
//!
//! There is no router as such: each network knows where its packets go on. If two routers know a way, the one that is older counts.

use std::{collections::BTreeMap, net::IpAddr};

use ipnet::IpNet;
use prismnet_fabric::Hop;
use uuid::Uuid;

use super::{Topology, everywhere};
use crate::{
    desired_state::DesiredState,
    metadata::records::{OutsideRecord, RouteRecord, RouterRecord, SubnetRecord},
};

/// Where a router is in a network.
struct End<'a> {
    subnet: &'a SubnetRecord,
    /// How packets from other networks get there.
    way: Hop,
}

/// Connects the networks of a router with each other and with the outside.
pub(super) fn connect(router: &RouterRecord, wanted: &DesiredState, all: &mut BTreeMap<Uuid, Topology>) {
    let mut ends = Vec::new();
    for (subnet, port) in &router.interfaces {
        let Some(subnet) = wanted.subnets.get(subnet) else { continue };
        let Some(outline) = all.get_mut(&subnet.network) else { continue };
        outline.routers.insert(*port);
        let way = match outline.physical {
            // Nobody outside knows the way back to another address.
            Some(_) => Hop::Outside { network: outline.vni, from: address_of(*port, wanted) },
            None => Hop::Network(outline.vni),
        };
        ends.push(End { subnet, way });
    }
    let mut outside = WaysOut::new();
    if let Some(record) = &router.outside
        && let Some(external) = all.get_mut(&record.network)
    {
        external.routers.insert(record.port);
        external.gateways.insert(record.address);
        outside = ways_out(record, external);
    }
    if !router.is_enabled {
        return;
    }
    for end in &ends {
        let own = routes(router, end, &ends, &outside);
        if let Some(outline) = all.get_mut(&end.subnet.network) {
            for (destination, hop) in own {
                outline.routes.entry(destination).or_insert(hop);
            }
            let is_outside =
                |route: &&RouteRecord| outside.iter().any(|(subnet, _)| subnet.contains(&route.next_hop));
            for RouteRecord { destination, next_hop } in router.routes.iter().filter(is_outside) {
                outline.next_hops.entry(destination.trunc()).or_insert(Some(*next_hop));
                outline.next_hops.extend(outside.iter().map(|(subnet, _)| (subnet.trunc(), None)));
            }
        }
    }
    route_back(router, wanted, all);
}

/// Gives the external network routes to the subnets that the router does not translate.
fn route_back(router: &RouterRecord, wanted: &DesiredState, all: &mut BTreeMap<Uuid, Topology>) {
    let Some(outside) = &router.outside else { return };
    let connected = outside.routed.iter().filter(|subnet| router.interfaces.contains_key(subnet));
    for subnet in connected.filter_map(|subnet| wanted.subnets.get(subnet)) {
        let is_translated = outside.translates && subnet.cidr.addr().is_ipv4() == outside.address.is_ipv4();
        let inside = all.get(&subnet.network).filter(|outline| !is_translated && outline.physical.is_none());
        if let (Some(vni), Some(external)) =
            (inside.map(|outline| outline.vni), all.get_mut(&outside.network))
        {
            external.routes.entry(subnet.cidr.trunc()).or_insert(Hop::Network(vni));
            external.routed.insert(vni);
        }
    }
}

fn address_of(port: Uuid, wanted: &DesiredState) -> Option<IpAddr> {
    wanted.port(port)?.addresses.first().map(|own| own.address)
}

/// Ways to the rest of the world, by the subnets that are between.
type WaysOut = Vec<(IpNet, Hop)>;

fn ways_out(outside: &OutsideRecord, external: &Topology) -> WaysOut {
    let way = |subnet: IpNet| {
        let is_same = subnet.addr().is_ipv4() == outside.address.is_ipv4();
        let from = Some(outside.address).filter(|_address| outside.translates && is_same);
        (subnet, Hop::Outside { network: external.vni, from })
    };
    external.subnets.values().map(|subnet| way(subnet.cidr)).collect()
}

/// The routes that a router gives to the network at one of its ends.
fn routes(
    router: &RouterRecord,
    end: &End<'_>,
    ends: &[End<'_>],
    outside: &[(IpNet, Hop)],
) -> Vec<(IpNet, Hop)> {
    let others = ends.iter().filter(|other| other.subnet.network != end.subnet.network);
    let mut routes: Vec<_> = others.map(|other| (other.subnet.cidr.trunc(), other.way)).collect();
    for RouteRecord { destination, next_hop } in &router.routes {
        let beside = ends.iter().find(|other| other.subnet.cidr.contains(next_hop));
        let hop = match beside {
            Some(beside) if beside.subnet.network == end.subnet.network => Some(Hop::Port(*next_hop)),
            Some(beside) => Some(beside.way),
            None => outside.iter().find(|(subnet, _)| subnet.contains(next_hop)).map(|(_, hop)| *hop),
        };
        routes.extend(hop.map(|hop| (destination.trunc(), hop)));
    }
    routes.extend(outside.iter().map(|(subnet, hop)| (everywhere(subnet.addr()), *hop)));
    routes
}
