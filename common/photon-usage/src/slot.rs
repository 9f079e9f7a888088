//! One step of a history: its arithmetic and its encoding. Pure.
//!
//! An encoded slot is little-endian: its start (8 bytes), its step (4), three `f32` per series (seconds, mean
//! and peak), 4 zero bytes, and a CRC-32 of all that. Slots never straddle a disk sector.

use std::{array, time::Duration};

use crate::Range;

/// The number of series in a history. A service gives each index a permanent meaning.
pub const SERIES_MAX: usize = 9;
pub(crate) const SLOT_BYTES: usize = 128;
const CHECKSUM_OFFSET: usize = SLOT_BYTES - 4;

/// One value per series. `None` means that the value is unknown.
pub type Values = [Option<f64>; SERIES_MAX];

/// The figures of one subject during one sampling interval.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Sample {
    pub(crate) unix_s: u64,
    pub(crate) duration: Duration,
    pub(crate) values: Values,
}

/// The summary of one series in one slot.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Summary {
    /// The time that the samples cover. 0 is a gap.
    pub(crate) seconds: f32,
    pub(crate) mean: f32,
    pub(crate) peak: f32,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Slot {
    pub(crate) range: Range,
    pub(crate) start_unix_s: u64,
    pub(crate) series: [Summary; SERIES_MAX],
}

impl Sample {
    /// Creates a sample that covers `duration`, and belongs to the slots that contain `unix_s`.
    pub fn new(unix_s: u64, duration: Duration, values: Values) -> Self {
        Self { unix_s, duration, values }
    }
}

impl Summary {
    /// Combines the samples of two different periods.
    pub(crate) fn extend(self, other: Self) -> Self {
        self.with_total_over(other, self.seconds + other.seconds, self.peak.max(other.peak))
    }

    /// Adds another node's share of the same period. A node contributes nothing while it takes no samples.
    /// The peaks may not have coincided, so their sum is an upper bound.
    pub(crate) fn add(self, other: Self) -> Self {
        self.with_total_over(other, self.seconds.max(other.seconds), self.peak + other.peak)
    }

    /// Chooses between two copies that may share samples. Repeating it changes nothing.
    pub(crate) fn merge(self, other: Self) -> Self {
        let fuller = if other.seconds > self.seconds { other } else { self };
        Self { peak: self.peak.max(other.peak), ..fuller }
    }

    fn with_total_over(self, other: Self, seconds: f32, peak: f32) -> Self {
        if seconds <= 0.0 {
            return Self::default();
        }
        let mean = self.mean * (self.seconds / seconds) + other.mean * (other.seconds / seconds);
        Self { seconds, mean: mean.min(peak), peak }.or_gap()
    }

    /// Replaces a summary that has an impossible number with a gap.
    fn or_gap(self) -> Self {
        let is_valid = |number: &f32| number.is_finite() && *number >= 0.0;
        let is_usable = self.seconds > 0.0 && [self.seconds, self.mean, self.peak].iter().all(is_valid);
        if is_usable { self } else { Self::default() }
    }
}

impl Slot {
    /// Creates a slot that holds only `sample`.
    pub(crate) fn new(range: Range, sample: &Sample) -> Self {
        #[expect(clippy::cast_possible_truncation, reason = "seven digits are enough for a chart")]
        let summarize = |value: f64| {
            Summary { seconds: sample.duration.as_secs_f32(), mean: value as f32, peak: value as f32 }
                .or_gap()
        };
        let series = sample.values.map(|value| value.map(summarize).unwrap_or_default());
        Self { range, start_unix_s: range.align(sample.unix_s), series }
    }

    /// Combines each series with that of another slot for the same time.
    pub(crate) fn combine(&self, other: &Self, combine: fn(Summary, Summary) -> Summary) -> Self {
        Self { series: array::from_fn(|index| combine(self.series[index], other.series[index])), ..*self }
    }

    /// The slot's position in a file.
    pub(crate) fn offset(&self) -> u64 {
        self.range.slot_offset(self.start_unix_s)
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(SLOT_BYTES);
        bytes.extend(self.start_unix_s.to_le_bytes());
        bytes.extend(&self.range.step_s().to_le_bytes()[..4]);
        for summary in self.series {
            for number in [summary.seconds, summary.mean, summary.peak] {
                bytes.extend_from_slice(&number.to_le_bytes());
            }
        }
        bytes.resize(CHECKSUM_OFFSET, 0);
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        bytes
    }

