//! Maps times to store revisions. No I/O. Times are monotonic milliseconds since the process started, so
//! earlier times are negative.

use std::collections::VecDeque;

/// (time, revision) samples, increasing in both.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Timeline(VecDeque<(i64, i64)>);

impl Timeline {
    /// Records the current revision. Returns false if it has not changed.
    pub(super) fn record(&mut self, now: i64, revision: i64) -> bool {
        let is_new = self.0.back().is_none_or(|(_, last)| revision > *last);
        if is_new {
            self.0.push_back((now, revision));
        }
        is_new
    }

    /// Returns the latest revision sampled at or before `time`, and drops older samples.
    pub(super) fn newest_at(&mut self, time: i64) -> Option<i64> {
        while self.0.get(1).is_some_and(|(at, _)| *at <= time) {
            self.0.pop_front();
        }
        self.0.front().filter(|(at, _)| *at <= time).map(|(_, revision)| *revision)
    }

    /// Serializes the samples with wall-clock times. `wall_clock` is the wall-clock time at `now`.
    pub(super) fn serialize(&self, now: i64, wall_clock: i64) -> String {
        let line = |(at, revision): &(i64, i64)| format!("{} {revision}\n", wall_clock - (now - at));
        self.0.iter().map(line).collect()
    }

    /// Parses saved samples at startup. Malformed lines are skipped, and future times are clamped to the
    /// process start.
    pub(super) fn parse(text: &str, wall_clock: i64) -> Self {
        let mut timeline = Self::default();
        for line in text.lines() {
            let Some((at, revision)) = line.split_once(' ') else { continue };
            if let (Ok(at), Ok(revision)) = (at.parse::<i64>(), revision.parse()) {
                timeline.record(at.saturating_sub(wall_clock).min(0), revision);
            }
        }
        timeline
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revision_age_is_that_of_first_sample() {
        let mut timeline = Timeline::default();
        for (now, revision, is_new) in [(0, 5, true), (10, 5, false), (20, 8, true), (30, 9, true)] {
            assert_eq!(timeline.record(now, revision), is_new);
        }
        let revisions = [-1, 0, 19, 20, 29, 30, 1_000].map(|time| timeline.newest_at(time));
        assert_eq!(revisions, [None, Some(5), Some(5), Some(8), Some(8), Some(9), Some(9)]);
    }

    #[test]
    fn samples_survive_restart_and_clock_rollback() {
        let mut timeline = Timeline::default();
        timeline.record(100, 5);
        timeline.record(300, 8);
        let text = timeline.serialize(400, 1_000_000);
        let mut later = Timeline::parse(&text, 1_000_500);
        assert_eq!([-801, -800, -600].map(|time| later.newest_at(time)), [None, Some(5), Some(8)]);
        let mut earlier = Timeline::parse(&text, 7);
        assert_eq!([-1, 0].map(|time| earlier.newest_at(time)), [None, Some(8)]);
        assert_eq!(Timeline::parse("junk\n1 x\n", 7), Timeline::default());
    }
}
