//! Maglev consistent hashing: every node maps a client to the same member, with few changes when members are
//! added or removed.
//!
//! The lookup table follows Eisenbud et al., NSDI 2016, §3.4: each member has its own permutation of the
//! entries, and members take turns claiming their next free one. The table depends only on IDs and weights,
//! so a member that is down keeps its entries. Its clients are rehashed to other entries until it recovers,
//! and no other client moves.

use std::{cmp::Reverse, collections::BinaryHeap};

use crate::{
    random::{GOLDEN, below, hash, mix},
    wheel::Candidate,
};

/// The smaller of the paper's two sizes. It must be prime, so that every step size visits all entries.
const TABLE_SIZE: usize = 65_537;

/// The number of entries that are tried for a client before selection falls back to a scan.
const PROBES_MAX: u64 = 16;

/// Maps each entry to a member's position in the pool. Empty if there are no members.
#[derive(Debug, Default)]
pub(crate) struct Table(Box<[u16]>);

/// A member's progress through its permutation of the table.
struct Permutation {
    position: u16,
    entry: usize,
    step: usize,
    /// The virtual time between the member's turns, inversely proportional to its weight.
    period: u64,
}

impl Table {
    /// `candidates` must be sorted by ID. Members beyond the first 65,536 of a pool get no entries; at that
    /// size, each member has only one.
    pub(crate) fn new(candidates: &[Candidate]) -> Self {
        let mut permutations: Vec<Permutation> = candidates.iter().filter_map(Permutation::new).collect();
        let first =
            permutations.iter().enumerate().map(|(index, permutation)| Reverse((permutation.period, index)));
        let mut turns: BinaryHeap<_> = first.collect();
        let mut entries = vec![None; TABLE_SIZE];
        for _ in 0..TABLE_SIZE {
            let Some(mut turn) = turns.peek_mut() else { break };
            let Reverse((time, index)) = &mut *turn;
            let permutation = &mut permutations[*index];
            *time += permutation.period;
            while entries[permutation.entry].is_some() {
                permutation.entry = (permutation.entry + permutation.step) % TABLE_SIZE;
            }
            entries[permutation.entry] = Some(permutation.position);
        }
        Self(entries.into_iter().flatten().collect())
    }

    pub(crate) fn into_entries(self) -> Box<[u16]> {
        self.0
    }

    /// The member for a client's hash, followed by its fallbacks. May contain duplicates.
    #[inline]
    pub(crate) fn members(&self, client: u64) -> impl Iterator<Item = usize> {
        let hashes =
            (0..PROBES_MAX).map(move |attempt| mix(client.wrapping_add(attempt.wrapping_mul(GOLDEN))));
        hashes.filter_map(|hash| self.0.get(below(hash, self.0.len())).copied().map(usize::from))
    }
}

impl Permutation {
    fn new(candidate: &Candidate) -> Option<Self> {
        Some(Self {
            position: u16::try_from(candidate.position).ok()?,
            entry: below(hash(candidate.id, 1), TABLE_SIZE),
            step: 1 + below(hash(candidate.id, 2), TABLE_SIZE - 1),
            period: (1 << 32) / u64::from(candidate.weight),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::Random;

    fn random_candidates(random: &mut Random, weights: &[u16]) -> Vec<Candidate> {
        let mut ids: Vec<u128> = weights.iter().map(|_| random.draw().into()).collect();
        ids.sort_unstable();
        let members = ids.iter().zip(weights).enumerate();
        members.map(|(position, (id, weight))| Candidate { position, id: *id, weight: *weight }).collect()
    }

    /// Listing 1 of the paper.
    fn reference_table(candidates: &[Candidate]) -> Vec<usize> {
        let offset = |candidate: &Candidate| below(hash(candidate.id, 1), TABLE_SIZE);
        let skip = |candidate: &Candidate| below(hash(candidate.id, 2), TABLE_SIZE - 1) + 1;
        let permutations: Vec<_> =
            candidates.iter().map(|candidate| (offset(candidate), skip(candidate))).collect();
        let mut next = vec![0; candidates.len()];
        let mut entry = vec![usize::MAX; TABLE_SIZE];
        let mut n = 0;
        loop {
            for (i, (offset, skip)) in permutations.iter().enumerate() {
                let mut c = (offset + next[i] * skip) % TABLE_SIZE;
                while entry[c] != usize::MAX {
                    next[i] += 1;
                    c = (offset + next[i] * skip) % TABLE_SIZE;
                }
                entry[c] = i;
                next[i] += 1;
                n += 1;
                if n == TABLE_SIZE {
                    return entry;
                }
            }
        }
    }

    #[test]
    fn equal_weights_match_reference_table() {
        let candidates = random_candidates(&mut Random::new(1), &[3; 7]);
        assert!(Table::new(&candidates).0.iter().copied().map(usize::from).eq(reference_table(&candidates)));
    }

    #[test]
    fn entries_are_proportional_to_weight() {
        let weights = [1, 2, 3, 50, 100, 256];
        let table = Table::new(&random_candidates(&mut Random::new(2), &weights));
        let total: u16 = weights.iter().sum();
        for (position, weight) in weights.iter().enumerate() {
            let entries = table.0.iter().filter(|owner| usize::from(**owner) == position).count();
            let expected = TABLE_SIZE * usize::from(*weight) / usize::from(total);
            assert!(entries.abs_diff(expected) <= 2, "{entries} instead of {expected}");
        }
    }

    #[test]
    fn removing_a_member_moves_few_other_entries() {
        for (seed, weights) in [(3, [1; 10]), (4, [1, 1, 1, 2, 2, 2, 5, 5, 5, 10])] {
            let mut all = random_candidates(&mut Random::new(seed), &weights);
            let before = Table::new(&all);
            let removed = all.remove(9).position;
            let after = Table::new(&all);
            let others = before.0.iter().zip(&after.0).filter(|(before, _)| usize::from(**before) != removed);
            let (unmoved, moved): (Vec<_>, Vec<_>) = others.partition(|(before, after)| before == after);
            assert!(moved.len() * 50 < unmoved.len(), "{} of {} move", moved.len(), unmoved.len());
        }
    }

    /// Nodes that run different releases must compute the same table.
    #[test]
    fn tables_are_the_same_in_all_versions() {
        let candidates = [(11, 1), (22, 2), (33, 3)].into_iter().enumerate();
        let candidates: Vec<_> =
            candidates.map(|(position, (id, weight))| Candidate { position, id, weight }).collect();
        let table = Table::new(&candidates);
        let sum = table.0.iter().fold(0, |sum, owner| mix(sum ^ u64::from(*owner)));
        assert_eq!(table.0[..12], [2, 1, 2, 2, 1, 2, 1, 1, 2, 1, 1, 2]);
        assert_eq!(sum, 2_667_846_316_318_560_163);
        assert_eq!(table.members(hash(0xc000_0207, 0)).take(6).collect::<Vec<_>>(), [2, 0, 2, 2, 2, 2]);
    }
}