    /// Decodes consecutive slots, skipping those that are empty or damaged.
    pub(crate) fn decode_all(bytes: &[u8]) -> impl Iterator<Item = Self> {
        bytes.as_chunks::<SLOT_BYTES>().0.iter().filter_map(|slot| Self::decode(slot))
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (content, checksum) = bytes.split_last_chunk()?;
        let (start, rest) = content.split_first_chunk()?;
        let (step, numbers) = rest.split_first_chunk()?;
        let start_unix_s = u64::from_le_bytes(*start);
        let step_s = u64::from(u32::from_le_bytes(*step));
        let range = Range::ALL.into_iter().find(|range| range.step_s() == step_s)?;
        if crc32fast::hash(content) != u32::from_le_bytes(*checksum)
            || range.align(start_unix_s) != start_unix_s
        {
            return None;
        }
        let (numbers, _) = numbers.as_chunks();
        let number = |index: usize| f32::from_le_bytes(numbers[index]);
        let summary = |series: usize| Summary {
            seconds: number(3 * series),
            mean: number(3 * series + 1),
            peak: number(3 * series + 2),
        };
        Some(Self { range, start_unix_s, series: array::from_fn(|series| summary(series).or_gap()) })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn slot(seconds: u64, value: f64) -> Slot {
        let mut values = Values::default();
        values[0] = Some(value);
        Slot::new(Range::Day, &Sample::new(1_800_000_001, Duration::from_secs(seconds), values))
    }

    #[test]
    fn stored_format_is_stable() {
        let bytes = slot(10, 2.5).encode();
        assert_eq!(bytes[..12], [0x00, 0xd2, 0x49, 0x6b, 0, 0, 0, 0, 0x2c, 0x01, 0, 0]);
        assert_eq!(bytes[12..24], [0, 0, 0x20, 0x41, 0, 0, 0x20, 0x40, 0, 0, 0x20, 0x40]);
        assert_eq!(bytes[24..CHECKSUM_OFFSET], [0; 100]);
        assert_eq!(Slot::decode(&bytes), Some(slot(10, 2.5)));
    }

    #[test]
    fn impossible_values_become_gaps() {
        for value in [f64::NAN, f64::INFINITY, f64::MAX, -1.0] {
            assert_eq!(slot(10, value).series[0], Summary::default(), "{value}");
        }
    }

    #[test]
    fn sum_counts_a_node_only_while_it_took_samples() {
        // One node served 100 per second for half the period, and the other took over for the rest.
        let sum = slot(150, 100.0).series[0].add(Summary { seconds: 300.0, mean: 50.0, peak: 100.0 });
        assert_eq!(sum, Summary { seconds: 300.0, mean: 100.0, peak: 200.0 });
    }

    proptest! {
        #[test]
        fn extended_slot_has_the_weighted_mean_and_the_peak(
            samples in prop::collection::vec((1..30_u32, 0..u32::MAX), 1..720),
        ) {
            let summaries = samples.iter().map(|(seconds, value)| slot((*seconds).into(), (*value).into()).series[0]);
            let summary = summaries.fold(Summary::default(), Summary::extend);
            let seconds: f64 = samples.iter().map(|(seconds, _)| f64::from(*seconds)).sum();
            let total: f64 = samples.iter().map(|(seconds, value)| f64::from(*seconds) * f64::from(*value)).sum();
            let peak = f64::from(samples.iter().map(|(_, value)| *value).max().unwrap());
            prop_assert!((f64::from(summary.mean) - total / seconds).abs() <= peak * 1e-4);
            prop_assert!((f64::from(summary.peak) - peak).abs() <= peak * 1e-6);
        }

        #[test]
        fn merge_is_idempotent(one in (1..300_u64, 0.0..1e12), other in (1..300_u64, 0.0..1e12)) {
            let other = slot(other.0, other.1).series[0];
            let merged = slot(one.0, one.1).series[0].merge(other);
            prop_assert_eq!(merged.merge(other), merged);
            prop_assert_eq!(merged.merge(merged), merged);
        }

        #[test]
        fn damaged_slot_is_skipped(index in 0..SLOT_BYTES, bits in 1..=u8::MAX) {
            let mut bytes = slot(10, 7.0).encode();
            bytes[index] ^= bits;
            prop_assert_eq!(Slot::decode(&bytes), None);
        }
    }
}
