//! Throttles the migrator to limit its effect on the clusters' other clients. No I/O.
//!
//! The migrator works at most half of the time. Its share of time is halved when the probed latency is high,
//! and grows in steps otherwise.

use std::{collections::VecDeque, time::Duration};

use flaredb_proto::limits::SCAN_RECORDS_MAX;

/// The share of time is measured in eighths.
const SHARE_FULL: u32 = 8;
const SHARE_MAX: u32 = 4;
const SHARE_MIN: u32 = 1;
/// Size of the latency window, which covers the last few seconds.
const SAMPLES_MAX: usize = 100;
/// Latencies up to this never count as slow.
const LATENCY_THRESHOLD: Duration = Duration::from_millis(50);

/// How urgent a scan is. High priority is for work that the service may be waiting for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Priority {
    High,
    Low,
}

impl Priority {
    /// The page size. Low-priority pages are small, so that they do not delay other clients' requests.
    pub(super) fn page_records(self) -> u32 {
        match self {
            Self::High => u32::try_from(SCAN_RECORDS_MAX).unwrap_or(u32::MAX),
            Self::Low => 128,
        }
    }
}

/// Adapts the migrator's duty cycle to the clusters' latency.
#[derive(Debug, Clone)]
pub(super) struct Throttle {
    samples: VecDeque<Duration>,
    /// The 99th percentile latency during the first second of the migration.
    baseline: Option<Duration>,
    /// The fraction of time spent working, in eighths.
    share: u32,
}

impl Default for Throttle {
    fn default() -> Self {
        Self { samples: VecDeque::new(), baseline: None, share: SHARE_MAX }
    }
}

impl Throttle {
    pub(super) fn record_latency(&mut self, latency: Duration) {
        if self.samples.len() == SAMPLES_MAX {
            self.samples.pop_front();
        }
        self.samples.push_back(latency);
    }

    /// Adjusts the share, based on the samples since it was last lowered.
    pub(super) fn adapt(&mut self) {
        let Some(p99) = self.p99() else { return };
        let baseline = *self.baseline.get_or_insert(p99);
        if p99 <= LATENCY_THRESHOLD.max(2 * baseline) {
            self.share = (self.share + 1).min(SHARE_MAX);
        } else {
            self.share = (self.share / 2).max(SHARE_MIN);
            self.samples.clear();
        }
    }

    /// Returns how long to sleep after working for `work_time`.
    pub(super) fn delay_after(&self, work_time: Duration) -> Duration {
        work_time * (SHARE_FULL - self.share) / self.share
    }

    /// The share in percent.
    pub(super) fn percent(&self) -> u32 {
        100 * self.share / SHARE_FULL
    }

    fn p99(&self) -> Option<Duration> {
        let mut samples: Vec<_> = self.samples.iter().collect();
        samples.sort();
        let index = samples.len().saturating_sub(1) * 99 / 100;
        samples.get(index).map(|p99| **p99)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Feeds each latency to one throttle in turn, and returns the share after each adjustment.
    fn shares(latencies_ms: &[u64]) -> Vec<u32> {
        let mut throttle = Throttle::default();
        let mut share = |latency_ms: &u64| {
            (0..10).for_each(|_| throttle.record_latency(Duration::from_millis(*latency_ms)));
            throttle.adapt();
            throttle.percent()
        };
        latencies_ms.iter().map(&mut share).collect()
    }

    #[test]
    fn share_halves_when_slow_and_recovers_stepwise() {
        assert_eq!(shares(&[1, 49, 60, 60, 60, 60, 10, 10]), [50, 50, 25, 12, 12, 12, 25, 37]);
    }

    #[test]
    fn high_baseline_latency_is_not_slow() {
        assert_eq!(shares(&[80, 150, 170]), [50, 50, 25]);
    }

    #[test]
    fn single_outlier_is_ignored() {
        let mut throttle = Throttle::default();
        (0..99).for_each(|_| throttle.record_latency(Duration::from_millis(1)));
        throttle.record_latency(Duration::from_secs(1));
        throttle.adapt();
        assert_eq!(throttle.percent(), 50);
    }

    #[test]
    fn delay_matches_share() {
        let mut throttle = Throttle::default();
        assert_eq!(throttle.delay_after(Duration::from_millis(10)), Duration::from_millis(10));
        throttle.share = 2;
        assert_eq!(throttle.delay_after(Duration::from_millis(10)), Duration::from_millis(30));
    }
}
