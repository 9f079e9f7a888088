//! Member selection for each algorithm.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use crate::{
    member::Member,
    pool::Pool,
    random::{GOLDEN, Random, hash},
    roster::Roster,
    rules::Algorithm,
    wheel::{Cursor, Wheel},
};

/// Turns that are taken until one is that of a member which was not tried yet.
const TURNS: usize = 8;

/// Members of a pool that are all compared to find the least busy one. With more of them, [`DRAWN`] are.
const COMPARED: usize = 16;

/// Members at random that are compared with the one whose turn it is.
const DRAWN: usize = 3;

/// Where a worker is in a pool's round, and its random numbers. Each worker has one for each pool, and goes on with it when the pool is
/// replaced.
#[derive(Debug)]
pub struct SelectionState {
    cursors: [Cursor; 2],
    random: Random,
}

/// Among whom to choose, and for whom.
struct Choice<'a, T> {
    pool: &'a Pool<T>,
    roster: &'a Roster,
    client: SocketAddr,
    tried: &'a [u128],
}

impl<T> Pool<T> {
    /// The turn of a new worker. Workers whose seeds follow each other begin at different members; a good seed is a random number of the
    /// process plus the worker's own number.
    pub fn turn(&self, seed: u64) -> SelectionState {
        let roster = self.roster.load();
        let start = seed.wrapping_mul(GOLDEN);
        SelectionState {
            cursors: roster.wheels.each_ref().map(|wheel| wheel.cursor(start)),
            random: Random::new(seed),
        }
    }

    /// The member that gets the next request of a client. None of those with the ids in `tried` is chosen, to which this request was sent
    /// before.
    ///
    /// There is none when all that get requests were tried, or nobody gets any.
    pub fn choose(
        &self,
        turn: &mut SelectionState,
        client: SocketAddr,
        tried: &[u128],
    ) -> Option<&Arc<Member<T>>> {
        let roster = self.roster.load();
        let choice = Choice { pool: self, roster: &roster, client, tried };
        let position = choice.among(0, turn).or_else(|| choice.among(1, turn))?;
        Some(&self.seats[position].member)
    }
}

impl<T> Choice<'_, T> {
    /// Chooses among those that are no backups (0), or among the backups (1).
    fn among(&self, tier: usize, turn: &mut SelectionState) -> Option<usize> {
        let (wheel, cursor, random) = (&self.roster.wheels[tier], &mut turn.cursors[tier], &mut turn.random);
        if wheel.len() == 0 {
            return None;
        }
        let chosen = match self.pool.rules.algorithm {
            Algorithm::RoundRobin => self.first((0..TURNS).filter_map(|_| wheel.turn(cursor))),
            Algorithm::LeastConnections => self.least_connections(wheel, cursor, random),
            Algorithm::TwoRandom => self.least_busy(wheel.draw_two(random).into_iter().flatten()),
            Algorithm::SourceIp => return self.by_address(tier, 0),
            Algorithm::SourceIpPort => return self.by_address(tier, self.client.port()),
        };
        chosen.or_else(|| self.first(wheel.all(random.draw())))
    }

    fn first(&self, mut members: impl Iterator<Item = usize>) -> Option<usize> {
        members.find(|position| self.is_new(*position))
    }

    fn is_new(&self, position: usize) -> bool {
        !self.tried.iter().any(|id| *id == self.pool.seats[position].member.id)
    }

    /// Among equals it is the one whose turn it is, so that members with nothing to do take turns by weight.
    fn least_connections(&self, wheel: &Wheel, cursor: &mut Cursor, random: &mut Random) -> Option<usize> {
        let next = wheel.turn(cursor).into_iter();
        if wheel.len() <= COMPARED {
            self.least_busy(next.chain(wheel.all(0)))
        } else {
            self.least_busy(next.chain((0..DRAWN).filter_map(|_| wheel.draw(random))))
        }
    }

    /// The one that is busy with the least for its weight; among equals the first.
    fn least_busy(&self, members: impl Iterator<Item = usize>) -> Option<usize> {
        let mut least = None;
        // With `Iterator::min_by` it takes five times as long wherever the compiler does not inline that.
        for position in members.filter(|position| self.is_new(*position)) {
            let seat = &self.pool.seats[position];
            let (load, weight) = (u64::from(seat.member.load()), u64::from(seat.weight));
            if least.is_none_or(|(_, other, other_weight)| load * other_weight < other * weight) {
                least = Some((position, load, weight));
            }
        }
        least.map(|(position, ..)| position)
    }

    /// The one to whom the client's address belongs, or whoever stands in for it.
    fn by_address(&self, tier: usize, port: u16) -> Option<usize> {
        let client = hash(bits(self.client.ip()), port.into());
        let members = self.pool.tables[tier].members(client).filter(|position| self.roster.takes[*position]);
        self.first(members.chain(self.roster.wheels[tier].all(client)))
    }
}

/// The same for an IPv4 address in IPv6's clothes as without them.
fn bits(address: IpAddr) -> u128 {
    match address.to_canonical() {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    }
}
