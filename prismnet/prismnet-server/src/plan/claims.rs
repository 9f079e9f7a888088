//! Assigns allowed addresses to ports. Pure.
//!
//! An address that only one port is allowed belongs to that port. A shared address, as used by keepalived,
//! belongs to the port that announced it last.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use ipnet::IpNet;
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

/// Returns the ports that are in use among `claimants`.
fn active<'a>(
    claimants: &'a BTreeSet<Uuid>,
    ports: &'a Records<PortRecord>,
) -> impl Iterator<Item = (Uuid, &'a PortRecord)> {
    let records = claimants.iter().filter_map(|id| Some((*id, &**ports.get(id)?)));
    records.filter(|(_, port)| port.is_enabled && port.binding.is_some())
}

/// Returns the allowed addresses and prefixes that only one port has, each with that port.
pub(super) fn exclusive_pairs(
    claimants: &BTreeSet<Uuid>,
    ports: &Records<PortRecord>,
) -> BTreeMap<IpNet, Uuid> {
    let mut holders = BTreeMap::new();
    for (id, port) in active(claimants, ports) {
        for pair in &port.pairs {
            let holder = holders.entry(pair.prefix.trunc()).or_insert(Some(id));
            *holder = holder.filter(|holder| *holder == id);
        }
    }
    holders.into_iter().filter_map(|(prefix, holder)| Some((prefix, holder?))).collect()
}

/// Returns the winning claims. A fixed address of a port that is in use cannot be claimed.
pub(super) fn resolve(
    claimants: &BTreeSet<Uuid>,
    exclusive: &BTreeMap<IpNet, Uuid>,
    ports: &Records<PortRecord>,
    topology: &Topology,
) -> Claims {
    let mut claims = Claims::new();
    for (prefix, id) in exclusive.iter().filter(|(prefix, _)| prefix.prefix_len() == prefix.max_prefix_len())
    {
        if ports.get(id).is_some_and(|port| topology.may_claim(port, prefix.addr())) {
            claims.insert(prefix.addr(), (0, *id));
        }
    }
    for (id, port) in active(claimants, ports) {
        for (address, sequence) in
            port.claims.iter().filter(|(address, _)| topology.may_claim(port, **address))
        {
            let best = claims.entry(*address).or_default();
            *best = (*sequence, id).max(*best);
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
