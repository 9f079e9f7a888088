//! Reachability queries with a node as one endpoint.

use std::net::IpAddr;

use ipnet::IpNet;
use prismnet_proto::hosts::HOSTS;
use uuid::Uuid;

use super::{
    Blocker, Diagnosis, Probe, QueryEndpoint, QueryLabels, TenantView, Traffic, add_placeholder,
    port_not_found,
};
use crate::{editor::EditError, plan::hosts};

/// Whether this is one of the addresses that nodes have in guest networks.
pub(super) fn is_host(address: IpAddr) -> bool {
    HOSTS.parse().is_ok_and(|hosts: IpNet| hosts.contains(&address))
}

impl TenantView {
    /// Returns the address of the node that a port is attached on.
    pub(super) fn node_address(&self, port: Uuid) -> Option<IpAddr> {
        self.desired.hosts.get(&self.desired.port(port)?.binding.as_ref()?.machine).copied()
    }

    /// Diagnoses traffic from the nodes' own ports, which load balancers and tunnels use. Reports a failure
    /// if any node is blocked.
    pub(super) fn diagnose_from_host(
        &self,
        to: QueryEndpoint,
        traffic: Traffic,
    ) -> Result<Diagnosis, EditError> {
        let (id, requested_address) = self.resolve_destination(to)?;
        let port = self.require_port(id)?;
        let labels = QueryLabels { from: "host".to_owned(), to: self.port_name(id), traffic };
        if let Some(blocker) = self.port_state_blocker(id) {
            return Ok(labels.stopped(blocker));
        }
        let fixed = port.addresses.iter().find(|fixed| {
            fixed.address.is_ipv4()
                && requested_address.is_none_or(|requested_address| requested_address == fixed.address)
        });
        let Some(fixed) = fixed else {
            return match self.node_address(id).filter(|_| requested_address.is_some()) {
                Some(node) => self.diagnose_from_external(node, to, traffic),
                None => Ok(labels.stopped(Blocker::new("nodes reach guests only by IPv4", None))),
            };
        };
        if self.desired.subnets.get(&fixed.subnet).is_some_and(|subnet| subnet.gateway.is_none()) {
            return Ok(labels.stopped(Blocker::new(
                "its subnet has no gateway, so it has no route back to the nodes",
                None,
            )));
        }
        let vni = self.desired.networks.get(&port.network).ok_or_else(|| port_not_found(id))?.vni;
        let mut fabric = self.fabric.clone();
        let sources = hosts::addresses(self.desired.hosts.keys());
        let sources = sources.keys().map(|address| IpAddr::V4(*address));
        // Nodes get ports in a network only on demand, so use a placeholder. Its ID is lower than those of
        // the nodes' ports, so it is matched first.
        let network = fabric.networks.get_mut(&vni).ok_or_else(|| port_not_found(id))?;
        let sender = add_placeholder(network, vni, sources.clone().collect());
        let probes = sources.filter_map(|from| Probe::new(&fabric, sender, (from, fixed.address), traffic));
        let diagnoses =
            probes.map(|probe| self.build_diagnosis(&probe, self.evaluate(&probe, Some(id)), &labels));
        diagnoses.min_by_key(|diagnosis| diagnosis.reason.is_empty()).ok_or_else(|| port_not_found(id))
    }
}
