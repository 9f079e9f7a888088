//! Compares what the ports can do before and after a change. Pure.
//!
//! Deleting or unplugging a port, and removing a forwarded port, a floating IP or a rule, is a command's purpose.
//! Only the things that depend on them are reported.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
};

use ipnet::IpNet;
use photon_records::declarations::v1::{Assessment, Dependency, Interruption, Outage};
use prismnet_fabric::{Hop, Vni, reserved::NAT_NETWORK};
use uuid::Uuid;

use super::{Outcome, QueryEndpoint, ReachabilityQuery, TenantView, Traffic, view::is_system_port};
use crate::metadata::records::{ForwardRecord, PortRecord, RemoteRecord, RuleRecord};

/// Stands for any client outside the cloud (RFC 5737).
const OUTSIDE_CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::new(203, 0, 113, 254));
const UDP: u8 = 17;

pub(crate) struct Comparison<'a> {
    pub(crate) before: &'a TenantView,
    pub(crate) after: &'a TenantView,
    /// Adds the project with this ID to an interruption.
    pub(crate) label: &'a dyn Fn(&str, Interruption) -> Interruption,
    pub(crate) has_time: &'a dyn Fn() -> bool,
}

impl Comparison<'_> {
    pub(crate) fn assess(&self, dependencies: &[Dependency]) -> Assessment {
        let mut assessment = Assessment::default();
        let mut owners = BTreeMap::new();
        let ports = self.before.desired.ports.values().flat_map(|ports| ports.iter());
        for (&id, port) in ports.take_while(|_| (self.has_time)()) {
            owners.extend(port.addresses.iter().map(|fixed| ((fixed.subnet, fixed.address), id)));
            if port.alias.is_some() || !is_system_port(port) {
                self.add_port(id, port, &mut assessment);
            }
        }
        for dependency in dependencies.iter().take_while(|_| (self.has_time)()) {
            let address = dependency.subnet_id.parse().ok().zip(dependency.address.parse().ok());
            let port = dependency.port_id.parse().ok().or_else(|| owners.get(&address?).copied());
            assessment.outages.extend(port.and_then(|port| self.refusal(port, dependency)));
        }
        if !(self.has_time)() {
            "there are too many ports to check".clone_into(&mut assessment.limitation);
        }
        assessment
    }

    fn add_port(&self, id: Uuid, old: &PortRecord, assessment: &mut Assessment) {
        if !is_up(self.before, old) {
            return;
        }
        let name = self.before.port_name(id);
        let project = self.before.desired.projects.get(&id).map_or("", |project| project.as_str());
        let mut stop = |event: &str| {
            let addresses = old.addresses.iter().map(|fixed| format!("{project}/{}", fixed.address));
            let references = addresses.chain([id.to_string()]);
            assessment
                .outages
                .extend(references.map(|reference| Outage::new(reference, format!("port {name} {event}"))));
        };
        let Some(new) = self.after.desired.port(id) else { return stop("is deleted") };
        if old.binding.is_some() && new.binding.is_none() {
            return stop("is unplugged");
        }
        let mut reasons = Vec::from_iter(self.failure(old, new));
        if let Some(event) = reasons.first() {
            stop(event);
        } else {
            for (address, is_deleted) in self.lost_floating_ips(id) {
                let event = format!("loses floating IP {address}");
                let reference =
                    if old.alias.is_some() { id.to_string() } else { format!("{project}/{address}") };
                assessment.outages.push(Outage::new(reference, format!("port {name} {event}")));
                reasons.extend((!is_deleted).then_some(event));
            }
            reasons.extend(self.new_source_address(id, old));
            reasons.extend(self.lost_routes(id, old));
            reasons.extend(self.lost_forwards(id, old, new));
            reasons.extend(self.lost_rules(old, new));
        }
        // FiberLB reports a load balancer's port as its listeners.
        for reason in reasons.into_iter().filter(|_| old.alias.is_none()) {
            assessment.interruptions.push((self.label)(project, Interruption::new("port", &name, reason)));
        }
    }

    /// Returns the reason why all of a port's traffic stops.
    fn failure(&self, old: &PortRecord, new: &PortRecord) -> Option<String> {
        if !new.is_enabled {
            return Some("is switched off".to_owned());
        }
        if !is_up(self.after, new) {
            return Some(format!(
                "is in network {}, which is switched off",
                self.after.network_name(new.network)
            ));
        }
        if new.binding != old.binding {
            return Some("is attached elsewhere".to_owned());
        }
        if new.mac != old.mac {
            return Some("gets another MAC address".to_owned());
        }
        let lost = old.addresses.iter().find(|fixed| !new.addresses.contains(fixed))?;
        Some(format!("loses address {}", lost.address))
    }

    /// Returns each address with whether it is released.
    fn lost_floating_ips(&self, id: Uuid) -> Vec<(IpAddr, bool)> {
        let kept = working_floating_ips(self.after, id);
        let lost = working_floating_ips(self.before, id).into_iter().filter(|entry| !kept.contains(entry));
        let is_deleted =
            |address| self.after.desired.floating_ips.values().all(|record| record.address != address);
        lost.map(|(_, address)| (address, is_deleted(address))).collect()
    }

    fn new_source_address(&self, id: Uuid, port: &PortRecord) -> Option<String> {
        let known = working_floating_ips(self.before, id);
        let (_, address) =
            working_floating_ips(self.after, id).into_iter().find(|entry| !known.contains(entry))?;
        let is_translated = matches!(default_route(self.before, port)?, Hop::Outside { from: Some(_), .. });
        is_translated
            .then(|| format!("loses its connections to the outside, which then sees floating IP {address}"))
    }

    fn lost_routes(&self, id: Uuid, port: &PortRecord) -> Vec<String> {
        let network = |view: &TenantView| {
            view.fabric.networks.get(&view.desired.networks.get(&port.network)?.vni).cloned()
        };
        let Some((old, new)) = network(self.before).zip(network(self.after)) else { return Vec::new() };
        let has_family =
            |address: IpAddr| port.addresses.iter().any(|fixed| fixed.address.is_ipv4() == address.is_ipv4());
        // A floating IP is the port's source address whatever the router has, and its loss is reported by itself.
        let has_own_address = !working_floating_ips(self.before, id).is_empty();
        let mut reasons = Vec::new();
        for fixed in &port.addresses {
            let gateway = |view: &TenantView| view.desired.subnets.get(&fixed.subnet)?.gateway;
            // The data path answers for any address, so a guest can use its old gateway until it learns a new one.
            let lost = gateway(self.before).filter(|_| gateway(self.after).is_none());
            reasons.extend(lost.map(|gateway| format!("loses its gateway {gateway}")));
        }
        for (prefix, hop) in old.routes.iter().filter(|(prefix, _)| has_family(prefix.addr())) {
            let is_default = prefix.prefix_len() == 0;
            match (hop, new.routes.get(prefix).filter(|next| is_passable(self.after, **next))) {
                _ if !is_passable(self.before, *hop) => {}
                (Hop::Outside { .. }, _) if has_own_address && prefix.addr().is_ipv4() => {}
                (_, Some(next)) if next == hop => {}
                (Hop::Outside { .. }, Some(_)) if is_default => {
                    reasons
                        .push("loses its connections to the outside, which sees another address".to_owned());
                }
                (_, None) if is_default => reasons.push("loses its route to the outside".to_owned()),
                // The default route has the same fate, and says more.
                (Hop::Outside { .. }, _) | (_, Some(_)) => {}
                (Hop::Network(vni), None) if !self.has_peers_in(*vni, port) => {}
                (_, None) => reasons.push(format!("loses its route to {prefix}")),
            }
        }
        reasons
    }

    /// Whether a network is another than the port's own, and has something to talk to.
    fn has_peers_in(&self, vni: Vni, port: &PortRecord) -> bool {
        let Some((id, _)) = self.before.network(vni) else { return true };
        let mut ports = self.before.desired.ports.get(&id).into_iter().flat_map(|ports| ports.values());
        id != port.network && ports.any(|peer| is_up(self.before, peer))
    }

    fn lost_forwards(&self, id: Uuid, old: &PortRecord, new: &PortRecord) -> Vec<String> {
        // Forwarded ports lead to the lowest address, as DHCP does, but the guest learns of a new one later.
        let target = |port: &PortRecord| {
            port.addresses.iter().map(|fixed| fixed.address).filter(IpAddr::is_ipv4).min()
        };
        if let Some(address) = target(new).filter(|_| !old.forwards.is_empty() && target(new) != target(old))
        {
            return vec![format!("its forwarded ports lead to {address}, which the guest does not have yet")];
        }
        // The guest's replies take its default route.
        let uses_nat =
            |view| matches!(default_route(view, old), Some(Hop::Outside { network: NAT_NETWORK, .. }));
        let is_removal = new.forwards.iter().all(|forward| old.forwards.contains(forward));
        let is_lost = |forward: &&ForwardRecord| {
            if !new.forwards.contains(forward) {
                return !is_removal;
            }
            if uses_nat(self.before) && !uses_nat(self.after) {
                return true;
            }
            let traffic = traffic(forward.protocol == UDP, forward.first_port);
            let clients = self.clients(old);
            clients.into_iter().any(|client| {
                let from = QueryEndpoint::Address(client);
                reaches(self.before, from, id, traffic) && !reaches(self.after, from, id, traffic)
            })
        };
        let lost = old.forwards.iter().filter(is_lost);
        lost.map(|forward| format!("forwarded port {} stops answering", forward.first_port)).collect()
    }

    /// Returns an address for each class of outside clients that a port's rules admit.
    fn clients(&self, port: &PortRecord) -> BTreeSet<IpAddr> {
        const CLIENTS_MAX: usize = 16;
        let mut prefixes = Vec::new();
        for rule in rules(self.before, &port.groups).filter(|rule| !rule.is_egress && !rule.is_ipv6) {
            match rule.remote {
                RemoteRecord::Prefix(prefix) => prefixes.push(prefix),
                RemoteRecord::AddressGroup(id) => {
                    let group = self.before.desired.address_groups.get(&id);
                    prefixes.extend(group.iter().flat_map(|group| &group.prefixes));
                }
                _ => {}
            }
        }
        let addresses = prefixes.iter().filter_map(|prefix| prefix.hosts().next());
        let addresses = addresses.filter(|address| !super::hosts::is_host(*address));
        addresses.take(CLIENTS_MAX).chain([OUTSIDE_CLIENT]).collect()
    }

    /// Compares the rules of a port whose groups change. A change to a group's own rules is the command's purpose.
    fn lost_rules(&self, old: &PortRecord, new: &PortRecord) -> Option<String> {
        if !new.is_guarded || (old.is_guarded && old.groups.is_subset(&new.groups)) {
            return None;
        }
        let kept: Vec<_> = rules(self.after, &new.groups).collect();
        if !old.is_guarded {
            let admits_all = |rule: &&RuleRecord| {
                !rule.is_egress && rule.protocol.is_none() && matches_all_peers(rule.remote)
            };
            return (!kept.iter().any(admits_all))
                .then(|| "gets only the traffic that its groups allow".to_owned());
        }
        let is_used =
            |rule: &&RuleRecord| old.addresses.iter().any(|fixed| fixed.address.is_ipv6() == rule.is_ipv6);
        let group = old.groups.difference(&new.groups).find(|&&group| {
            let all_rules = self.after.desired.rules.values().flat_map(|pages| pages.values());
            let is_admitted = all_rules
                .flat_map(|page| page.rules.values())
                .any(|rule| rule.remote == RemoteRecord::Group(group));
            let own = BTreeSet::from([group]);
            let mut own_rules = rules(self.before, &own).filter(is_used);
            is_admitted || own_rules.any(|rule| !kept.iter().any(|other| includes(other, rule)))
        })?;
        let name = self.before.groups.get(group).cloned().unwrap_or_else(|| group.to_string());
        Some(format!("loses traffic that security group {name} allows"))
    }

    fn refusal(&self, port: Uuid, dependency: &Dependency) -> Option<Outage> {
        let traffic = traffic(dependency.is_udp, dependency.port.try_into().ok()?);
        self.before.desired.port(port)?;
        if reaches(self.after, QueryEndpoint::Host, port, traffic) {
            return None;
        }
        if !reaches(self.before, QueryEndpoint::Host, port, traffic) {
            return Some(Outage::existing(&dependency.key));
        }
        Some(Outage::new(
            &dependency.key,
            format!("the nodes no longer reach {traffic} of port {}", self.before.port_name(port)),
        ))
    }
}

