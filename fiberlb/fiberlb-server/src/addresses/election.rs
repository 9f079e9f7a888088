//! Elects the owner of each virtual IP from the heartbeats that this node has received. Pure: time is an
//! argument.
//!
//! A node lists its addresses in every heartbeat, and keeps them for as long as it is alive. When an address
//! has not been claimed for [`HEARTBEAT_TIMEOUT`], the first live node in the failover order takes it. Each
//! later node waits one more [`TAKEOVER_STAGGER`], in case the earlier ones cannot. There is no preemption,
//! because moving an address back would break its connections again.
//!
//! If two nodes hold the same address, the one without the ChainFire lease releases it. If the lease does not
//! decide, the later one in the order does. Nodes that cannot reach each other detect the conflict only
//! through the lease.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};

use super::heartbeat::{Claim, Heartbeat};
use crate::metadata::addresses::FloatingAddress;

pub(super) const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);
/// A node is considered dead after three missed heartbeats.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(350);
/// How long each node in the order has to take an address before the next one tries.
const TAKEOVER_STAGGER: Duration = Duration::from_millis(200);
/// How long a starting node listens before it takes any address.
const STARTUP_DELAY: Duration = Duration::from_millis(500);
/// A dead node's lease expires within this time, so a node that still holds one afterwards is alive.
const LEASE_EXPIRY_WAIT: Duration = Duration::from_secs(6);
/// The delay before retrying an address that this node failed to take.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The node that wins the election for a vacant address, among those that can take it.
pub(crate) fn successor<'a>(
    address: IpAddr,
    floating: &FloatingAddress,
    capable: impl Iterator<Item = &'a str>,
) -> Option<&'a str> {
    capable.filter(|node| floating.includes(node)).min_by_key(|node| floating.rank(address, node))
}

/// An action for the reconciler.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Take(IpAddr),
    Release(IpAddr),
    /// Announce the address again: another node also claimed it, and will release it.
    Announce(IpAddr),
}

/// The holder of an address's lease.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Lease {
    /// The holder is unknown, for example because ChainFire is unavailable.
    #[default]
    Unknown,
    Own,
    OtherNode,
}

/// One node's view of address ownership.
#[derive(Debug)]
pub(super) struct Election {
    node: String,
    listening_until: Duration,
    last_step_at: Duration,
    /// The time of each node's last heartbeat.
    last_heartbeats: BTreeMap<String, Duration>,
    addresses: BTreeMap<IpAddr, AddressState>,
}

#[derive(Debug)]
struct AddressState {
    address: IpAddr,
    floating: FloatingAddress,
    /// False while this node has no working interface for the address.
    has_interface: bool,
    /// The other nodes that claim the address, each with the time of its last claim and whether it has the
    /// lease.
    claims: BTreeMap<String, (Duration, bool)>,
    /// The last time at which the address was known to have a holder.
    vacant_since: Duration,
    held_since: Option<Duration>,
    lease: Lease,
    paused_until: Duration,
}

impl AddressState {
    fn rank(&self, node: &str) -> u64 {
        self.floating.rank(self.address, node)
    }

    fn may_hold(&self, own: &str) -> bool {
        self.has_interface && self.floating.includes(own)
    }

    /// Whether this node must release the address to `other`, which also holds it.
    fn yields_to(&self, other: &str, is_leased: bool, own: &str) -> bool {
        match (self.lease == Lease::Own, is_leased) {
            (true, false) => false,
            (false, true) => true,
            _ => self.rank(other) < self.rank(own),
        }
    }
}

impl Election {
    /// Starts in the listening phase.
    pub(super) fn new(node: String, now: Duration) -> Self {
        let last_heartbeats = BTreeMap::new();
        let addresses = BTreeMap::new();
        Self { node, listening_until: now + STARTUP_DELAY, last_step_at: now, last_heartbeats, addresses }
    }

    /// Replaces the set of managed addresses. This node already holds those in `inherited`. Returns a release
    /// step for each held address that was removed.
    pub(super) fn set_addresses(
        &mut self,
        addresses: &BTreeMap<IpAddr, FloatingAddress>,
        inherited: &BTreeSet<IpAddr>,
        now: Duration,
    ) -> Vec<Step> {
        let removed = self.addresses.extract_if(.., |address, _| !addresses.contains_key(address));
        let releases = removed
            .filter(|(_, state)| state.held_since.is_some())
            .map(|(address, _)| Step::Release(address));
        let releases = releases.collect();
        for (address, floating) in addresses {
            let state = self.addresses.entry(*address).or_insert_with(|| AddressState {
                address: *address,
                floating: floating.clone(),
                has_interface: true,
                claims: BTreeMap::new(),
                vacant_since: now,
                held_since: inherited.contains(address).then_some(now),
                lease: Lease::Unknown,
                paused_until: Duration::ZERO,
            });
            state.floating.clone_from(floating);
        }
        releases
    }

