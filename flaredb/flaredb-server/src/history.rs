//! Decides which revisions and idempotency IDs of a namespace can be compacted.
//!
//! This module is pure: the time is an argument. A revision is retained while it is among the newest
//! `revisions_max` or younger than `age_min`, but never beyond `age_max` or the newest `bytes_max`. Revisions
//! have no timestamps, because replicas apply them without a clock, so the leader samples each namespace's
//! revision at every check. A new leader starts without samples, which can only delay compaction.
//!
//! Idempotency IDs are small and must last as long as a client may retry a commit, so they have their own
//! retention.

use std::{collections::VecDeque, time::Duration};

/// Maximum number of samples per namespace. Dropping the oldest only delays compaction by age.
const SAMPLES_MAX: usize = 4_096;

/// A larger increase between two checks cannot come from ordinary writes.
const REVISION_JUMP_THRESHOLD: u64 = 1 << 32;

/// How much history is retained.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Retention {
    /// Number of newest revisions that are retained until `age_max`.
    pub(crate) revisions_max: u64,
    /// Younger revisions are retained regardless of their count, so that a watch survives a short
    /// disconnection.
    pub(crate) age_min: Duration,
    /// Older revisions are compacted regardless of their count.
    pub(crate) age_max: Duration,
    /// Maximum size of superseded records. Overrides the count and age limits.
    pub(crate) bytes_max: u64,
    /// How long idempotency IDs are retained, even after their revisions are compacted.
    pub(crate) ids_age: Duration,
    /// Idempotency IDs are retained for at most this many revisions.
    pub(crate) ids_max: u64,
}

/// The leader's samples of one namespace's revision over time.
#[derive(Debug, Default)]
pub(crate) struct RevisionTimeline {
    /// `(uptime, revision)` pairs, increasing in both.
    samples: VecDeque<(Duration, u64)>,
    /// Revisions are consecutive from this one on. A restore or a move skips many numbers.
    consecutive_from: u64,
}

impl RevisionTimeline {
    /// Records the namespace's current revision. Only the first sample of each revision is kept.
    pub(crate) fn record(&mut self, now: Duration, revision: u64) {
        let last = self.samples.back().map(|&(_, last)| last);
        if last.is_some_and(|last| last >= revision) {
            return;
        }
        if last.is_none_or(|last| revision - last > REVISION_JUMP_THRESHOLD) {
            self.consecutive_from = revision;
        }
        self.samples.push_back((now, revision));
        if self.samples.len() > SAMPLES_MAX {
            self.samples.pop_front();
        }
    }

    /// Returns the revision up to which (inclusive) history can be compacted, or `None` if there is nothing
    /// to compact.
    ///
    /// `oldest` is the oldest revision that is still retained.
    pub(crate) fn compaction_target(
        &mut self,
        now: Duration,
        oldest: u64,
        retention: Retention,
    ) -> Option<u64> {
        let (_, newest) = *self.samples.back()?;
        let aged_out = self.revision_at(now.checked_sub(retention.age_max));
        let beyond_count = newest.saturating_sub(retention.revisions_max);
        let old_enough = self.revision_at(now.checked_sub(retention.age_min));
        let target = aged_out.max(beyond_count.min(old_enough));
        self.drop_samples_before(now.checked_sub(retention.age_max.max(retention.ids_age)));
        (target > 0 && target >= oldest).then_some(target)
    }

    /// Returns the revision up to which (inclusive) idempotency IDs can be dropped once their revisions are
    /// compacted, or 0 if none can.
    pub(crate) fn id_expiry_target(&self, now: Duration, retention: Retention) -> u64 {
        let newest = self.samples.back().map_or(0, |&(_, newest)| newest);
        let beyond_count =
            newest.checked_sub(retention.ids_max).filter(|revision| *revision >= self.consecutive_from);
        self.revision_at(now.checked_sub(retention.ids_age)).max(beyond_count.unwrap_or_default())
    }

    /// The last revision known to have existed at `moment`; 0 when none is known.
    fn revision_at(&self, moment: Option<Duration>) -> u64 {
        let Some(moment) = moment else { return 0 };
        self.samples
            .iter()
            .rev()
            .find(|&&(sampled_at, _)| sampled_at <= moment)
            .map_or(0, |&(_, revision)| revision)
    }

    /// Drops expired samples except the newest, which is still needed to find the revision at `moment`.
    fn drop_samples_before(&mut self, moment: Option<Duration>) {
        let Some(moment) = moment else { return };
        while self.samples.get(1).is_some_and(|&(sampled_at, _)| sampled_at <= moment) {
            self.samples.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RETENTION: Retention = Retention {
        revisions_max: 100,
        age_min: Duration::from_secs(60),
        age_max: Duration::from_secs(3_600),
        bytes_max: u64::MAX,
        ids_age: Duration::from_secs(600),
        ids_max: 10_000,
    };

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn revisions_are_retained_by_count_or_min_age() {
        let mut timeline = RevisionTimeline::default();
        timeline.record(at(0), 500);
        timeline.record(at(30), 1_000);
        assert_eq!(
            timeline.compaction_target(at(30), 1, RETENTION),
            None,
            "everything is younger than a minute"
        );
        assert_eq!(
            timeline.compaction_target(at(61), 1, RETENTION),
            Some(500),
            "only 500 is known to be a minute old"
        );
        assert_eq!(timeline.compaction_target(at(91), 501, RETENTION), Some(900), "the newest 100 stay");
    }

    #[test]
    fn max_age_overrides_revision_count() {
        let mut timeline = RevisionTimeline::default();
        timeline.record(at(0), 5);
        timeline.record(at(1_800), 8);
        assert_eq!(timeline.compaction_target(at(3_599), 1, RETENTION), None);
        assert_eq!(timeline.compaction_target(at(3_600), 1, RETENTION), Some(5));
        assert_eq!(timeline.compaction_target(at(5_400), 6, RETENTION), Some(8));
    }

    #[test]
    fn compacted_range_is_not_proposed_again() {
        let mut timeline = RevisionTimeline::default();
        timeline.record(at(0), 500);
        assert_eq!(timeline.compaction_target(at(61), 1, RETENTION), Some(400));
        assert_eq!(timeline.compaction_target(at(71), 401, RETENTION), None);
    }

    #[test]
    fn nothing_is_compacted_without_samples() {
        assert_eq!(RevisionTimeline::default().compaction_target(at(9_999), 1, RETENTION), None);
    }

    #[test]
    fn idempotency_ids_outlive_compacted_revisions() {
        let mut timeline = RevisionTimeline::default();
        timeline.record(at(0), 500);
        timeline.record(at(100), 9_000);
        assert_eq!(timeline.compaction_target(at(200), 1, RETENTION), Some(8_900));
        assert_eq!(timeline.id_expiry_target(at(200), RETENTION), 0, "nothing is ten minutes old");
        assert_eq!(timeline.id_expiry_target(at(600), RETENTION), 500);
        timeline.record(at(601), 50_000);
        assert_eq!(timeline.id_expiry_target(at(601), RETENTION), 40_000, "ids_max is exceeded");
        timeline.record(at(602), 1 << 50);
        assert_eq!(timeline.id_expiry_target(at(602), RETENTION), 500, "a revision jump expires no IDs");
    }

    #[test]
    fn samples_are_bounded() {
        let mut timeline = RevisionTimeline::default();
        (0..10_000).for_each(|second| timeline.record(at(second), second + 1));
        assert_eq!(timeline.samples.len(), SAMPLES_MAX);
    }
}