fn is_up(view: &TenantView, port: &PortRecord) -> bool {
    let is_attached = port.binding.is_some() || port.alias.is_some();
    is_attached
        && port.is_enabled
        && view.desired.networks.get(&port.network).is_some_and(|network| network.is_enabled)
}

fn is_enabled(view: &TenantView, vni: Vni) -> bool {
    view.fabric.networks.get(&vni).is_none_or(|network| network.is_enabled)
}

/// Whether the external network of a route forwards packets.
fn is_passable(view: &TenantView, hop: Hop) -> bool {
    match hop {
        Hop::Outside { network, .. } => is_enabled(view, network),
        Hop::Network(_) | Hop::Port(_) => true,
    }
}

fn working_floating_ips(view: &TenantView, port: Uuid) -> Vec<(Vni, IpAddr)> {
    view.floating_ips(port).into_iter().filter(|(vni, _)| is_enabled(view, *vni)).collect()
}

fn default_route(view: &TenantView, port: &PortRecord) -> Option<Hop> {
    let network = view.fabric.networks.get(&view.desired.networks.get(&port.network)?.vni)?;
    network.routes.get(&IpNet::default()).copied()
}

fn traffic(is_udp: bool, port: u16) -> Traffic {
    if is_udp { Traffic::Udp(port) } else { Traffic::Tcp(port) }
}

