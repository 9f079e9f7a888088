//! Decides which addresses a LAN port publishes, and which other ports yield them. Pure.
//!
//! - A running guest keeps its addresses.
//! - A stopped guest yields one to a DHCP server's acknowledgement, never to another guest's use of it. The
//!   exception is an address that an operator has allowed to both.
//! - A port publishes one IPv4 address: its lease while that is in use, and otherwise an allowed address in use.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};

use prismnet_ebpf::LanEvidence;
use prismnet_fabric::PersistentMap;
use uuid::Uuid;

use crate::{
    editor::LanAddressChange,
    metadata::records::{PortRecord, RefusalCause, RefusalRecord},
    reconciler::lans::published,
};

/// An address counts as in use for this long, which covers the interval between probes.
const IN_USE: Duration = Duration::from_secs(6);
/// How long a claim is remembered after the guest last made it.
const CLAIM_LIFETIME: Duration = Duration::from_secs(30);

/// The state of a local guest.
#[derive(Debug, Default)]
pub(super) struct Observation {
    pub(super) is_running: bool,
    pub(super) evidence: LanEvidence,
    /// The time since each of [`Self::candidates`] was last used.
    pub(super) idle: BTreeMap<IpAddr, Duration>,
    /// Probes have confirmed [`Self::suggests_move`].
    pub(super) has_left_address: bool,
}

#[derive(Debug, Default)]
pub(super) struct Decision {
    /// In the order in which they must be committed.
    pub(super) changes: Vec<LanAddressChange>,
    /// Leases that must not return to the guest when their new holder stops.
    pub(super) revoked: BTreeSet<IpAddr>,
    pub(super) refusal: Option<RefusalRecord>,
}

/// The ports of a LAN network on all nodes.
pub(super) struct Lan<'a> {
    ports: &'a PersistentMap<PortRecord>,
    /// Whether a node has failed or was removed.
    is_down: &'a dyn Fn(&str) -> bool,
    /// Whether an address is one of the cloud's own.
    is_reserved: &'a dyn Fn(IpAddr) -> bool,
    holders: OnceCell<BTreeMap<IpAddr, (Uuid, &'a PortRecord)>>,
}

fn published_ipv4(record: &PortRecord) -> Option<IpAddr> {
    record.addresses.iter().map(|fixed| fixed.address).find(IpAddr::is_ipv4)
}

/// Whether the operator has allowed exactly this address, and not just a prefix that contains it.
fn names(record: &PortRecord, address: IpAddr) -> bool {
    record.pairs.iter().any(|pair| pair.prefix == address.into())
}

impl Observation {
    /// Returns the addresses that the guest has from the LAN.
    fn leases(&self) -> BTreeSet<IpAddr> {
        &self.evidence.leases | &self.evidence.acknowledged
    }

    fn idle_time(&self, address: IpAddr) -> Duration {
        self.idle.get(&address).copied().unwrap_or(Duration::MAX)
    }

    fn refused(&self) -> impl Iterator<Item = (IpAddr, Duration)> {
        let refused = self.evidence.refused.iter().map(|(address, age)| (*address, *age));
        refused.filter(|(_, age)| *age <= CLAIM_LIFETIME)
    }

    /// Returns the IPv4 addresses that the port might publish.
    pub(super) fn candidates(&self, record: &PortRecord) -> BTreeSet<IpAddr> {
        let named =
            record.pairs.iter().map(|pair| pair.prefix.addr()).filter(|address| names(record, *address));
        let allowed = named.chain(self.evidence.latest).filter(|address| record.allows(*address));
        allowed.chain(self.leases()).chain(published_ipv4(record)).filter(IpAddr::is_ipv4).collect()
    }

    /// Returns the addresses to ask the guest about. A guest that has only its lease is left alone.
    pub(super) fn probe_targets(&self, record: &PortRecord) -> BTreeSet<IpAddr> {
        let refused: Vec<IpAddr> =
            self.refused().map(|(address, _)| address).filter(IpAddr::is_ipv4).collect();
        if record.pairs.is_empty() && refused.is_empty() {
            return BTreeSet::new();
        }
        self.candidates(record).into_iter().chain(refused).collect()
    }

    /// Whether the guest has used another IPv4 address clearly later than its published one.
    pub(super) fn suggests_move(&self, record: &PortRecord) -> bool {
        let Some(current) = published_ipv4(record) else { return false };
        let refused = self.refused().filter(|(address, _)| address.is_ipv4()).map(|(_, age)| age);
        let latest = self.idle.values().copied().chain(refused).min();
        latest.is_some_and(|age| age <= CLAIM_LIFETIME && age + IN_USE < self.idle_time(current))
    }
}

impl<'a> Lan<'a> {
    pub(super) fn new(
        ports: &'a PersistentMap<PortRecord>,
        is_down: &'a dyn Fn(&str) -> bool,
        is_reserved: &'a dyn Fn(IpAddr) -> bool,
    ) -> Self {
        Self { ports, is_down, is_reserved, holders: OnceCell::new() }
    }

