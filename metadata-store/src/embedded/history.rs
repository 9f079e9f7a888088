//! History retention. Pure: time is an argument.
//!
//! A revision is compacted only when it exceeds both an age and a count limit, so that watches and scans
//! survive a pause and commits can be retried by id. Records have no timestamps, so the writer periodically
//! samples the current revision. A new process has no samples, so it may compact late, but never early.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

/// This many of the newest revisions are retained regardless of age.
const RETAINED_REVISIONS: u64 = 10_000;
/// Revisions younger than this are retained regardless of their number.
const RETENTION_PERIOD: Duration = Duration::from_secs(600);
const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);

/// Tracks the store's revision over time.
#[derive(Debug, Default)]
pub(super) struct History {
    /// Ascending `(time, revision)` pairs: all within the retention period, and one older.
    samples: VecDeque<(Instant, u64)>,
}

impl History {
    /// Returns the revision up to which history can be compacted, if any. Call it after each write.
    pub(super) fn compaction_target(&mut self, now: Instant, newest: u64, oldest: u64) -> Option<u64> {
        if self.samples.back().is_some_and(|&(at, _)| now.duration_since(at) < SAMPLE_INTERVAL) {
            return None;
        }
        self.samples.push_back((now, newest));
        while self.samples.get(1).is_some_and(|&(at, _)| now.duration_since(at) >= RETENTION_PERIOD) {
            self.samples.pop_front();
        }
        let target = self.expired_revision(now).min(newest.saturating_sub(RETAINED_REVISIONS));
        (target > 0 && target >= oldest).then_some(target)
    }

    /// The newest revision known to be older than the retention period, or 0.
    pub(super) fn expired_revision(&self, now: Instant) -> u64 {
        let old = self.samples.front().filter(|(at, _)| now.duration_since(*at) >= RETENTION_PERIOD);
        old.map_or(0, |(_, revision)| *revision)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compaction_respects_age_and_count_limits() {
        let start = Instant::now();
        let mut history = History::default();
        let mut target_at =
            |seconds, newest| history.compaction_target(start + Duration::from_secs(seconds), newest, 1);
        assert_eq!(target_at(0, 50_000), None, "nothing is old");
        assert_eq!(target_at(300, 80_000), None, "nothing is old enough");
        assert_eq!(target_at(600, 90_000), Some(50_000), "the first sample is ten minutes old");
        assert_eq!(target_at(605, 91_000), None, "within the sample interval");
        assert_eq!(target_at(900, 91_000), Some(80_000));
        assert_eq!(target_at(1_200, 91_001), Some(81_001), "the newest ten thousand stay");
    }

    #[test]
    fn compaction_is_not_repeated() {
        let start = Instant::now();
        let mut history = History::default();
        assert_eq!(history.compaction_target(start, 50_000, 1), None);
        assert_eq!(history.compaction_target(start + RETENTION_PERIOD, 90_000, 50_001), None);
    }

    #[test]
    fn samples_are_bounded() {
        let start = Instant::now();
        let mut history = History::default();
        for second in 0..10_000 {
            let _target = history.compaction_target(start + Duration::from_secs(second), second, 1);
        }
        assert!(history.samples.len() <= 62, "{}", history.samples.len());
    }
}