    /// Records whether this node has a working interface for an address. Without one, it releases the address.
    pub(super) fn set_has_interface(&mut self, address: IpAddr, has_interface: bool) {
        if let Some(state) = self.addresses.get_mut(&address) {
            state.has_interface = has_interface;
        }
    }

    /// Takes no address until the holders on a newly opened interface have been heard.
    pub(super) fn listen(&mut self, now: Duration) {
        self.listening_until = now + STARTUP_DELAY;
    }

    /// Processes another node's heartbeat.
    pub(super) fn receive_heartbeat(&mut self, heartbeat: &Heartbeat, now: Duration) {
        if heartbeat.machine == self.node {
            return;
        }
        self.last_heartbeats.insert(heartbeat.machine.clone(), now);
        for Claim { address, is_leased } in &heartbeat.held {
            if let Some(state) = self.addresses.get_mut(address) {
                state.claims.insert(heartbeat.machine.clone(), (now, *is_leased));
            }
        }
        for address in &heartbeat.left {
            if let Some(state) = self.addresses.get_mut(address) {
                state.claims.remove(&heartbeat.machine);
            }
        }
    }

    /// Records the lease holder that ChainFire reported.
    pub(super) fn set_lease(&mut self, address: IpAddr, lease: Lease) {
        if let Some(state) = self.addresses.get_mut(&address) {
            state.lease = lease;
        }
    }

    /// Records that this node failed to take an address, and backs off so that another node can.
    pub(super) fn record_failure(&mut self, address: IpAddr, now: Duration) {
        if let Some(state) = self.addresses.get_mut(&address) {
            state.held_since = None;
            state.paused_until = now + RETRY_DELAY;
        }
    }

    /// Returns the actions to take now. Call it on every tick, after processing all received heartbeats.
    pub(super) fn step(&mut self, now: Duration) -> Vec<Step> {
        // If this process was stalled, the other nodes have considered it dead.
        let was_stalled = now.saturating_sub(self.last_step_at) > HEARTBEAT_TIMEOUT;
        self.last_step_at = now;
        if was_stalled {
            self.listening_until = now + STARTUP_DELAY;
        }
        self.last_heartbeats.retain(|_, at| now.saturating_sub(*at) < HEARTBEAT_TIMEOUT);
        let Self { node, listening_until, last_heartbeats, addresses, .. } = self;
        let mut steps = Vec::new();
        for (address, state) in addresses {
            state.claims.retain(|_, (at, _)| now.saturating_sub(*at) < HEARTBEAT_TIMEOUT);
            if let Some(since) = state.held_since {
                let is_settled = now.saturating_sub(since) > LEASE_EXPIRY_WAIT;
                let mut others = state.claims.iter();
                let yields = others.any(|(name, (_, is_leased))| state.yields_to(name, *is_leased, node));
                if yields
                    || was_stalled && !state.claims.is_empty()
                    || is_settled && state.lease == Lease::OtherNode
                    || !state.may_hold(node)
                {
                    state.held_since = None;
                    state.vacant_since = now;
                    steps.push(Step::Release(*address));
                } else if !state.claims.is_empty() {
                    steps.push(Step::Announce(*address));
                }
                continue;
            }
            if !state.claims.is_empty() {
                state.vacant_since = now;
                continue;
            }
            if !state.may_hold(node) {
                continue;
            }
            let rank = state.rank(node);
            let earlier = last_heartbeats.keys().filter(|name| state.rank(name) < rank).count();
            let delay = TAKEOVER_STAGGER * u32::try_from(earlier).unwrap_or(u32::MAX);
            // The delay starts at the time by which this node would have heard from a holder.
            let since = state.vacant_since.max(*listening_until).max(state.paused_until);
            if state.lease != Lease::OtherNode && now >= since + delay {
                state.held_since = Some(now);
                steps.push(Step::Take(*address));
            }
        }
        steps
    }

    /// The addresses that this node holds.
    pub(super) fn held(&self) -> Vec<Claim> {
        let held = self.addresses.iter().filter(|(_, state)| state.held_since.is_some());
        held.map(|(address, state)| Claim { address: *address, is_leased: state.lease == Lease::Own })
            .collect()
    }

    /// The addresses whose leases this node must track: those that it holds, and those that another node's
    /// lease keeps it from taking.
    pub(super) fn disputed(&self) -> BTreeSet<IpAddr> {
        let is_disputed =
            |state: &AddressState| state.held_since.is_some() || state.lease == Lease::OtherNode;
        self.addresses.iter().filter(|(_, state)| is_disputed(state)).map(|(address, _)| *address).collect()
    }
}

#[cfg(test)]
mod tests;
