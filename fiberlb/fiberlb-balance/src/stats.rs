//! Request counters and a latency histogram for each member, updated without locks.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

/// Upper bounds of the latency buckets. One more bucket holds everything slower. Nodes exchange counts by
/// index, so these never change.
pub const LATENCY_BOUNDS_US: [u64; 16] = [
    250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 2_500_000,
    5_000_000, 10_000_000, 60_000_000,
];

/// The counters of one member.
#[derive(Debug, Default)]
pub struct Stats {
    pub(crate) requests: AtomicU64,
    errors: AtomicU64,
    latency_sum_us: AtomicU64,
    latency_counts: [AtomicU64; LATENCY_BOUNDS_US.len() + 1],
}

impl Stats {
    /// Records how long the member took to respond.
    pub fn record_latency(&self, latency: Duration) {
        let us = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        self.latency_sum_us.fetch_add(us, Relaxed);
        self.latency_counts[LATENCY_BOUNDS_US.partition_point(|bound| *bound < us)].fetch_add(1, Relaxed);
    }

    /// Records a failure or an error response.
    pub fn record_error(&self) {
        self.errors.fetch_add(1, Relaxed);
    }

    /// Requests and connections assigned to the member.
    pub fn requests(&self) -> u64 {
        self.requests.load(Relaxed)
    }

    /// Recorded errors.
    pub fn errors(&self) -> u64 {
        self.errors.load(Relaxed)
    }

    /// The sum of all latencies in microseconds, and the count of each bucket.
    pub fn latency(&self) -> (u64, Vec<u64>) {
        (
            self.latency_sum_us.load(Relaxed),
            self.latency_counts.iter().map(|count| count.load(Relaxed)).collect(),
        )
    }
}

/// Estimates a percentile by linear interpolation within its bucket; 0 without samples.
pub fn percentile_us(counts: &[u64], percent: u8) -> u64 {
    let mut rank = u128::from(counts.iter().sum::<u64>()) * u128::from(percent);
    let mut lower = 0;
    for (count, upper) in counts.iter().map(|count| u128::from(*count) * 100).zip(LATENCY_BOUNDS_US) {
        if rank <= count {
            return lower
                + u64::try_from(u128::from(upper - lower) * rank / count.max(1)).unwrap_or_default();
        }
        rank -= count;
        lower = upper;
    }
    lower
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_of_a_uniform_distribution_are_exact() {
        let stats = Stats::default();
        assert_eq!(percentile_us(&stats.latency().1, 99), 0);
        (1..=100).for_each(|ms| stats.record_latency(Duration::from_millis(ms)));
        assert_eq!([50, 99].map(|percent| percentile_us(&stats.latency().1, percent)), [50_000, 99_000]);
    }
}