    pub(super) fn decide(&self, id: Uuid, record: &PortRecord, observation: &Observation) -> Decision {
        let current = published(record);
        let leases = observation.leases();
        let mut decision = Decision::default();
        let addresses = if observation.is_running {
            let addresses = self.select(id, record, observation);
            let yielded = addresses.difference(&current).filter_map(|address| self.yielding(*address));
            decision.changes.extend(yielded);
            let lost = observation.evidence.leases.difference(&addresses).copied();
            decision
                .revoked
                .extend(lost.filter(|address| address.is_ipv4() && self.is_kept(*address, record)));
            decision.refusal = self.refusal(record, observation, &addresses);
            addresses
        } else {
            let is_kept = |address: &IpAddr| match leases.contains(address) {
                true => observation.evidence.reassigned != Some(*address),
                false => address.is_ipv4() && record.allows(*address),
            };
            decision.revoked = &leases - &current;
            current.iter().copied().filter(is_kept).collect()
        };
        let is_stopped = !observation.is_running;
        if addresses != current || is_stopped != record.is_stopped {
            let node = record.binding.as_ref().map(|binding| binding.machine.clone()).unwrap_or_default();
            decision.changes.push(LanAddressChange::Publish { port: id, node, addresses, is_stopped });
        }
        decision
    }

    /// Returns the port that has published an address.
    fn holder(&self, address: IpAddr) -> Option<(Uuid, &'a PortRecord)> {
        let holders = self.holders.get_or_init(|| {
            let mut holders = BTreeMap::new();
            for (id, record) in self.ports {
                holders.extend(published(record).into_iter().map(|address| (address, (*id, &**record))));
            }
            holders
        });
        holders.get(&address).copied()
    }

    /// Returns the port that has an address, unless that is the port with this record.
    fn other_holder(&self, address: IpAddr, record: &PortRecord) -> Option<&'a PortRecord> {
        if published(record).contains(&address) {
            None
        } else {
            self.holder(address).map(|(_, holder)| holder)
        }
    }

    fn failed_node(&self, record: &PortRecord) -> Option<String> {
        record.binding.as_ref().map(|binding| &binding.machine).filter(|node| (self.is_down)(node)).cloned()
    }

    fn can_yield(&self, holder: &PortRecord) -> bool {
        holder.is_off_lan() || self.failed_node(holder).is_some()
    }

    /// Whether another guest has the address and is running.
    fn is_kept(&self, address: IpAddr, record: &PortRecord) -> bool {
        self.other_holder(address, record).is_some_and(|holder| !self.can_yield(holder))
    }

    fn yielding(&self, address: IpAddr) -> Option<LanAddressChange> {
        let (port, holder) = self.holder(address)?;
        Some(LanAddressChange::Yield { port, address, failed_node: self.failed_node(holder) })
    }

    /// Whether the operator has allowed the address to another port too, as for keepalived.
    fn is_shared(&self, id: Uuid, address: IpAddr) -> bool {
        self.ports.iter().any(|(other_id, other)| *other_id != id && names(other, address))
    }

    /// Returns the addresses that a running guest publishes.
    fn select(&self, id: Uuid, record: &PortRecord, observation: &Observation) -> BTreeSet<IpAddr> {
        let mut leases = observation.leases();
        leases.retain(|address| {
            // An IPv6 lease may be the guest's own choice.
            let is_acknowledged = address.is_ipv4() || observation.evidence.acknowledged.contains(address);
            self.other_holder(*address, record).is_none_or(|holder| is_acknowledged && self.can_yield(holder))
        });
        let ipv4 = self.select_ipv4(id, record, observation, leases.iter().copied().find(IpAddr::is_ipv4));
        leases.retain(|address| {
            address.is_ipv6() && !(names(record, *address) && self.is_shared(id, *address))
        });
        leases.extend(ipv4);
        leases
    }

    fn select_ipv4(
        &self,
        id: Uuid,
        record: &PortRecord,
        observation: &Observation,
        lease: Option<IpAddr>,
    ) -> Option<IpAddr> {
        let is_in_use = |address: &IpAddr| observation.idle_time(*address) <= IN_USE;
        if lease.as_ref().is_some_and(is_in_use) {
            return lease;
        }
        let current =
            published_ipv4(record).filter(|address| lease == Some(*address) || record.allows(*address));
        if current.is_some() && !observation.has_left_address {
            return current;
        }
        let is_available = |address: &IpAddr| {
            self.other_holder(*address, record).is_none_or(|holder| {
                names(record, *address) && names(holder, *address) && self.can_yield(holder)
            })
        };
        let allowed = observation.idle.keys().copied().filter(|address| record.allows(*address));
        let in_use = allowed.filter(is_in_use).filter(is_available);
        let best = in_use.min_by_key(|address| (self.is_shared(id, *address), !names(record, *address)));
        best.or(current).or(lease)
    }

    /// Returns the address that the guest wants but may not use, IPv4 before IPv6.
    fn refusal(
        &self,
        record: &PortRecord,
        observation: &Observation,
        addresses: &BTreeSet<IpAddr>,
    ) -> Option<RefusalRecord> {
        let mut claims: BTreeSet<IpAddr> = observation.refused().map(|(address, _)| address).collect();
        claims.extend(&observation.evidence.acknowledged);
        let (address, cause) = claims.difference(addresses).find_map(|&address| {
            let cause = if (self.is_reserved)(address) {
                RefusalCause::Reserved
            } else if record.allows(address) || !record.is_guarded {
                return None;
            } else if self.other_holder(address, record).is_some() {
                RefusalCause::Taken
            } else if observation.leases().contains(&address) {
                return None;
            } else if address.is_ipv4() {
                RefusalCause::NotAllowed
            } else {
                RefusalCause::Taken
            };
            Some((address, cause))
        })?;
        let ipv4 = addresses.iter().copied().find(IpAddr::is_ipv4);
        let has_none_in_use =
            ipv4.is_none() || (observation.has_left_address && ipv4 == published_ipv4(record));
        Some(RefusalRecord { address, cause, is_blocking: address.is_ipv4() && has_none_in_use })
    }
}

#[cfg(test)]
mod tests;
