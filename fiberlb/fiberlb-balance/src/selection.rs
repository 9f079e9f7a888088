//! Member selection for each algorithm.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use crate::{
    eligible::EligibleMembers,
    member::Member,
    pool::Pool,
    random::{GOLDEN, Random, hash},
    rules::Algorithm,
    wheel::{Cursor, Wheel},
};

/// The number of round robin steps in search of an untried member, before falling back to a scan.
const ROUND_ROBIN_STEPS_MAX: usize = 8;

/// Up to this many members, least-connections compares all of them. Larger pools are sampled (see
/// [`SAMPLE_SIZE`]).
const FULL_SCAN_MEMBERS_MAX: usize = 16;

/// The number of random members that are compared with the next one in the rotation.
const SAMPLE_SIZE: usize = 3;

/// A worker's round robin position and random number generator. Each worker has one per pool, and keeps it
/// when the pool is replaced.
#[derive(Debug)]
pub struct SelectionState {
    cursors: [Cursor; 2],
    random: Random,
}

/// The inputs of one selection.
struct Selector<'a, T> {
    pool: &'a Pool<T>,
    eligible: &'a EligibleMembers,
    client: SocketAddr,
    tried: &'a [u128],
}

impl<T> Pool<T> {
    /// Creates the selection state for a new worker. Consecutive seeds start at different members, so a good
    /// seed is a per-process random number plus the worker's index.
    pub fn selection_state(&self, seed: u64) -> SelectionState {
        let eligible = self.eligible.load();
        let start = seed.wrapping_mul(GOLDEN);
        SelectionState {
            cursors: eligible.wheels.each_ref().map(|wheel| wheel.cursor(start)),
            random: Random::new(seed),
        }
    }

    /// Selects the member for a client's next request, excluding the IDs in `tried`, which this request was
    /// already sent to.
    ///
    /// Returns `None` if no member is eligible or all eligible members were tried.
    pub fn choose(
        &self,
        state: &mut SelectionState,
        client: SocketAddr,
        tried: &[u128],
    ) -> Option<&Arc<Member<T>>> {
        let eligible = self.eligible.load();
        let selector = Selector { pool: self, eligible: &eligible, client, tried };
        let position = selector.select_in_tier(0, state).or_else(|| selector.select_in_tier(1, state))?;
        Some(&self.slots[position].member)
    }
}

impl<T> Selector<'_, T> {
    /// Selects from tier 0 (primaries) or tier 1 (backups).
    fn select_in_tier(&self, tier: usize, state: &mut SelectionState) -> Option<usize> {
        let wheel = &self.eligible.wheels[tier];
        let cursor = &mut state.cursors[tier];
        let random = &mut state.random;
        if wheel.len() == 0 {
            return None;
        }
        let selected = match self.pool.rules.algorithm {
            Algorithm::RoundRobin => {
                self.first_untried((0..ROUND_ROBIN_STEPS_MAX).filter_map(|_| wheel.next_member(cursor)))
            }
            Algorithm::LeastConnections => self.least_connections(wheel, cursor, random),
            Algorithm::TwoRandom => self.least_busy(wheel.draw_two(random).into_iter().flatten()),
            Algorithm::SourceIp => return self.by_address(tier, 0),
            Algorithm::SourceIpPort => return self.by_address(tier, self.client.port()),
        };
        selected.or_else(|| self.first_untried(wheel.all(random.draw())))
    }

    fn first_untried(&self, mut members: impl Iterator<Item = usize>) -> Option<usize> {
        members.find(|position| self.is_untried(*position))
    }

    fn is_untried(&self, position: usize) -> bool {
        !self.tried.iter().any(|id| *id == self.pool.slots[position].member.id)
    }

    /// Ties go to the next member in the rotation, so that idle members get weighted round robin.
    fn least_connections(&self, wheel: &Wheel, cursor: &mut Cursor, random: &mut Random) -> Option<usize> {
        let next = wheel.next_member(cursor).into_iter();
        if wheel.len() <= FULL_SCAN_MEMBERS_MAX {
            self.least_busy(next.chain(wheel.all(0)))
        } else {
            self.least_busy(next.chain((0..SAMPLE_SIZE).filter_map(|_| wheel.draw(random))))
        }
    }

    /// The untried member with the lowest load relative to its weight. The first one wins a tie.
    fn least_busy(&self, members: impl Iterator<Item = usize>) -> Option<usize> {
        let mut least = None;
        // `Iterator::min_by` is five times slower when the compiler does not inline it.
        for position in members.filter(|position| self.is_untried(*position)) {
            let slot = &self.pool.slots[position];
            let load = u64::from(slot.member.load());
            let weight = u64::from(slot.weight);
            if least.is_none_or(|(_, other, other_weight)| load * other_weight < other * weight) {
                least = Some((position, load, weight));
            }
        }
        least.map(|(position, ..)| position)
    }

    /// The member that the client's address hashes to, or its first available fallback.
    fn by_address(&self, tier: usize, port: u16) -> Option<usize> {
        let client = hash(bits(self.client.ip()), port.into());
        let members =
            self.pool.tables[tier].members(client).filter(|position| self.eligible.is_eligible[*position]);
        self.first_untried(members.chain(self.eligible.wheels[tier].all(client)))
    }
}

/// The address as an integer. An IPv4-mapped IPv6 address gives the same value as the IPv4 address.
fn bits(address: IpAddr) -> u128 {
    match address.to_canonical() {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    }
}
