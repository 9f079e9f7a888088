//! Weighted round robin, at the same cost for ten members as for ten thousand.
//!
//! Each member owns one of the equally sized buckets of a wheel. A member with below-average weight shares
//! its bucket with a heavier member, the alias (Walker's alias method, in Vose's construction, 1991). The
//! rotation visits the buckets in order. In a shared bucket, the owner's turns are evenly spaced, as in
//! Bresenham's line algorithm. No member is therefore ever more than a few turns ahead, and equal weights
//! give plain round robin.
//!
//! A worker's only state is its cursor. The cursor holds the ID of the next bucket's owner, so the rotation
//! resumes from there after a membership change.

use crate::random::{GOLDEN, Random, below};

/// A member that can receive requests.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Candidate {
    /// The member's index in its pool.
    pub(crate) position: usize,
    pub(crate) id: u128,
    /// At least 1.
    pub(crate) weight: u16,
}

/// The buckets, sorted by owner ID. Methods return members as positions in the pool.
///
/// The per-request methods are `#[inline]` because [`Pool::choose`](crate::Pool::choose) is compiled in the
/// calling crate.
#[derive(Debug)]
pub(crate) struct Wheel(Box<[Bucket]>);

#[derive(Debug)]
struct Bucket {
    id: u128,
    owner: usize,
    /// Equal to `owner` if the bucket is not shared.
    alias: usize,
    /// The owner's fraction of the bucket, in units of 2^-32.
    share: u32,
    /// Keeps owners of equal shares from having their turns in the same lap.
    phase: u32,
}

/// A worker's position on a wheel.
#[derive(Debug)]
pub(crate) struct Cursor {
    bucket: usize,
    lap: u32,
    next_id: u128,
}

