//! Reachability analysis between two endpoints. Pure.
//!
//! A simulated packet runs through a [`Fabric`](prismnet_fabric::Fabric) that is built from the same records
//! and by the same code as the nodes' own. The result therefore matches the data plane, although nothing is
//! sent. [`TenantView`] contains only the resources that the caller may see. `trace` describes the verdicts
//! of the real eBPF program.

mod access;
mod blockers;
mod forwards;
mod hosts;
mod interruptions;
mod lans;
mod missing_routes;
mod probe;
mod report;
mod trace;
mod view;

use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

use photon_runtime::advice::{Fix, FixKind, Reason};
use prismnet_fabric::{Hop, Vni, reserved::ROUTED_NETWORK};
use uuid::Uuid;

use self::{
    blockers::Blocker,
    probe::{Probe, add_placeholder},
};
pub(crate) use self::{
    interruptions::Comparison,
    probe::Traffic,
    trace::{NodeTrace, TunnelHop},
    view::TenantView,
};
use crate::{
    editor::EditError,
    metadata::{keys::Kind, records::PortRecord},
    spec::InvalidField,
};

/// The source or destination of a reachability query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum QueryEndpoint {
    /// A port that is visible to the caller.
    Port(Uuid),
    /// The port or external host with this address.
    Address(IpAddr),
    /// The nodes, with their load balancers.
    Host,
}

/// A query whether `from` can reach `to` with the given traffic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ReachabilityQuery {
    pub(crate) from: QueryEndpoint,
    pub(crate) to: QueryEndpoint,
    pub(crate) traffic: Traffic,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Reached,
    /// Requests arrive, but replies do not return.
    OneWay,
    Stopped,
    /// The packet leaves the part of the network that the caller may see.
    Beyond,
}

/// The result of a reachability query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Diagnosis {
    pub(crate) outcome: Outcome,
    /// A one-sentence summary.
    pub(crate) message: String,
    pub(crate) fix: Option<Fix>,
    pub(crate) steps: Vec<Step>,
    /// The packet's source and destination addresses.
    pub(crate) addresses: Option<(IpAddr, IpAddr)>,
    /// The drop reason, as a metric label. Empty if the packet is not dropped or cannot be sent at all.
    pub(crate) reason: &'static str,
}

impl Diagnosis {
    /// The arguments of the fix's command after `photon net`.
    pub(crate) fn remedy(&self) -> Vec<String> {
        self.fix.iter().flat_map(Fix::args).skip(1).collect()
    }
}

/// One decision on the packet's path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Step {
    pub(crate) passes: bool,
    pub(crate) message: String,
    pub(crate) rule: Option<Uuid>,
}

/// A query's traffic and the display names of its endpoints.
struct QueryLabels {
    from: String,
    to: String,
    traffic: Traffic,
}

impl TenantView {
    /// Evaluates a query. Fails if an address belongs to several ports or the query is invalid.
    pub(crate) fn diagnose(&self, query: &ReachabilityQuery) -> Result<Diagnosis, EditError> {
        let ReachabilityQuery { from, to, traffic } = *query;
        if let Some(diagnosis) = self.diagnose_refusal(query) {
            return Ok(diagnosis);
        }
        let preferred_network = match to {
            QueryEndpoint::Port(id) => self.desired.network_of(id),
            QueryEndpoint::Address(_) | QueryEndpoint::Host => None,
        };
        match from {
            QueryEndpoint::Host => self.diagnose_from_host(to, traffic),
            QueryEndpoint::Port(id) => self.diagnose_from_port((id, None), to, traffic),
            QueryEndpoint::Address(address) => match self.find_port_by_address(address, preferred_network)? {
                Some((id, fixed)) => self.diagnose_from_port((id, Some(fixed)), to, traffic),
                None => self.diagnose_from_external(address, to, traffic),
            },
        }
    }

