//! Step failures and retry backoff. Pure.

use std::time::{Duration, Instant};

use metadata_store::StoreError;
use photon_runtime::errors::chain;
use tonic::{Code, Status};

use crate::{editor::EditError, hypervisor::HypervisorError, images::ImageError, volumes::VolumeError};

/// Before the second attempt, and at most between two.
const PAUSE: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(30));
/// Somebody may wait for what does not work for so long. It is tried on, but told as failed.
const GIVEN_UP_AFTER: Duration = Duration::from_secs(300);

/// Why a step was not done, in words for an operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Failure {
    pub(super) why: String,
    /// It does not help to try again.
    pub(super) is_lasting: bool,
}

/// What has gone wrong with the same wish.
#[derive(Debug, Default)]
pub(super) struct Backoff {
    last: Option<Failure>,
    since: Option<Instant>,
    pause: Duration,
}

impl Failure {
    pub(super) fn lasting(why: impl Into<String>) -> Self {
        Self { why: why.into(), is_lasting: true }
    }

    pub(super) fn passing(why: impl Into<String>) -> Self {
        Self { why: why.into(), is_lasting: false }
    }
}

impl Backoff {
    /// Something else is wanted, or all is well.
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    /// Some steps were not done, at the same time. What may pass is tried again, whatever else does not.
    pub(super) fn note(&mut self, failures: Vec<Failure>, now: Instant) {
        self.since.get_or_insert(now);
        self.pause = (self.pause * 2).clamp(PAUSE.0, PAUSE.1);
        self.last = failures.into_iter().min_by_key(|failure| failure.is_lasting);
    }

    pub(super) fn last(&self) -> Option<&Failure> {
        self.last.as_ref()
    }

    /// When to try again; `None`: when something else is wanted.
    pub(super) fn pause(&self) -> Option<Duration> {
        let is_lasting = self.last.as_ref().is_some_and(|failure| failure.is_lasting);
        (!is_lasting).then_some(self.pause)
    }

    /// Whether nobody should wait for it any more.
    pub(super) fn is_given_up(&self, now: Instant) -> bool {
        let tried_for = self.since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since));
        self.pause().is_none() || tried_for >= GIVEN_UP_AFTER
    }
}

impl From<HypervisorError> for Failure {
    fn from(problem: HypervisorError) -> Self {
        Self { why: chain(&problem).to_string(), is_lasting: problem.is_lasting() }
    }
}

impl From<ImageError> for Failure {
    fn from(error: ImageError) -> Self {
        Self { why: chain(&error).to_string(), is_lasting: error.is_lasting() }
    }
}

impl From<VolumeError> for Failure {
    fn from(error: VolumeError) -> Self {
        Self { why: chain(&error).to_string(), is_lasting: error.is_lasting() }
    }
}

/// What PrismNET says.
impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        let is_passing = matches!(
            status.code(),
            Code::Unavailable | Code::DeadlineExceeded | Code::Aborted | Code::Internal | Code::Unknown
        );
        Self { why: status.message().to_owned(), is_lasting: !is_passing }
    }
}

/// Whoever was first has changed what is wanted, which is known in a moment.
impl From<EditError> for Failure {
    fn from(error: EditError) -> Self {
        Self::passing(chain(&error).to_string())
    }
}

impl From<StoreError> for Failure {
    fn from(error: StoreError) -> Self {
        Self::passing(chain(&error).to_string())
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        Self::passing(error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_may_pass_is_tried_again_after_growing_pauses_and_told_as_failed_in_the_end() {
        let (mut backoff, begin) = (Backoff::default(), Instant::now());
        let mut now = begin;
        let mut pauses = Vec::new();
        while !backoff.is_given_up(now) {
            backoff.note(vec![Failure::passing("no answer")], now);
            let pause = backoff.pause().unwrap();
            pauses.push(pause);
            now += pause;
        }
        assert!(pauses.is_sorted() && pauses[0] == PAUSE.0 && *pauses.last().unwrap() == PAUSE.1);
        assert!((15..25).contains(&pauses.len()), "{}", pauses.len());
        backoff.clear();
        assert!(!backoff.is_given_up(now) && backoff.last().is_none());
    }

    #[test]
    fn what_cannot_work_is_not_tried_again_unless_something_else_may() {
        let (mut backoff, now) = (Backoff::default(), Instant::now());
        let lasting = || Failure::lasting("there is no such image");
        backoff.note(vec![lasting()], now);
        assert_eq!((backoff.pause(), backoff.is_given_up(now)), (None, true));
        backoff.note(vec![lasting(), Failure::passing("no answer")], now);
        assert!(backoff.pause().is_some() && !backoff.is_given_up(now));
        assert_eq!(backoff.last().unwrap().why, "no answer");
    }
}
