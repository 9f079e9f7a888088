//! The outcomes of addresses without some nodes. Pure.
//!
//! There is no gateway node. Every node on a physical network answers for the addresses of routers and load
//! balancers, and a guest's own node answers for its floating IPs and forwarded ports.

use std::{collections::BTreeMap, net::IpAddr};

use photon_checks::{Impact, Kind, NodeLoss, Outcome};
use photon_records::Stored;
use uuid::Uuid;

use super::{Records, belongs_to_instance};
use crate::metadata::records::{FloatingIpRecord, PortRecord, RouterRecord};

/// `has_quorum` is about PrismNET's own store.
pub(super) fn predict(records: &Records, loss: &NodeLoss, has_quorum: bool) -> Vec<Impact> {
    let attached =
        || records.ports.values().filter(|port| port.record.is_enabled && port.record.binding.is_some());
    let mut claimants = BTreeMap::<_, Vec<_>>::new();
    for port in attached().filter(|port| !port.record.pairs.is_empty() || !port.record.claims.is_empty()) {
        claimants.entry(port.record.network).or_default().push(port);
    }
    let prediction = Prediction {
        records,
        loss,
        earlier: loss.earlier_by_reference(),
        are_instances_unknown: loss.is_unknown(Kind::Instances),
        claimants,
        has_quorum,
    };
    let mut impacts = Vec::new();
    impacts.extend(records.routers.iter().filter_map(|router| prediction.gateway(router)));
    impacts.extend(records.floating_ips.iter().filter_map(|address| prediction.floating_ip(address)));
    impacts.extend(attached().filter_map(|port| prediction.fixed_addresses(port)));
    impacts.extend(attached().filter_map(|port| prediction.forwards(port)));
    impacts
}

struct Prediction<'a> {
    records: &'a Records,
    loss: &'a NodeLoss,
    earlier: BTreeMap<&'a str, &'a Impact>,
    are_instances_unknown: bool,
    /// The attached ports that may hold shared addresses, by network.
    claimants: BTreeMap<Uuid, Vec<&'a Stored<PortRecord>>>,
    has_quorum: bool,
}

fn unnamed(outcome: Outcome, reason: impl Into<String>) -> Impact {
    Impact::new(Kind::Addresses, outcome, "", reason)
}

fn named<E>(mut impact: Impact, name: impl ToString, resource: &Stored<E>) -> Impact {
    impact.name = name.to_string();
    impact.with_ids(&resource.project, resource.id.to_string())
}