    /// Finds the project's port that has `address`, and returns it with the corresponding fixed address. If
    /// several ports match, the one in `preferred_network` is chosen.
    fn find_port_by_address(
        &self,
        address: IpAddr,
        preferred_network: Option<Uuid>,
    ) -> Result<Option<(Uuid, IpAddr)>, EditError> {
        let holders = self.ports_with_address(address);
        let is_preferred =
            |id: Uuid| preferred_network.is_some() && self.desired.network_of(id) == preferred_network;
        match (&holders[..], holders.iter().find(|(id, _)| is_preferred(*id))) {
            ([], _) => Ok(None),
            ([only], _) => Ok(Some(*only)),
            (_, Some(preferred)) => Ok(Some(*preferred)),
            _ => Err(EditError::Ambiguous { name: address.to_string() }),
        }
    }

    /// Diagnoses traffic from a port, optionally from a specific source address.
    fn diagnose_from_port(
        &self,
        (sender, source_address): (Uuid, Option<IpAddr>),
        to: QueryEndpoint,
        traffic: Traffic,
    ) -> Result<Diagnosis, EditError> {
        let port = self.require_port(sender)?;
        let (target_port, target_name, targets) = match to {
            QueryEndpoint::Port(id) => (Some(id), self.port_name(id), self.target_addresses(id)?),
            QueryEndpoint::Address(address) => (None, address.to_string(), vec![address]),
            QueryEndpoint::Host => (None, "host".to_owned(), self.node_address(sender).into_iter().collect()),
        };
        if target_port == Some(sender)
            || port.addresses.iter().any(|fixed| to == QueryEndpoint::Address(fixed.address))
        {
            return Err(InvalidField::new("to", target_name, "an endpoint other than from").into());
        }
        let labels = QueryLabels { from: self.port_name(sender), to: target_name, traffic };
        if let Some(blocker) =
            self.port_state_blocker(sender).or_else(|| self.port_state_blocker(target_port?))
        {
            return Ok(labels.stopped(blocker));
        }
        let probes = targets.into_iter().filter_map(|to| {
            let mut addresses = port.addresses.iter().map(|fixed| fixed.address);
            let is_same_family = |address: &IpAddr| address.is_ipv4() == to.is_ipv4();
            let from = source_address.map_or_else(
                || addresses.find(is_same_family),
                |source_address| Some(source_address).filter(is_same_family),
            )?;
            Probe::new(&self.fabric_with_placeholders(to), sender, (from, to), traffic)
        });
        let probes: Vec<Probe> = probes.collect();
        let connected = probes.iter().find(|probe| target_port.is_some() && probe.receiver() == target_port);
        match connected.or_else(|| probes.first()) {
            Some(probe) => Ok(self.build_diagnosis(probe, self.evaluate(probe, target_port), &labels)),
            None => {
                let reason = "one has only IPv4 addresses, and the other only IPv6";
                Ok(labels.stopped(Blocker::new(reason, None)))
            }
        }
    }

    /// Diagnoses traffic from an external address.
    fn diagnose_from_external(
        &self,
        address: IpAddr,
        to: QueryEndpoint,
        traffic: Traffic,
    ) -> Result<Diagnosis, EditError> {
        let to = self.forwarded_port(to, traffic).map_or(to, QueryEndpoint::Port);
        let (id, requested_address) = self.resolve_destination(to)?;
        let name = self.port_name(id);
        let target_name =
            requested_address.map_or_else(|| name.clone(), |requested_address| requested_address.to_string());
        let labels = QueryLabels { from: address.to_string(), to: target_name, traffic };
        if let Some(blocker) = self.port_state_blocker(id) {
            return Ok(labels.stopped(blocker));
        }
        if let Some(diagnosis) =
            self.diagnose_forward((address, id), &labels).filter(|_| requested_address.is_none())
        {
            return Ok(diagnosis);
        }
        let mut entry_points = self.external_entry_points(id)?;
        entry_points.retain(|(_, entry_address)| {
            entry_address.is_ipv4() == address.is_ipv4()
                && requested_address.is_none_or(|requested_address| requested_address == *entry_address)
        });
        let Some((vni, entry_address)) = entry_points.first().copied() else {
            let reason = match requested_address {
                Some(requested_address) => {
                    format!("port {name} is not reachable from outside at the address {requested_address}")
                }
                None => format!("port {name} has no floating IP"),
            };
            return Ok(
                labels.stopped(Blocker::new(reason, FixKind::CreateFloatingIp.fix().with("port", &name)))
            );
        };
        if let Some(blocker) = self.network(vni).and_then(|(network, _)| self.missing_uplink_blocker(network))
        {
            return Ok(labels.stopped(blocker));
        }
        let mut fabric = self.fabric.clone();
        let network = fabric.networks.get_mut(&vni);
        let placeholder = network.map(|network| add_placeholder(network, vni, BTreeSet::from([address])));
        let probe = placeholder
            .and_then(|placeholder| Probe::new(&fabric, placeholder, (address, entry_address), traffic));
        let probe = probe.ok_or_else(|| port_not_found(id))?;
        Ok(self.build_diagnosis(&probe, self.evaluate(&probe, Some(id)), &labels))
    }