fn reaches(view: &TenantView, from: QueryEndpoint, port: Uuid, traffic: Traffic) -> bool {
    let diagnosis = view.diagnose(&ReachabilityQuery { from, to: QueryEndpoint::Port(port), traffic });
    diagnosis.is_ok_and(|diagnosis| matches!(diagnosis.outcome, Outcome::Reached | Outcome::Beyond))
}

fn rules<'a>(view: &'a TenantView, groups: &'a BTreeSet<Uuid>) -> impl Iterator<Item = &'a RuleRecord> {
    let pages =
        groups.iter().filter_map(|group| view.desired.rules.get(group)).flat_map(|pages| pages.values());
    pages.flat_map(|page| page.rules.values())
}

fn matches_all_peers(remote: RemoteRecord) -> bool {
    match remote {
        RemoteRecord::Prefix(prefix) => prefix.prefix_len() == 0,
        other => other == RemoteRecord::Anybody,
    }
}

/// Whether `wide` allows all traffic that `narrow` does.
fn includes(wide: &RuleRecord, narrow: &RuleRecord) -> bool {
    let has_remote = match (wide.remote, narrow.remote) {
        (RemoteRecord::Prefix(wide), RemoteRecord::Prefix(narrow)) => wide.contains(&narrow),
        (wide, narrow) => matches_all_peers(wide) || wide == narrow,
    };
    let has_ports = wide.first_port.unwrap_or(0) <= narrow.first_port.unwrap_or(0)
        && wide.last_port.unwrap_or(u16::MAX) >= narrow.last_port.unwrap_or(u16::MAX);
    let has_traffic = wide.protocol.is_none() || (wide.protocol == narrow.protocol && has_ports);
    wide.is_egress == narrow.is_egress && wide.is_ipv6 == narrow.is_ipv6 && has_remote && has_traffic
}
