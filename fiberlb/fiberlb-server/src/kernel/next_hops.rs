//! A cache of the next hops to members.
//!
//! Entries are refreshed from the kernel every few seconds, because routes and the members' MAC addresses can
//! change.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::{Duration, Instant},
};

use fiberlb_xdp::{Hop, Interface};

/// How long a resolved next hop is cached.
const RESOLVED_TTL: Duration = Duration::from_secs(5);
/// How long a failed lookup is cached.
const UNRESOLVED_TTL: Duration = Duration::from_millis(500);
/// The most lookups in one refresh. Each takes about ten microseconds.
const LOOKUPS_MAX: usize = 512;

#[derive(Debug, Default)]
pub(super) struct NextHops(BTreeMap<IpAddr, CachedHop>);

#[derive(Debug)]
struct CachedHop {
    hop: Option<Hop>,
    expires_at: Instant,
}

impl NextHops {
    /// Resolves the `addresses` that are new or expired, and evicts all addresses that are not listed.
    pub(super) fn refresh(&mut self, addresses: &BTreeSet<IpAddr>, interfaces: &[Interface]) {
        let now = Instant::now();
        self.0.retain(|address, _| addresses.contains(address));
        let is_due = |address: &&IpAddr| self.0.get(*address).is_none_or(|cached| cached.expires_at <= now);
        let due: Vec<IpAddr> = addresses.iter().filter(is_due).take(LOOKUPS_MAX).copied().collect();
        for address in due {
            // A missing route is treated like an unresolved neighbour.
            let hop = Hop::find(address, interfaces).ok().flatten();
            let expires_at = now + if hop.is_some() { RESOLVED_TTL } else { UNRESOLVED_TTL };
            self.0.insert(address, CachedHop { hop, expires_at });
        }
    }

    pub(super) fn get(&self, address: IpAddr) -> Option<Hop> {
        self.0.get(&address)?.hop
    }
}
