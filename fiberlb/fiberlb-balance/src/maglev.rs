//! Maglev consistent hashing: every node maps a client to the same member, with few changes when members come and go.
//!
//! This is the table of Maglev (Eisenbud and others, NSDI 2016, §3.4): each member has an order of its own in which it wants the places
//! of the table, and they take them in turns. Only ids and weights count, so a member that is down keeps its places. Its clients are sent
//! on to other places until it is back, and nobody else's client moves.

use std::{cmp::Reverse, collections::BinaryHeap};

use crate::{
    random::{GOLDEN, below, hash, mix},
    wheel::Taker,
};

/// The smaller one of the paper's sizes. It has to be a prime, so that every step leads through all places.
const PLACES: usize = 65_537;

/// Places that a client is sent on to before others than the table have to decide.
const TRIES: u64 = 16;

/// Who has which place, as positions in the pool. A table without members has no places.
#[derive(Debug, Default)]
pub(crate) struct Table(Box<[u16]>);

/// A member's way through the table.
struct Walk {
    position: u16,
    place: usize,
    step: usize,
    /// Between two turns, on a clock of which only the order of turns counts.
    period: u64,
}

impl Table {
    /// `takers` are in the order of their ids. Those behind the first 65,536 of a pool have no places, of which there would be one
    /// for each.
    pub(crate) fn new(takers: &[Taker]) -> Self {
        let mut walks: Vec<Walk> = takers.iter().filter_map(Walk::new).collect();
        let first = walks.iter().enumerate().map(|(index, walk)| Reverse((walk.period, index)));
        let mut turns: BinaryHeap<_> = first.collect();
        let mut places = vec![None; PLACES];
        for _ in 0..PLACES {
            let Some(mut turn) = turns.peek_mut() else { break };
            let Reverse((time, index)) = &mut *turn;
            let walk = &mut walks[*index];
            *time += walk.period;
            while places[walk.place].is_some() {
                walk.place = (walk.place + walk.step) % PLACES;
            }
            places[walk.place] = Some(walk.position);
        }
        Self(places.into_iter().flatten().collect())
    }

    /// Who has which place.
    pub(crate) fn into_places(self) -> Box<[u16]> {
        self.0
    }

    /// To whom the client with this hash belongs, then who stands in for that one, and so on; some may be there twice.
    #[inline]
    pub(crate) fn members(&self, client: u64) -> impl Iterator<Item = usize> {
        let hashes = (0..TRIES).map(move |attempt| mix(client.wrapping_add(attempt.wrapping_mul(GOLDEN))));
        hashes.filter_map(|hash| self.0.get(below(hash, self.0.len())).copied().map(usize::from))
    }
}

impl Walk {
    fn new(taker: &Taker) -> Option<Self> {
        Some(Self {
            position: u16::try_from(taker.position).ok()?,
            place: below(hash(taker.id, 1), PLACES),
            step: 1 + below(hash(taker.id, 2), PLACES - 1),
            period: (1 << 32) / u64::from(taker.weight),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::Random;

    fn takers(random: &mut Random, weights: &[u16]) -> Vec<Taker> {
        let mut ids: Vec<u128> = weights.iter().map(|_| random.draw().into()).collect();
        ids.sort_unstable();
        let members = ids.iter().zip(weights).enumerate();
        members.map(|(position, (id, weight))| Taker { position, id: *id, weight: *weight }).collect()
    }

    /// Listing 1 of the paper.
    fn paper(takers: &[Taker]) -> Vec<usize> {
        let offset = |taker: &Taker| below(hash(taker.id, 1), PLACES);
        let skip = |taker: &Taker| below(hash(taker.id, 2), PLACES - 1) + 1;
        let ways: Vec<_> = takers.iter().map(|taker| (offset(taker), skip(taker))).collect();
        let mut next = vec![0; takers.len()];
        let mut entry = vec![usize::MAX; PLACES];
        let mut n = 0;
        loop {
            for (i, (offset, skip)) in ways.iter().enumerate() {
                let mut c = (offset + next[i] * skip) % PLACES;
                while entry[c] != usize::MAX {
                    next[i] += 1;
                    c = (offset + next[i] * skip) % PLACES;
                }
                entry[c] = i;
                next[i] += 1;
                n += 1;
                if n == PLACES {
                    return entry;
                }
            }
        }
    }

    #[test]
    fn the_table_of_equals_is_that_of_the_paper() {
        let takers = takers(&mut Random::new(1), &[3; 7]);
        assert!(Table::new(&takers).0.iter().copied().map(usize::from).eq(paper(&takers)));
    }

    #[test]
    fn members_have_places_by_weight() {
        let weights = [1, 2, 3, 50, 100, 256];
        let table = Table::new(&takers(&mut Random::new(2), &weights));
        let total: u16 = weights.iter().sum();
        for (position, weight) in weights.iter().enumerate() {
            let places = table.0.iter().filter(|owner| usize::from(**owner) == position).count();
            let due = PLACES * usize::from(*weight) / usize::from(total);
            assert!(places.abs_diff(due) <= 2, "{places} instead of {due}");
        }
    }

    #[test]
    fn hardly_anybody_else_moves_when_a_member_goes() {
        for (seed, weights) in [(3, [1; 10]), (4, [1, 1, 1, 2, 2, 2, 5, 5, 5, 10])] {
            let mut all = takers(&mut Random::new(seed), &weights);
            let before = Table::new(&all);
            let gone = all.remove(9).position;
            let after = Table::new(&all);
            let others = before.0.iter().zip(&after.0).filter(|(before, _)| usize::from(**before) != gone);
            let (stay, move_on): (Vec<_>, Vec<_>) = others.partition(|(before, after)| before == after);
            assert!(move_on.len() * 50 < stay.len(), "{} of {} move", move_on.len(), stay.len());
        }
    }

    /// A machine with another version of this code has to come to the same table.
    #[test]
    fn tables_are_the_same_in_all_versions() {
        let takers = [(11, 1), (22, 2), (33, 3)].into_iter().enumerate();
        let takers: Vec<_> = takers.map(|(position, (id, weight))| Taker { position, id, weight }).collect();
        let table = Table::new(&takers);
        let sum = table.0.iter().fold(0, |sum, owner| mix(sum ^ u64::from(*owner)));
        assert_eq!(table.0[..12], [2, 1, 2, 2, 1, 2, 1, 1, 2, 1, 1, 2]);
        assert_eq!(sum, 2_667_846_316_318_560_163);
        assert_eq!(table.members(hash(0xc000_0207, 0)).take(6).collect::<Vec<_>>(), [2, 0, 2, 2, 2, 2]);
    }
}
