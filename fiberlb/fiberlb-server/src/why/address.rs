//! Matches the addresses of a request with those of its load balancer, and chooses where the probe goes. Pure.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, SocketAddr},
};

use super::{
    dns::{self, Resolution, Source},
    site::Site,
    step::{Layer, Outcome, Step, list},
};
use crate::{metadata::records::NodeRecord, placement::Placement, published::Targets, status::NodeRecords};

/// An address of the load balancer, and a live node that receives its traffic.
#[derive(Debug, Clone)]
pub(super) struct Endpoint {
    pub(super) address: IpAddr,
    pub(super) node: String,
    /// The node reports that it serves the listener.
    pub(super) is_bound: bool,
}

/// The addresses that clients should use.
pub(super) fn published(site: &Site<'_>, nodes: &NodeRecords) -> BTreeSet<IpAddr> {
    let own = site.floating_ip.clone().unwrap_or_default().or_else(|| site.balancer.client_address());
    match own {
        Some(address) => [address].into(),
        None => nodes
            .values()
            .map(|node| node.public_address.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST)))
            .collect(),
    }
}

/// Whether an operator has declared that a router forwards this address to the load balancer.
fn is_public(site: &Site<'_>, address: IpAddr, nodes: &NodeRecords) -> bool {
    let targets =
        Targets::behind_nat(&site.plan.source.address_pools, site.balancer, &published(site, nodes));
    targets.addresses.contains(&address) && !published(site, nodes).contains(&address)
}

fn holds(node: &NodeRecord, address: IpAddr) -> bool {
    address.is_loopback()
        || node.public_address == Some(address)
        || node.addresses.contains(&address)
        || node.node_addresses.contains(&address)
}

/// Whether connections to this address are meant for the listener's socket.
pub(super) fn belongs_to(site: &Site<'_>, address: IpAddr, nodes: &NodeRecords) -> bool {
    if let Some(own) = site.balancer.client_address() {
        return address == own || site.floating_ip == Ok(Some(address));
    }
    // The kernel prefers a socket that is bound to the address itself.
    let socket = SocketAddr::new(address, site.record.port);
    let has_host_names = !site.record.handling.host_names.is_empty();
    let is_passed_on = site.plan.routers.get(&socket).is_some_and(|router| router.passes_on(has_host_names));
    let is_taken = site.plan.listeners.contains_key(&socket) && !is_passed_on;
    let is_foreign = site.plan.tenants.get(site.project).is_some_and(|tenant| tenant.is_foreign(address));
    !is_taken && !is_foreign && nodes.values().any(|node| holds(node, address))
}

/// Also returns where the request arrives. If that is unknown, the check continues at the published addresses.
pub(super) fn check(site: &Site<'_>, resolution: &Resolution, nodes: &NodeRecords) -> (Step, Vec<Endpoint>) {
    let (mut own, other): (BTreeSet<IpAddr>, BTreeSet<IpAddr>) =
        resolution.addresses.iter().partition(|address| belongs_to(site, **address, nodes));
    let is_reached = !own.is_empty();
    if !is_reached {
        own = published(site, nodes);
    }
    let mut endpoints = Vec::new();
    for &address in &own {
        let holders = nodes.iter().filter(|(_, node)| site.balancer.vip.is_some() || holds(node, address));
        endpoints.extend(holders.map(|(name, _)| Endpoint { address, node: name.clone(), is_bound: false }));
    }
    let location = format!("load balancer {} is at {}", site.balancer_name(), list(&own));
    let mismatch = format!("{location}, not at {}", list(&other));
    let forwarded =
        format!("{mismatch}; if a router or CDN forwards the traffic, check with `photon why --address`");
    let step = match (&resolution.source, &site.floating_ip) {
        // A disabled load balancer releases its virtual IP.
        _ if endpoints.is_empty() && site.balancer.is_enabled => {
            let reason = site
                .balancer
                .address
                .and_then(|address| Placement::explain_vacancy(site.plan, address, nodes));
            let advice =
                reason.as_deref().unwrap_or("start a node that has this address or is in its address pool");
            Layer::Address.broken(format!("{location}, which no live node holds; {advice}"))
        }
        _ if other.is_empty() => Layer::Address.ok(location),
        _ if other.iter().all(|address| is_public(site, *address, nodes)) => {
            Layer::Address.ok(format!("{location}, behind the public address {}", list(&other)))
        }
        _ if is_reached => Layer::Address.step(Outcome::Warning, mismatch),
        (_, Err(reason)) => {
            Layer::Address.unknown(format!("{location}; its floating IP is unknown: {reason}"))
        }
        (Source::Zone(_), _) => {
            dns::with_record_fix(Layer::Address.broken(forwarded), site, resolution, nodes)
        }
        (Source::Resolver(_), _) => Layer::Address.unknown(forwarded),
        _ => Layer::Address.broken(mismatch),
    };
    (step, endpoints)
}

/// An address at which a connection from the node `local` is known to reach the listener and no other program.
pub(super) fn probe_destination(
    site: &Site<'_>,
    endpoints: &[Endpoint],
    local: &str,
    nodes: &NodeRecords,
) -> Option<SocketAddr> {
    // A truncated report may lack the failure to bind.
    let is_verified = |endpoint: &Endpoint| {
        endpoint.is_bound && nodes.get(&endpoint.node).is_some_and(|node| !node.is_partial)
    };
    let on_this_node = endpoints.iter().filter(|endpoint| endpoint.node == local && is_verified(endpoint));
    let local_addresses = on_this_node.map(|endpoint| site.balancer.address.unwrap_or(endpoint.address));
    let is_reachable = |endpoint: &&Endpoint| {
        let mut holders = endpoints.iter().filter(|other| other.address == endpoint.address);
        site.balancer.vip.is_none() && !endpoint.address.is_loopback() && holders.all(is_verified)
    };
    // A node's other addresses may lead elsewhere from here.
    let public_address = |endpoint: &Endpoint| {
        let node = nodes.get(&endpoint.node)?;
        if node.addresses.contains(&endpoint.address) { Some(endpoint.address) } else { node.public_address }
    };
    let remote_addresses = endpoints.iter().filter(is_reachable).filter_map(public_address);
    let is_own = |address: &IpAddr| site.balancer.vip.is_some() || belongs_to(site, *address, nodes);
    let address = local_addresses.chain(remote_addresses).find(is_own)?;
    Some(SocketAddr::new(address, site.record.port))
}
