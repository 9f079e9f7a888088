//! Next hops.
//!
//! How members are reached, asked of the kernel anew every few seconds: they may get another network card, and routes may change.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::{Duration, Instant},
};

use fiberlb_xdp::{Hop, Interface};

/// How long an answer is believed.
const KNOWN_FOR: Duration = Duration::from_secs(5);
/// The same if there was none.
const UNKNOWN_FOR: Duration = Duration::from_millis(500);
/// Questions at a time, each of which takes some ten microseconds.
const QUESTIONS_MAX: usize = 512;

#[derive(Debug, Default)]
pub(super) struct NextHops(BTreeMap<IpAddr, Way>);

#[derive(Debug)]
struct Way {
    hop: Option<Hop>,
    /// When it is asked for again.
    until: Instant,
}

impl NextHops {
    /// Finds the ways to these addresses, as far as they are new or old, and forgets all others.
    pub(super) fn follow(&mut self, addresses: &BTreeSet<IpAddr>, interfaces: &[Interface]) {
        let now = Instant::now();
        self.0.retain(|address, _| addresses.contains(address));
        let is_due = |address: &&IpAddr| self.0.get(*address).is_none_or(|way| way.until <= now);
        let due: Vec<IpAddr> = addresses.iter().filter(is_due).take(QUESTIONS_MAX).copied().collect();
        for address in due {
            // Without a route there is no way, as without an answer.
            let hop = Hop::find(address, interfaces).ok().flatten();
            let until = now + if hop.is_some() { KNOWN_FOR } else { UNKNOWN_FOR };
            self.0.insert(address, Way { hop, until });
        }
    }

    pub(super) fn to(&self, address: IpAddr) -> Option<Hop> {
        self.0.get(&address)?.hop
    }
}
