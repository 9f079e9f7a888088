//! The ports that other nodes may probe with an empty connection.

use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;
use nix::ifaddrs::getifaddrs;
use photon_checks::PublicPort;
use photon_projects::DEFAULT_PROJECT;

use super::label;
use crate::{
    interfaces::to_ip,
    metadata::records::{ListenerProtocol, NodeRecord},
    plan::Plan,
};

/// The HTTP and HTTPS ports that a node serves in `network`. Other nodes may have no route to its other networks.
pub(super) fn public_ports(plan: &Plan, node: &NodeRecord, network: Option<IpNet>) -> Vec<PublicPort> {
    let is_reachable = |ip: IpAddr| {
        let is_local = node.addresses.contains(&ip) || node.node_addresses.contains(&ip);
        ip.is_unspecified() || is_local && network.is_some_and(|network| network.contains(&ip))
    };
    let addresses = plan.listeners.keys().filter(|address| is_reachable(address.ip()));
    addresses.filter_map(|address| public_port(plan, node, *address)).collect()
}

fn public_port(plan: &Plan, node: &NodeRecord, address: SocketAddr) -> Option<PublicPort> {
    // A TCP listener would pass the connection to a member.
    if plan.default_at(address).is_some_and(|listener| listener.is_tcp) {
        return None;
    }
    let state = &plan.source;
    let balancers = plan.listeners_at(address).filter_map(|listener| {
        let record = state.listeners.get(&listener.id)?;
        let is_web = matches!(record.protocol, ListenerProtocol::Http | ListenerProtocol::TerminatedHttps);
        let is_public = record.handling.allowed_cidrs.is_empty() && record.proxies.is_empty();
        (is_web && is_public && node.listener_failure(listener.id).is_none()).then_some(record.balancer)
    });
    // A shared port is listed once, under `default` if possible, so that its failure is notified.
    let id = balancers.min_by_key(|id| state.project_of(*id) != DEFAULT_PROJECT)?;
    let name = label(&state.balancers.get(&id)?.name, id);
    // The wildcard `[::]` serves IPv4 too.
    let ip = node.public_address.filter(|_| address.ip().is_unspecified()).unwrap_or_else(|| address.ip());
    Some(PublicPort::new(SocketAddr::new(ip, address.port()), &name, state.project_of(id)))
}

/// The network of one of this node's addresses.
pub(super) fn network_of(address: IpAddr) -> Option<IpNet> {
    let entry = getifaddrs().ok()?.find(|entry| entry.address.and_then(to_ip) == Some(address))?;
    IpNet::with_netmask(address, to_ip(entry.netmask?)?).ok()
}
