//! Finds what blocks packets at a port: its state, its node or its security groups.

use std::net::IpAddr;

use uuid::Uuid;

use super::{
    probe::Traffic,
    view::{TenantView, is_system_port, name_or_id},
};
use crate::metadata::records::BindingRecord;

/// The reason why packets are blocked, and a possible fix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Blocker {
    pub(super) reason: String,
    /// The arguments of a `photon net` command that would fix the problem. Empty if no command applies.
    pub(super) remedy: Vec<String>,
}

impl Blocker {
    pub(super) fn new(reason: impl Into<String>, remedy: &[&str]) -> Self {
        Self { reason: reason.into(), remedy: remedy.iter().map(|&arg| arg.to_owned()).collect() }
    }
}

impl TenantView {
    /// Returns a port's name, or its ID if it has none.
    pub(super) fn port_name(&self, id: Uuid) -> String {
        name_or_id(self.desired.port(id).map_or("", |port| port.name.as_str()), id)
    }

    /// Returns the reason why a port can neither send nor receive, regardless of security rules.
    pub(super) fn port_state_blocker(&self, id: Uuid) -> Option<Blocker> {
        let port = self.desired.port(id)?;
        let name = self.port_name(id);
        if is_system_port(port) {
            return Some(Blocker::new(format!("port {name} belongs to a router or a floating IP"), &[]));
        }
        if self.desired.networks.get(&port.network).is_some_and(|network| !network.is_enabled) {
            let network = self.network_name(port.network);
            let remedy = ["update", network.as_str(), "--state", "on"];
            let remedy = if self.is_visible(port.network) { &remedy[..] } else { &[] };
            return Some(Blocker::new(format!("network {network} is disabled"), remedy));
        }
        if !port.is_enabled {
            let remedy = ["port", "update", &name, "--state", "on"];
            return Some(Blocker::new(format!("port {name} is disabled"), &remedy));
        }
        let is_on_lan = self.desired.networks.get(&port.network).is_some_and(|network| network.lan.is_some());
        let lacks_lease = is_on_lan && port.addresses.is_empty();
        let no_lease =
            || Blocker::new(format!("the guest at port {name} has no address from its LAN yet"), &[]);
        match &port.binding {
            Some(binding) => self.node_blocker(id, &name, binding).or_else(|| lacks_lease.then(no_lease)),
            None if port.alias.is_some() => None,
            None => {
                let remedy = ["plug", &name, "--namespace", "NAMESPACE"];
                Some(Blocker::new(format!("port {name} is not attached"), &remedy))
            }
        }
    }

    /// Returns the reason why a port does not work on its node, based on the node's status.
    fn node_blocker(
        &self,
        id: Uuid,
        name: &str,
        BindingRecord { machine: node, .. }: &BindingRecord,
    ) -> Option<Blocker> {
        // Other nodes cannot send packets to a node that has not published its tunnel endpoint.
        let node_status = self.nodes.get(node).filter(|_| self.desired.hosts.contains_key(node));
        let reason = match node_status {
            None => format!("port {name} is attached to {node}, and that node is down"),
            Some(record) => {
                let failure = record.failures.iter().find(|failure| failure.ports.contains(&id))?;
                format!("port {name} does not work on {node}: {}", failure.message)
            }
        };
        Some(Blocker::new(reason, &["port", "show", name]))
    }

    /// Explains that none of a port's rules allows the traffic. `peer` is the remote address as the port sees
    /// it.
    pub(super) fn security_group_blocker(
        &self,
        id: Uuid,
        is_egress: bool,
        peer: IpAddr,
        traffic: Traffic,
    ) -> Blocker {
        let name = self.port_name(id);
        let mut groups = self.group_names(id);
        groups.sort_unstable();
        let Some(first) = groups.first() else {
            let remedy = ["port", "update", &name, "--group", "GROUP"];
            let verb = if is_egress { "send" } else { "receive" };
            let reason = format!("port {name} is in no security group, so it can {verb} only replies");
            return Blocker::new(reason, &remedy);
        };
        let option = if is_egress { "--to" } else { "--from" };
        let group_names = match groups.len() {
            1 => format!("security group {first}"),
            _ => format!("security groups {}", groups.join(", ")),
        };
        let preposition = if is_egress { "to" } else { "from" };
        let traffic_arg = traffic.to_cli_arg(peer.is_ipv6());
        let peer = if super::hosts::is_host(peer) { "hosts".to_owned() } else { peer.to_string() };
        let reason = format!("no rule of {group_names} allows {traffic} {preposition} {peer}");
        Blocker::new(reason, &["group", "allow", first, &traffic_arg, option, &peer])
    }

    fn group_names(&self, id: Uuid) -> Vec<String> {
        let groups = self.desired.port(id).into_iter().flat_map(|port| &port.groups);
        groups.map(|id| self.groups.get(id).cloned().unwrap_or_else(|| id.to_string())).collect()
    }
}
