//! Weighted round robin, at the same cost for ten members as for ten thousand.
//!
//! Each member owns a place on a wheel, and all places are equally wide. Who has less weight than that has room for a lodger, a member
//! with more (Walker's alias method, as built by Vose, 1991). Taking turns is to go from place to place; at a place with a lodger, the
//! owner's turns are at even distances, as the steps of a line that is drawn with pixels. So no member is ever more than a few turns
//! ahead, and where all weights are equal, the turns go in plain order.
//!
//! A worker remembers only where it is. That it remembers as the id of the member whose place comes next: on a wheel with others, it goes
//! on from there.

use crate::random::{GOLDEN, Random, below};

/// A member that gets requests.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Taker {
    /// Where it is in its pool.
    pub(crate) position: usize,
    pub(crate) id: u128,
    /// At least 1.
    pub(crate) weight: u16,
}

/// Places in the order of their owners' ids. Members are given out as their positions in the pool.
///
/// What each request needs is `#[inline]`: [`Pool::choose`](crate::Pool::choose) is compiled in the crate that calls it.
#[derive(Debug)]
pub(crate) struct Wheel(Box<[Place]>);

#[derive(Debug)]
struct Place {
    id: u128,
    owner: usize,
    /// The owner itself where there is no other.
    lodger: usize,
    /// How much of the place its owner has, in 2^-32.
    share: u32,
    /// Keeps owners of equal shares from having their turns in the same lap.
    phase: u32,
}

/// Where on a wheel a worker is.
#[derive(Debug)]
pub(crate) struct Cursor {
    place: usize,
    lap: u32,
    next: u128,
}