impl Prediction<'_> {
    fn gateway(&self, router: &Stored<RouterRecord>) -> Option<Impact> {
        let gateway = router.record.outside.as_ref().filter(|_| router.record.is_enabled)?;
        let mut impact = self.on_all_nodes(gateway.network)?;
        impact.references.push(gateway.address.to_string());
        Some(named(impact, gateway.address, router))
    }

    fn floating_ip(&self, floating_ip: &Stored<FloatingIpRecord>) -> Option<Impact> {
        let FloatingIpRecord { network, address, target, .. } = floating_ip.record;
        let target = target?;
        let port = self.records.ports.get(&target.port)?;
        let mut impact = match &port.record {
            PortRecord { alias: Some(_), .. } => self.on_all_nodes(network)?,
            PortRecord { binding: Some(_), .. } => self.behind_port(port, network)?,
            _ => self.shared_address(port.record.network, target.address, network)?,
        };
        impact.references.push(address.to_string());
        // A load balancer has the ID of its port.
        impact.references.extend(port.record.alias.map(|_| port.id.to_string()));
        Some(named(impact, address, floating_ip))
    }

    /// The private addresses of an instance are left out, because the instance's own impact covers them.
    fn fixed_addresses(&self, port: &Stored<PortRecord>) -> Option<Impact> {
        let network = self.records.networks.get(&port.record.network)?;
        let is_public = network.lan.is_some() || network.physical.is_some();
        if !is_public && belongs_to_instance(&port.record) {
            return None;
        }
        let mut impact = self.behind_port(port, port.record.network)?;
        impact.references.push(port.id.to_string());
        for fixed in &port.record.addresses {
            impact.references.push(format!("{}/{}", fixed.subnet, fixed.address));
            impact.references.extend(is_public.then(|| fixed.address.to_string()));
        }
        Some(named(impact, port.record.addresses.first()?.address, port))
    }

    fn forwards(&self, port: &Stored<PortRecord>) -> Option<Impact> {
        let PortRecord { forwards, binding, network, .. } = &port.record;
        let node = &binding.as_ref().filter(|_| !forwards.is_empty())?.machine;
        let mut impact = self.behind_port(port, *network)?;
        if impact.outcome().works() {
            let reason = format!("{}, and its forwarded ports move to that node's address", impact.reason);
            impact = unnamed(Outcome::Unavailable, reason);
            impact.is_expected = true;
        }
        let numbers: Vec<String> = forwards.iter().map(|forward| forward.first_port.to_string()).collect();
        let name = format!("{}:{}", self.records.hosts.get(node)?.address, numbers.join(","));
        Some(named(impact, name, port))
    }

    /// Predicts an address for which every node on `network` answers.
    fn on_all_nodes(&self, network: Uuid) -> Option<Impact> {
        let connected = self.records.hosts.keys().filter(|node| self.is_connected(node, network));
        let (off, remaining): (Vec<_>, Vec<_>) = connected.partition(|node| self.is_off(node));
        let node = off.first()?;
        Some(if remaining.is_empty() {
            unnamed(Outcome::Unavailable, "no remaining node is connected to its physical network")
        } else {
            unnamed(
                Outcome::FailingOver,
                format!("other nodes take the traffic that the LAN sends to {node}"),
            )
        })
    }

    /// Predicts an address in `network` that leads to an attached port.
    fn behind_port(&self, port: &Stored<PortRecord>, network: Uuid) -> Option<Impact> {
        let node = &port.record.binding.as_ref().filter(|_| port.record.is_enabled)?.machine;
        if let Some(instance) = self.earlier.get(port.id.to_string().as_str()) {
            return Some(self.behind_instance(instance, network));
        }
        if belongs_to_instance(&port.record) {
            let may_stop = self.is_off(node) || !self.loss.stores_without_quorum.is_empty();
            let is_unknown = may_stop && self.are_instances_unknown;
            return is_unknown.then(|| unnamed(Outcome::Unknown, "the outcome for its instance is unknown"));
        }
        let mut impact = unnamed(Outcome::Unavailable, format!("its port is attached on {node}"));
        impact.is_expected = true;
        self.is_off(node).then_some(impact)
    }

    fn behind_instance(&self, instance: &Impact, network: Uuid) -> Impact {
        let Impact { name, reason, references, .. } = instance;
        let target = references.iter().find_map(|reference| reference.strip_prefix("target/"));
        let mut impact = match target {
            Some(node) if !self.is_connected(node, network) => {
                let reason = format!("instance {name} moves to {node}, which is not on its physical network");
                unnamed(Outcome::Unavailable, reason)
            }
            // An address holds no data, so it is never lost.
            _ => unnamed(instance.outcome().min(Outcome::Unavailable), format!("instance {name}: {reason}")),
        };
        impact.is_expected = instance.is_expected;
        impact.is_inherited = !instance.outcome().works();
        impact
    }

    /// Predicts a floating IP in `external` whose target guests pass between them, as keepalived does.
    fn shared_address(&self, network: Uuid, address: IpAddr, external: Uuid) -> Option<Impact> {
        let mut ports = self.claimants.get(&network)?.clone();
        ports.retain(|Stored { record, .. }| {
            record.claims.contains_key(&address)
                || record.pairs.iter().any(|pair| pair.prefix.contains(&address))
        });
        let holder = ports.iter().max_by_key(|port| (port.record.claims.get(&address), port.id))?;
        let impact = self.behind_port(holder, external)?;
        // A claim is stored, so the address moves only with a quorum.
        if !self.has_quorum {
            return Some(impact);
        }
        ports.retain(|port| self.behind_port(port, external).is_none());
        let mut nodes = ports.iter().filter_map(|port| Some(&port.record.binding.as_ref()?.machine));
        Some(match nodes.find(|node| !self.is_off(node) && self.is_connected(node, external)) {
            Some(node) => unnamed(Outcome::FailingOver, format!("a guest on {node} can claim {address}")),
            None => impact,
        })
    }

    /// `node.name` in the configuration may differ from the node's name in the cloud.
    fn is_off(&self, name: &str) -> bool {
        let by_address = || self.loss.node(&self.records.hosts.get(name)?.address.to_string());
        self.loss.node(name).or_else(by_address).is_some_and(|node| node.is_off())
    }

    /// Whether a node has an interface on a network. An older node does not report them, and counts as connected.
    fn is_connected(&self, node: &str, network: Uuid) -> bool {
        let Some(network) = self.records.networks.get(&network) else { return true };
        let Some(host) = self.records.hosts.get(node) else { return false };
        match (&network.lan, &network.physical, &host.links) {
            (Some(lan), ..) => lan.interface_of(node).is_some(),
            (_, Some(physical), Some(links)) => links.physical_mtus.contains_key(&physical.name),
            _ => true,
        }
    }
}