    /// Resolves the destination of a query from an external source. Returns the port, and the address if the
    /// query gave one.
    fn resolve_destination(&self, to: QueryEndpoint) -> Result<(Uuid, Option<IpAddr>), EditError> {
        let accepted = "a port of the project, because the address in from belongs to none of its ports";
        let no_port = |to: String| InvalidField::new("to", to, accepted).with_reason(Reason::NoPortInvolved);
        match to {
            QueryEndpoint::Port(id) => Ok((id, None)),
            QueryEndpoint::Address(to) => {
                let (id, _) = self.find_port_by_address(to, None)?.ok_or_else(|| no_port(to.to_string()))?;
                Ok((id, Some(to)))
            }
            QueryEndpoint::Host => Err(no_port("host".to_owned()).into()),
        }
    }

    fn require_port(&self, id: Uuid) -> Result<&PortRecord, EditError> {
        self.desired.port(id).map(Arc::as_ref).ok_or_else(|| port_not_found(id))
    }

    /// Returns a port's addresses in order of preference: fixed IPv4, fixed IPv6, then floating IPs.
    fn target_addresses(&self, id: Uuid) -> Result<Vec<IpAddr>, EditError> {
        let mut targets: Vec<IpAddr> =
            self.require_port(id)?.addresses.iter().map(|fixed| fixed.address).collect();
        targets.sort_by_key(IpAddr::is_ipv6);
        targets.extend(self.floating_ips(id).into_iter().map(|(_, address)| address));
        Ok(targets)
    }

    /// Returns the addresses at which a port is reachable from outside, each with the network of entry: its
    /// floating IPs, and its fixed addresses in physical networks or routed subnets.
    fn external_entry_points(&self, id: Uuid) -> Result<Vec<(Vni, IpAddr)>, EditError> {
        let port = self.require_port(id)?;
        let mut entry_points = self.floating_ips(id);
        let network = self.desired.networks.get(&port.network);
        if let Some(network) = network.filter(|network| network.physical.is_some() || network.lan.is_some()) {
            entry_points.extend(port.addresses.iter().map(|fixed| (network.vni, fixed.address)));
        }
        let external_networks = self.fabric.networks.iter().filter(|(vni, _)| {
            **vni == ROUTED_NETWORK || self.network(**vni).is_some_and(|(_, record)| record.is_external)
        });
        for (vni, external) in external_networks {
            let routed = external
                .routes
                .iter()
                .filter(|(_, hop)| Some(**hop) == network.map(|network| Hop::Network(network.vni)));
            let fixed = routed.flat_map(|(prefix, _)| {
                port.addresses.iter().filter(|fixed| prefix.contains(&fixed.address))
            });
            entry_points.extend(fixed.map(|fixed| (*vni, fixed.address)));
        }
        Ok(entry_points)
    }
}

fn port_not_found(id: Uuid) -> EditError {
    EditError::Missing { kind: Kind::Port, name_or_id: id.to_string() }
}

#[cfg(test)]
mod tests;