impl Wheel {
    /// `candidates` must be sorted by ID.
    pub(crate) fn new(candidates: &[Candidate]) -> Self {
        let mut buckets: Vec<Bucket> = candidates.iter().enumerate().map(Bucket::unshared).collect();
        let count = candidates.len() as u64;
        let total: u64 = candidates.iter().map(|candidate| u64::from(candidate.weight)).sum();
        // Scale the weights so that one bucket holds `total`.
        let mut scaled_weights: Vec<u64> =
            candidates.iter().map(|candidate| u64::from(candidate.weight) * count).collect();
        let (mut light, mut heavy): (Vec<usize>, Vec<usize>) = (0..candidates.len())
            .filter(|index| scaled_weights[*index] != total)
            .partition(|index| scaled_weights[*index] < total);
        while let (Some(index), Some(&alias)) = (light.pop(), heavy.last()) {
            buckets[index].alias = candidates[alias].position;
            buckets[index].share = share(scaled_weights[index], total);
            scaled_weights[alias] -= total - scaled_weights[index];
            if scaled_weights[alias] <= total {
                heavy.pop();
            }
            if scaled_weights[alias] < total {
                light.push(alias);
            }
        }
        Self(buckets.into())
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns the next member in the rotation and advances the cursor.
    #[inline]
    pub(crate) fn next_member(&self, cursor: &mut Cursor) -> Option<usize> {
        let index = self.find(cursor);
        let bucket = self.0.get(index)?;
        let lap = cursor.lap;
        *cursor = match self.0.get(index + 1) {
            Some(next) => Cursor { bucket: index + 1, lap, next_id: next.id },
            None => Cursor { bucket: 0, lap: lap.wrapping_add(1), next_id: self.0[0].id },
        };
        // The owner's share accumulates with each lap. The owner gets the turn whenever the sum overflows.
        let sum = lap.wrapping_mul(bucket.share).wrapping_add(bucket.phase);
        Some(if sum.checked_add(bucket.share).is_none() { bucket.owner } else { bucket.alias })
    }

    /// The cursor's bucket or, after a membership change, the next bucket in ID order.
    #[inline]
    fn find(&self, cursor: &Cursor) -> usize {
        match self.0.get(cursor.bucket) {
            Some(bucket) if bucket.id == cursor.next_id => cursor.bucket,
            _ => self.0.partition_point(|bucket| bucket.id < cursor.next_id) % self.len().max(1),
        }
    }

    /// A cursor at `start`, a fraction of the wheel in units of 2^-64.
    pub(crate) fn cursor(&self, start: u64) -> Cursor {
        let bucket = below(start, self.len());
        Cursor { bucket, lap: 0, next_id: self.0.get(bucket).map_or(0, |bucket| bucket.id) }
    }

    /// A random member, chosen by weight.
    #[inline]
    pub(crate) fn draw(&self, random: &mut Random) -> Option<usize> {
        let random = random.draw();
        self.pick_in_bucket(below(random, self.len()), random)
    }

    /// Two random members, from different buckets if there are at least two.
    #[inline]
    pub(crate) fn draw_two(&self, random: &mut Random) -> [Option<usize>; 2] {
        let first = random.draw();
        let second = random.draw();
        let bucket = below(first, self.len());
        let distance = 1 + below(second, self.len().saturating_sub(1));
        [
            self.pick_in_bucket(bucket, first),
            self.pick_in_bucket((bucket + distance) % self.len().max(1), second),
        ]
    }

    /// Picks a bucket's owner or alias. Uses the lower half of `random`, because `below` uses the upper half.
    #[inline]
    fn pick_in_bucket(&self, bucket: usize, random: u64) -> Option<usize> {
        let bucket = self.0.get(bucket)?;
        let is_owner = (random & 0xffff_ffff) as u32 <= bucket.share;
        Some(if is_owner { bucket.owner } else { bucket.alias })
    }

    /// Every member once, beginning at `start`, a fraction of the wheel in units of 2^-64.
    #[inline]
    pub(crate) fn all(&self, start: u64) -> impl Iterator<Item = usize> {
        let (before, after) = self.0.split_at(below(start, self.len()));
        after.iter().chain(before).map(|bucket| bucket.owner)
    }
}

impl Bucket {
    /// A bucket without an alias.
    fn unshared((index, candidate): (usize, &Candidate)) -> Self {
        let phase = ((index as u64).wrapping_mul(GOLDEN) >> 32) as u32;
        Self {
            id: candidate.id,
            owner: candidate.position,
            alias: candidate.position,
            share: u32::MAX,
            phase,
        }
    }
}

/// `part / whole`, in units of 2^-32.
fn share(part: u64, whole: u64) -> u32 {
    u32::try_from((u128::from(part) << 32) / u128::from(whole)).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wheel(weights: &[u16]) -> Wheel {
        let candidates = weights.iter().enumerate();
        let candidates = candidates.map(|(position, weight)| Candidate {
            position,
            id: position as u128,
            weight: *weight,
        });
        Wheel::new(&candidates.collect::<Vec<_>>())
    }

    fn weights(random: &mut Random) -> Vec<u16> {
        let count = 2 + below(random.draw(), 60);
        (0..count).map(|_| 1 + (random.draw() % 256) as u16).collect()
    }

    #[test]
    fn turns_are_evenly_spaced() {
        for (weights, expected) in [
            (&[1][..], "AAAA"),
            (&[1, 1, 1], "ABCABCABC"),
            (&[7, 7], "ABABABAB"),
            (&[2, 1], "ABAAABABAAABABAA"),
            (&[3, 1], "ABAAABAAABAAABAA"),
            (&[2, 1, 1], "ABAABCAACABC"),
            (&[3, 3, 4], "CBCABCABCABC"),
        ] {
            let wheel = wheel(weights);
            let mut cursor = wheel.cursor(0);
            let turns = expected.chars().map(|_| wheel.next_member(&mut cursor).unwrap());
            let turns: String = turns.map(|position| ["A", "B", "C"][position]).collect();
            assert_eq!(turns, expected, "{weights:?}");
        }
    }

    #[test]
    fn turn_counts_stay_close_to_weights() {
        for seed in 0..50 {
            let mut random = Random::new(seed);
            let weights = weights(&mut random);
            let total: f64 = weights.iter().copied().map(f64::from).sum();
            let wheel = wheel(&weights);
            let mut cursor = wheel.cursor(random.draw());
            let mut counts = vec![0_u32; weights.len()];
            for turns in 1..=2_000_u32 {
                counts[wheel.next_member(&mut cursor).unwrap()] += 1;
                for (count, weight) in counts.iter().zip(&weights).filter(|_| turns.is_multiple_of(50)) {
                    let expected = f64::from(turns) * f64::from(*weight) / total;
                    assert!(
                        (f64::from(*count) - expected).abs() < 8.0,
                        "seed {seed}: {count} instead of {expected}"
                    );
                }
            }
        }
    }

    #[test]
    fn draws_follow_weights() {
        let mut random = Random::new(1);
        let weights = weights(&mut random);
        let total: f64 = weights.iter().copied().map(f64::from).sum();
        let wheel = wheel(&weights);
        let draws = 50_000;
        let mut counts = vec![0_u32; weights.len()];
        (0..draws).for_each(|_| counts[wheel.draw(&mut random).unwrap()] += 1);
        for (count, weight) in counts.iter().zip(&weights) {
            let expected = f64::from(draws) * f64::from(*weight) / total;
            assert!(
                (f64::from(*count) - expected).abs() < 5.0 * expected.sqrt() + 1.0,
                "{count} instead of {expected}"
            );
        }
    }

    #[test]
    fn draw_two_is_distinct_for_equal_weights() {
        let wheel = wheel(&[1; 5]);
        let mut random = Random::new(1);
        assert!((0..200).map(|_| wheel.draw_two(&mut random)).all(|[one, other]| one != other));
    }
}
