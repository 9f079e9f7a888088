//! Finds what blocks packets at a port: its state, its node or its security groups.

use std::net::IpAddr;

use ipnet::IpNet;
use photon_runtime::advice::{Fix, FixKind};
use prismnet_proto::hosts::HOSTS;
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
    pub(super) fix: Option<Fix>,
}

impl Blocker {
    pub(super) fn new(reason: impl Into<String>, fix: impl Into<Option<Fix>>) -> Self {
        Self { reason: reason.into(), fix: fix.into() }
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
            return Some(Blocker::new(format!("port {name} belongs to a router or a floating IP"), None));
        }
        if self.desired.networks.get(&port.network).is_some_and(|network| !network.is_enabled) {
            let network = self.network_name(port.network);
            let fix =
                self.is_visible(port.network).then(|| FixKind::EnableNetwork.fix().with("network", &network));
            return Some(Blocker::new(format!("network {network} is disabled"), fix));
        }
        if !port.is_enabled {
            let fix = FixKind::EnablePort.fix().with("port", &name);
            return Some(Blocker::new(format!("port {name} is disabled"), fix));
        }
        let is_on_lan = self.desired.networks.get(&port.network).is_some_and(|network| network.lan.is_some());
        let lacks_lease = is_on_lan && port.addresses.is_empty();
        let no_lease =
            || Blocker::new(format!("the guest at port {name} has no address from its LAN yet"), None);
        match &port.binding {
            Some(binding) => self.node_blocker(id, &name, binding).or_else(|| lacks_lease.then(no_lease)),
            None if port.alias.is_some() => None,
            None => {
                let fix = FixKind::PlugPort.fix().with("port", &name);
                Some(Blocker::new(format!("port {name} is not attached"), fix))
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
        Some(Blocker::new(reason, FixKind::ShowPort.fix().with("port", name)))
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
            let fix = FixKind::SetSecurityGroup.fix().with("port", &name);
            let verb = if is_egress { "send" } else { "receive" };
            let reason = format!("port {name} is in no security group, so it can {verb} only replies");
            return Blocker::new(reason, fix);
        };
        let kind = if is_egress { FixKind::AllowEgress } else { FixKind::AllowIngress };
        let group_names = match groups.len() {
            1 => format!("security group {first}"),
            _ => format!("security groups {}", groups.join(", ")),
        };
        let preposition = if is_egress { "to" } else { "from" };
        let (protocol, port) = traffic.to_rule(peer.is_ipv6());
        let fix = kind.fix().with("group", first).with("traffic", traffic.to_cli_arg(peer.is_ipv6()));
        let fix = fix.with("protocol", protocol).with("port", port);
        let (peer, prefix) = if super::hosts::is_host(peer) {
            ("hosts".to_owned(), HOSTS.to_owned())
        } else {
            (peer.to_string(), IpNet::from(peer).to_string())
        };
        let reason = format!("no rule of {group_names} allows {traffic} {preposition} {peer}");
        Blocker::new(reason, fix.with("peer", peer).with("prefix", prefix))
    }

    fn group_names(&self, id: Uuid) -> Vec<String> {
        let groups = self.desired.port(id).into_iter().flat_map(|port| &port.groups);
        groups.map(|id| self.groups.get(id).cloned().unwrap_or_else(|| id.to_string())).collect()
    }
}
