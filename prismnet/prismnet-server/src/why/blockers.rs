//! Finds what blocks packets at a port: its state, its node or its security groups.

use std::net::IpAddr;

use uuid::Uuid;

use super::{
    probe::Traffic,
    view::{TenantView, called, is_of_networks},
};
use crate::metadata::records::BindingRecord;

/// What stops packets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Blocker {
    pub(super) why: String,
    /// The words of a command that would change it, behind `photon net`; none: there is no such command.
    pub(super) remedy: Vec<String>,
}

impl Blocker {
    pub(super) fn new(why: impl Into<String>, remedy: &[&str]) -> Self {
        Self { why: why.into(), remedy: remedy.iter().map(|&word| word.to_owned()).collect() }
    }
}

impl TenantView {
    /// What a port is called.
    pub(super) fn port_name(&self, id: Uuid) -> String {
        called(self.wanted.port(id).map_or("", |port| port.name.as_str()), id)
    }

    /// Why a port neither sends nor gets anything, whatever the rules say.
    pub(super) fn standing(&self, id: Uuid) -> Option<Blocker> {
        let port = self.wanted.port(id)?;
        let name = self.port_name(id);
        if is_of_networks(port) {
            return Some(Blocker::new(format!("port {name} belongs to a router or a floating IP"), &[]));
        }
        if self.wanted.networks.get(&port.network).is_some_and(|network| !network.is_enabled) {
            let network = self.network_name(port.network);
            let remedy = ["update", network.as_str(), "--state", "on"];
            let remedy = if self.is_own(port.network) { &remedy[..] } else { &[] };
            return Some(Blocker::new(format!("network {network} is disabled"), remedy));
        }
        if !port.is_enabled {
            let remedy = ["port", "update", &name, "--state", "on"];
            return Some(Blocker::new(format!("port {name} is disabled"), &remedy));
        }
        match &port.binding {
            Some(binding) => self.failure(id, &name, binding),
            None if port.alias.is_some() => None,
            None => {
                let remedy = ["plug", &name, "--namespace", "NAMESPACE"];
                Some(Blocker::new(format!("port {name} is not plugged in"), &remedy))
            }
        }
    }

    /// Why a port does not work where it is plugged in, as its machine says.
    fn failure(
        &self,
        id: Uuid,
        name: &str,
        BindingRecord { machine, .. }: &BindingRecord,
    ) -> Option<Blocker> {
        // Where it is not known yet, nobody sends it packets.
        let known = self.machines.get(machine).filter(|_| self.wanted.hosts.contains_key(machine));
        let why = match known {
            None => format!("port {name} is plugged in on {machine}, and that node is down"),
            Some(record) => {
                let failure = record.failures.iter().find(|failure| failure.ports.contains(&id))?;
                format!("port {name} does not work on {machine}: {}", failure.message)
            }
        };
        Some(Blocker::new(why, &["port", "show", name]))
    }

    /// No rule of a port lets something pass. `other` is the address at the other end, as the port knows it.
    pub(super) fn refused(&self, id: Uuid, is_sent: bool, other: IpAddr, traffic: Traffic) -> Blocker {
        let name = self.port_name(id);
        let mut groups = self.groups_of(id);
        groups.sort_unstable();
        let Some(first) = groups.first() else {
            let remedy = ["port", "update", &name, "--group", "GROUP"];
            let verb = if is_sent { "sends" } else { "gets" };
            let why = format!("port {name} is in no security group, and {verb} nothing but answers");
            return Blocker::new(why, &remedy);
        };
        let (lets, option) = if is_sent { ("out", "--to") } else { ("in", "--from") };
        let whose = match groups.len() {
            1 => format!("security group {first}"),
            _ => format!("security groups {}", groups.join(", ")),
        };
        let with = if is_sent { "to" } else { "from" };
        let typed = traffic.typed(other.is_ipv6());
        let other = if super::hosts::is_host(other) { "hosts".to_owned() } else { other.to_string() };
        let why = format!("no rule of {whose} lets {lets} {traffic} {with} {other}");
        Blocker::new(why, &["group", "allow", first, &typed, option, &other])
    }

    /// What the security groups of a port are called.
    fn groups_of(&self, id: Uuid) -> Vec<String> {
        let groups = self.wanted.port(id).into_iter().flat_map(|port| &port.groups);
        groups.map(|id| self.groups.get(id).cloned().unwrap_or_else(|| id.to_string())).collect()
    }
}
