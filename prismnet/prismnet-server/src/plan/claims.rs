//! Assigns a shared address, as used by keepalived, to the port that announced it last. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use uuid::Uuid;

use super::Topology;
use crate::{
    desired_state::Records,
    metadata::{owners, records::PortRecord},
};

/// Maps each address to the winning claim's sequence number and port.
pub(crate) type Claims = BTreeMap<IpAddr, (u64, Uuid)>;

impl Topology {
    /// Whether a port may take over an address.
    pub(crate) fn may_claim(&self, port: &PortRecord, address: IpAddr) -> bool {
        let is_allowed = port.pairs.iter().any(|pair| pair.prefix.contains(&address))
            || (!port.is_guarded && self.physical.is_none());
        let is_in_subnet = self
            .subnets
            .values()
            .any(|subnet| subnet.cidr.contains(&address) && subnet.gateway != Some(address));
        is_allowed && is_in_subnet && port.addresses.iter().all(|fixed| fixed.address != address)
    }
}

/// Returns the winning claims. A fixed address of a port that is in use cannot be claimed.
pub(super) fn resolve(
    claimants: &BTreeSet<Uuid>,
    ports: &Records<PortRecord>,
    topology: &Topology,
) -> Claims {
    let mut claims = Claims::new();
    for (id, port) in claimants.iter().filter_map(|id| Some((*id, ports.get(id)?))) {
        for (address, sequence) in &port.claims {
            if port.is_enabled && port.binding.is_some() && topology.may_claim(port, *address) {
                let best = claims.entry(*address).or_default();
                *best = (*sequence, id).max(*best);
            }
        }
    }
    if !claims.is_empty() {
        let ports_in_use = ports.values().filter(|port| {
            port.binding.is_some()
                || port.alias.is_some()
                || owners::ALL.contains(&port.device_owner.as_str())
        });
        for fixed in ports_in_use.flat_map(|port| &port.addresses) {
            claims.remove(&fixed.address);
        }
    }
    claims
}
