//! Elects the owner of each virtual IP from the announcements that this node has received. Pure: time is an argument.
//!
//! A machine that has an address says so with each beat, and keeps it for as long as it lives. When nothing was heard of an address for
//! [`SILENCE`], the first machine in the recorded order that lives takes it; the next ones wait for a [`TURN`] each, lest that one cannot. So an
//! address never moves back by itself, which would break the connections to it once more.
//!
//! If two machines have the same address, one leaves it: the one without the lease in ChainFire or, if that decides nothing, the later one in the
//! order. Machines that do not hear each other learn of it by the lease alone.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};

use super::heartbeat::{Claim, Heartbeat};
use crate::metadata::addresses::Floating;

/// Between two beats of a machine.
pub(super) const BEAT: Duration = Duration::from_millis(100);
/// Whoever was not heard for so long is dead: three beats were lost.
const SILENCE: Duration = Duration::from_millis(350);
/// How long each machine in the order has for itself to take an address.
const TURN: Duration = Duration::from_millis(200);
/// A machine that starts listens for so long before it takes anything.
const LISTENING: Duration = Duration::from_millis(500);
/// After that time, the lease of a machine that has died is over. Who still has one then is alive.
const SETTLED: Duration = Duration::from_secs(6);
/// After a machine could not take an address.
const PAUSE: Duration = Duration::from_secs(5);

/// What is to be done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Take(IpAddr),
    Leave(IpAddr),
    /// Another machine has said that it is there, and leaves it.
    Announce(IpAddr),
}

/// Whose the lease of an address is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Lease {
    /// Nobody knows, for example because ChainFire is away.
    #[default]
    Unknown,
    Own,
    Others,
}

/// The addresses as one machine sees them.
#[derive(Debug)]
pub(super) struct Election {
    machine: String,
    listening_until: Duration,
    stepped: Duration,
    /// When each machine was heard last.
    heard: BTreeMap<String, Duration>,
    seats: BTreeMap<IpAddr, Seat>,
}

#[derive(Debug)]
struct Seat {
    order: Vec<String>,
    /// Others who say that they have the address: since when they did not any more, and whether they have the lease.
    claims: BTreeMap<String, (Duration, bool)>,
    /// Nobody is known to have it since then.
    vacant_since: Duration,
    held_since: Option<Duration>,
    lease: Lease,
    paused_until: Duration,
}

impl Seat {
    fn rank(&self, machine: &str) -> usize {
        self.order.iter().position(|name| name == machine).unwrap_or(usize::MAX)
    }

    /// Whether another machine that has the address as well keeps it.
    fn yields_to(&self, other: &str, is_leased: bool, own: &str) -> bool {
        match (self.lease == Lease::Own, is_leased) {
            (true, false) => false,
            (false, true) => true,
            _ => self.rank(other) < self.rank(own),
        }
    }
}

impl Election {
    /// Begins to listen.
    pub(super) fn new(machine: String, now: Duration) -> Self {
        let (heard, seats) = (BTreeMap::new(), BTreeMap::new());
        Self { machine, listening_until: now + LISTENING, stepped: now, heard, seats }
    }

    /// Is about these addresses from now on. Those of `inherited` are the machine's already. Returns which ones it leaves.
    pub(super) fn follow(
        &mut self,
        addresses: &BTreeMap<IpAddr, Floating>,
        inherited: &BTreeSet<IpAddr>,
        now: Duration,
    ) -> Vec<Step> {
        let gone = self.seats.extract_if(.., |address, _| !addresses.contains_key(address));
        let left =
            gone.filter(|(_, seat)| seat.held_since.is_some()).map(|(address, _)| Step::Leave(address));
        let left = left.collect();
        for (address, floating) in addresses {
            let seat = self.seats.entry(*address).or_insert_with(|| Seat {
                order: Vec::new(),
                claims: BTreeMap::new(),
                vacant_since: now,
                held_since: inherited.contains(address).then_some(now),
                lease: Lease::Unknown,
                paused_until: Duration::ZERO,
            });
            seat.order.clone_from(&floating.machines);
        }
        left
    }

