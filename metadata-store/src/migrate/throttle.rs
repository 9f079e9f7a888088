//! Throttles the migrator, so that the clusters' clients notice little of it. Pure.
//!
//! It is asked all the time how long the clusters take to answer. It works in half of its time at most. Where
//! answers take long, its share is halved at once; where they do not, it grows step by step.

use std::{collections::VecDeque, time::Duration};

use flaredb_proto::limits::SCAN_RECORDS_MAX;

/// All of its time, and the most and the least of it that it works.
const FULL: u32 = 8;
const MOST: u32 = 4;
const LEAST: u32 = 1;
/// Answers that are kept; what they say is of the last seconds.
const ANSWERS_MAX: usize = 100;
/// Nobody is spared who answers sooner.
const SOON: Duration = Duration::from_millis(50);

/// Whether somebody waits for what is done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Priority {
    Yes,
    No,
}

impl Priority {
    /// Records that are read at once. Where nobody waits for them, they are few enough that nobody waits long behind them.
    pub(super) fn page_records(self) -> u32 {
        match self {
            Self::Yes => u32::try_from(SCAN_RECORDS_MAX).unwrap_or(u32::MAX),
            Self::No => 128,
        }
    }
}

/// The share, and what it follows from.
#[derive(Debug, Clone)]
pub(super) struct Throttle {
    answers: VecDeque<Duration>,
    /// What the 99th percentile was before anything was copied.
    quiet: Option<Duration>,
    /// Eighths of its time that it works.
    share: u32,
}

impl Default for Throttle {
    fn default() -> Self {
        Self { answers: VecDeque::new(), quiet: None, share: MOST }
    }
}

impl Throttle {
    /// Notes how long a cluster took to answer.
    pub(super) fn note(&mut self, took: Duration) {
        if self.answers.len() == ANSWERS_MAX {
            self.answers.pop_front();
        }
        self.answers.push_back(took);
    }

    /// Changes the share by what was noted since it was lowered last.
    pub(super) fn adapt(&mut self) {
        let Some(p99) = self.p99() else { return };
        let quiet = *self.quiet.get_or_insert(p99);
        if p99 <= SOON.max(2 * quiet) {
            self.share = (self.share + 1).min(MOST);
        } else {
            self.share = (self.share / 2).max(LEAST);
            self.answers.clear();
        }
    }

    /// The time to rest after working for so long.
    pub(super) fn rest(&self, worked: Duration) -> Duration {
        worked * (FULL - self.share) / self.share
    }

    /// The share in percent.
    pub(super) fn percent(&self) -> u32 {
        100 * self.share / FULL
    }

    fn p99(&self) -> Option<Duration> {
        let mut answers: Vec<_> = self.answers.iter().collect();
        answers.sort();
        answers.get(answers.len().saturating_sub(1) * 99 / 100).map(|p99| **p99)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What the share is after each time that it was adapted, with answers that took so many milliseconds before.
    fn shares(answers_ms: &[u64]) -> Vec<u32> {
        let mut pace = Throttle::default();
        let mut share = |took_ms: &u64| {
            (0..10).for_each(|_| pace.note(Duration::from_millis(*took_ms)));
            pace.adapt();
            pace.percent()
        };
        answers_ms.iter().map(&mut share).collect()
    }

    #[test]
    fn share_is_halved_while_answers_are_slow_and_grows_again_step_by_step() {
        assert_eq!(shares(&[1, 49, 60, 60, 60, 60, 10, 10]), [50, 50, 25, 12, 12, 12, 25, 37]);
    }

    #[test]
    fn clusters_that_are_far_away_are_not_taken_for_slow_ones() {
        assert_eq!(shares(&[80, 150, 170]), [50, 50, 25]);
    }

    #[test]
    fn one_slow_answer_of_a_hundred_changes_nothing() {
        let mut pace = Throttle::default();
        (0..99).for_each(|_| pace.note(Duration::from_millis(1)));
        pace.note(Duration::from_secs(1));
        pace.adapt();
        assert_eq!(pace.percent(), 50);
    }

    #[test]
    fn it_rests_as_long_as_its_share_says() {
        let mut pace = Throttle::default();
        assert_eq!(pace.rest(Duration::from_millis(10)), Duration::from_millis(10));
        pace.share = 2;
        assert_eq!(pace.rest(Duration::from_millis(10)), Duration::from_millis(30));
    }
}
