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

/// By address: the number of the claim that counts, and its port.
pub(crate) type Claims = BTreeMap<IpAddr, (u64, Uuid)>;

impl Topology {
    /// Whether a port may take over an address.
    pub(crate) fn may_claim(&self, port: &PortRecord, address: IpAddr) -> bool {
        let is_allowed = port.pairs.iter().any(|pair| pair.prefix.contains(&address))
            || (!port.is_guarded && self.physical.is_none());
        let is_inside = self
            .subnets
            .values()
            .any(|subnet| subnet.cidr.contains(&address) && subnet.gateway != Some(address));
        is_allowed && is_inside && port.addresses.iter().all(|own| own.address != address)
    }
}

/// The claims that count. An address that a port in use has as its own stays there.
pub(super) fn decide(claimants: &BTreeSet<Uuid>, ports: &Records<PortRecord>, outline: &Topology) -> Claims {
    let mut claims = Claims::new();
    for (id, port) in claimants.iter().filter_map(|id| Some((*id, ports.get(id)?))) {
        for (address, number) in &port.claims {
            if port.is_enabled && port.binding.is_some() && outline.may_claim(port, *address) {
                let best = claims.entry(*address).or_default();
                *best = (*number, id).max(*best);
            }
        }
    }
    if !claims.is_empty() {
        let used = ports.values().filter(|port| {
            port.binding.is_some()
                || port.alias.is_some()
                || owners::ALL.contains(&port.device_owner.as_str())
        });
        for own in used.flat_map(|port| &port.addresses) {
            claims.remove(&own.address);
        }
    }
    claims
}