    /// Another machine says how it is.
    pub(super) fn hear(&mut self, beat: &Heartbeat, now: Duration) {
        if beat.machine == self.machine {
            return;
        }
        self.heard.insert(beat.machine.clone(), now);
        for Claim { address, is_leased } in &beat.held {
            if let Some(seat) = self.seats.get_mut(address) {
                seat.claims.insert(beat.machine.clone(), (now, *is_leased));
            }
        }
        for address in &beat.left {
            if let Some(seat) = self.seats.get_mut(address) {
                seat.claims.remove(&beat.machine);
            }
        }
    }

    /// ChainFire says whose the lease of an address is.
    pub(super) fn note_lease(&mut self, address: IpAddr, lease: Lease) {
        if let Some(seat) = self.seats.get_mut(&address) {
            seat.lease = lease;
        }
    }

    /// The machine could not take an address. Others may.
    pub(super) fn note_failure(&mut self, address: IpAddr, now: Duration) {
        if let Some(seat) = self.seats.get_mut(&address) {
            (seat.held_since, seat.paused_until) = (None, now + PAUSE);
        }
    }

    /// What is to be done now. To be called every few milliseconds, after all that has arrived was heard.
    pub(super) fn step(&mut self, now: Duration) -> Vec<Step> {
        // Whoever has slept is dead for the others.
        let has_slept = now.saturating_sub(self.stepped) > SILENCE;
        self.stepped = now;
        if has_slept {
            self.listening_until = now + LISTENING;
        }
        self.heard.retain(|_, at| now.saturating_sub(*at) < SILENCE);
        let Self { machine, listening_until, heard, seats, .. } = self;
        let mut steps = Vec::new();
        for (address, seat) in seats {
            seat.claims.retain(|_, (at, _)| now.saturating_sub(*at) < SILENCE);
            if let Some(since) = seat.held_since {
                let is_settled = now.saturating_sub(since) > SETTLED;
                let mut others = seat.claims.iter();
                let yields = others.any(|(name, (_, is_leased))| seat.yields_to(name, *is_leased, machine));
                if yields
                    || has_slept && !seat.claims.is_empty()
                    || is_settled && seat.lease == Lease::Others
                    || seat.rank(machine) == usize::MAX
                {
                    (seat.held_since, seat.vacant_since) = (None, now);
                    steps.push(Step::Leave(*address));
                } else if !seat.claims.is_empty() {
                    steps.push(Step::Announce(*address));
                }
                continue;
            }
            if !seat.claims.is_empty() {
                seat.vacant_since = now;
                continue;
            }
            let rank = seat.rank(machine);
            let earlier = seat.order.iter().take(rank).filter(|name| heard.contains_key(*name)).count();
            let turn = TURN * u32::try_from(earlier).unwrap_or(u32::MAX);
            // Turns are counted from when the machine would have heard of a holder.
            let since = seat.vacant_since.max(*listening_until).max(seat.paused_until);
            if rank < usize::MAX && seat.lease != Lease::Others && now >= since + turn {
                seat.held_since = Some(now);
                steps.push(Step::Take(*address));
            }
        }
        steps
    }

    /// What the machine has.
    pub(super) fn held(&self) -> Vec<Claim> {
        let held = self.seats.iter().filter(|(_, seat)| seat.held_since.is_some());
        held.map(|(address, seat)| Claim { address: *address, is_leased: seat.lease == Lease::Own }).collect()
    }

    /// Of which addresses it has to be known whose the lease is: those that the machine has, or would have.
    pub(super) fn disputed(&self) -> BTreeSet<IpAddr> {
        let is_disputed = |seat: &Seat| seat.held_since.is_some() || seat.lease == Lease::Others;
        self.seats.iter().filter(|(_, seat)| is_disputed(seat)).map(|(address, _)| *address).collect()
    }
}

#[cfg(test)]
mod tests;