impl Wheel {
    /// `takers` are in the order of their ids.
    pub(crate) fn new(takers: &[Taker]) -> Self {
        let mut places: Vec<Place> = takers.iter().enumerate().map(Place::whole).collect();
        let count = takers.len() as u64;
        let total: u64 = takers.iter().map(|taker| u64::from(taker.weight)).sum();
        // How much room each needs, where `total` is a place.
        let mut needs: Vec<u64> = takers.iter().map(|taker| u64::from(taker.weight) * count).collect();
        let (mut light, mut heavy): (Vec<usize>, Vec<usize>) =
            (0..takers.len()).filter(|index| needs[*index] != total).partition(|index| needs[*index] < total);
        while let (Some(index), Some(&lodger)) = (light.pop(), heavy.last()) {
            places[index].lodger = takers[lodger].position;
            places[index].share = share(needs[index], total);
            needs[lodger] -= total - needs[index];
            if needs[lodger] <= total {
                heavy.pop();
            }
            if needs[lodger] < total {
                light.push(lodger);
            }
        }
        Self(places.into())
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Whose turn it is. The next turn is at the next place.
    #[inline]
    pub(crate) fn turn(&self, cursor: &mut Cursor) -> Option<usize> {
        let index = self.find(cursor);
        let place = self.0.get(index)?;
        let lap = cursor.lap;
        *cursor = match self.0.get(index + 1) {
            Some(next) => Cursor { place: index + 1, lap, next: next.id },
            None => Cursor { place: 0, lap: lap.wrapping_add(1), next: self.0[0].id },
        };
        // The owner's shares add up from lap to lap. Whenever they reach a whole, the turn is the owner's.
        let sum = lap.wrapping_mul(place.share).wrapping_add(place.phase);
        Some(if sum.checked_add(place.share).is_none() { place.owner } else { place.lodger })
    }

    /// The place of the cursor, or after a change of members, the one that comes next by id.
    #[inline]
    fn find(&self, cursor: &Cursor) -> usize {
        match self.0.get(cursor.place) {
            Some(place) if place.id == cursor.next => cursor.place,
            _ => self.0.partition_point(|place| place.id < cursor.next) % self.len().max(1),
        }
    }

    /// A cursor at the place that `start` says, from 0 for the first to 2^64 for the end.
    pub(crate) fn cursor(&self, start: u64) -> Cursor {
        let place = below(start, self.len());
        Cursor { place, lap: 0, next: self.0.get(place).map_or(0, |place| place.id) }
    }

    /// A member at random.
    #[inline]
    pub(crate) fn draw(&self, random: &mut Random) -> Option<usize> {
        let random = random.draw();
        self.at(below(random, self.len()), random)
    }

    /// Two members at random, from two places if there are as many.
    #[inline]
    pub(crate) fn draw_two(&self, random: &mut Random) -> [Option<usize>; 2] {
        let [first, second] = [random.draw(), random.draw()];
        let place = below(first, self.len());
        let distance = 1 + below(second, self.len().saturating_sub(1));
        [self.at(place, first), self.at((place + distance) % self.len().max(1), second)]
    }

    /// The owner of a place or its lodger. Of the random number it uses the lower half, as `below` uses the upper one.
    #[inline]
    fn at(&self, place: usize, random: u64) -> Option<usize> {
        let place = self.0.get(place)?;
        let is_owner = (random & 0xffff_ffff) as u32 <= place.share;
        Some(if is_owner { place.owner } else { place.lodger })
    }

    /// All members, each once, from the place on that `start` says.
    #[inline]
    pub(crate) fn all(&self, start: u64) -> impl Iterator<Item = usize> {
        let (before, after) = self.0.split_at(below(start, self.len()));
        after.iter().chain(before).map(|place| place.owner)
    }
}

impl Place {
    /// A place without a lodger.
    fn whole((index, taker): (usize, &Taker)) -> Self {
        let phase = ((index as u64).wrapping_mul(GOLDEN) >> 32) as u32;
        Self { id: taker.id, owner: taker.position, lodger: taker.position, share: u32::MAX, phase }
    }
}

/// A part of a whole, in 2^-32.
fn share(part: u64, whole: u64) -> u32 {
    u32::try_from((u128::from(part) << 32) / u128::from(whole)).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wheel(weights: &[u16]) -> Wheel {
        let takers = weights.iter().enumerate();
        let takers =
            takers.map(|(position, weight)| Taker { position, id: position as u128, weight: *weight });
        Wheel::new(&takers.collect::<Vec<_>>())
    }

    fn weights(random: &mut Random) -> Vec<u16> {
        let count = 2 + below(random.draw(), 60);
        (0..count).map(|_| 1 + (random.draw() % 256) as u16).collect()
    }

    #[test]
    fn turns_are_at_even_distances() {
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
            let turns = expected.chars().map(|_| wheel.turn(&mut cursor).unwrap());
            let turns: String = turns.map(|position| ["A", "B", "C"][position]).collect();
            assert_eq!(turns, expected, "{weights:?}");
        }
    }

    #[test]
    fn nobody_is_ever_many_turns_ahead_or_behind() {
        for seed in 0..50 {
            let mut random = Random::new(seed);
            let weights = weights(&mut random);
            let total: f64 = weights.iter().copied().map(f64::from).sum();
            let wheel = wheel(&weights);
            let mut cursor = wheel.cursor(random.draw());
            let mut counts = vec![0_u32; weights.len()];
            for turns in 1..=2_000_u32 {
                counts[wheel.turn(&mut cursor).unwrap()] += 1;
                for (count, weight) in counts.iter().zip(&weights).filter(|_| turns.is_multiple_of(50)) {
                    let due = f64::from(turns) * f64::from(*weight) / total;
                    assert!((f64::from(*count) - due).abs() < 8.0, "seed {seed}: {count} instead of {due}");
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
            let due = f64::from(draws) * f64::from(*weight) / total;
            assert!((f64::from(*count) - due).abs() < 5.0 * due.sqrt() + 1.0, "{count} instead of {due}");
        }
    }

    #[test]
    fn two_of_equals_are_never_the_same() {
        let (wheel, mut random) = (wheel(&[1; 5]), Random::new(1));
        assert!((0..200).map(|_| wheel.draw_two(&mut random)).all(|[one, other]| one != other));
    }
}
