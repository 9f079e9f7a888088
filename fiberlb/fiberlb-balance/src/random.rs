//! Hash functions and a seeded pseudorandom number generator.
//!
//! Each node computes its own Maglev tables, and nodes run different releases during an upgrade. The tables
//! must be identical, so [`mix`], [`hash`] and [`below`] must never change.

use std::time::Duration;

/// 2^64 divided by the golden ratio. Any number of its multiples are evenly spread modulo 2^64.
pub(crate) const GOLDEN: u64 = 0x9e37_79b9_7f4a_7c15;

/// The SplitMix64 finalizer (Steele et al., 2014). Every output bit depends on every input bit.
#[inline]
pub(crate) fn mix(number: u64) -> u64 {
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

/// Hashes an ID or an address. Each salt gives a different hash function.
#[inline]
pub(crate) fn hash(number: u128, salt: u64) -> u64 {
    let high = (number >> 64) as u64;
    let low = (number & 0xffff_ffff_ffff_ffff) as u64;
    mix(mix(high.wrapping_add(salt.wrapping_mul(GOLDEN))) ^ low)
}

/// Maps the upper 32 bits of `random` to `0..end`. `end` must be less than 2^32.
#[inline]
pub(crate) fn below(random: u64, end: usize) -> usize {
    (((random >> 32) * end as u64) >> 32) as usize
}

/// A SplitMix64 generator.
#[derive(Debug, Clone)]
pub(crate) struct Random(u64);

impl Random {
    pub(crate) fn new(seed: u64) -> Self {
        Self(seed)
    }

    #[inline]
    pub(crate) fn draw(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(GOLDEN);
        mix(self.0)
    }

    /// A random duration in `0..whole`.
    pub(crate) fn duration_below(&mut self, whole: Duration) -> Duration {
        whole / 65_536 * (self.draw() % 65_536) as u32
    }
}
