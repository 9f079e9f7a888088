//! Step failures and retry backoff. This module does no I/O.

use std::time::{Duration, Instant};

use metadata_store::StoreError;
use photon_runtime::errors::chain;
use tonic::{Code, Status};

use crate::{editor::EditError, hypervisor::HypervisorError, images::ImageError, volumes::VolumeError};

/// The initial and maximum delay between attempts.
const RETRY_DELAY_RANGE: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(30));
/// After this long, a transient failure is reported as failed so that clients stop waiting. Retries continue.
const FAILURE_TIMEOUT: Duration = Duration::from_secs(300);
/// The same for an image that object storage cannot read. Its data may be lost, or on a restarting node.
const UNREADABLE_IMAGE_TIMEOUT: Duration = Duration::from_secs(20);

/// A step's failure, with a message for the operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Failure {
    pub(super) reason: String,
    /// Whether retrying is pointless.
    pub(super) is_permanent: bool,
    /// How long retries may fail before the failure is reported.
    timeout: Duration,
}

/// Tracks consecutive failures to reach the same desired state.
#[derive(Debug, Default)]
pub(super) struct Backoff {
    last: Option<Failure>,
    since: Option<Instant>,
    delay: Duration,
}

impl Failure {
    pub(super) fn permanent(reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), is_permanent: true, timeout: FAILURE_TIMEOUT }
    }

    pub(super) fn transient(reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), is_permanent: false, timeout: FAILURE_TIMEOUT }
    }
}

impl Backoff {
    /// Resets the backoff after a success or a change of the desired state.
    pub(super) fn reset(&mut self) {
        *self = Self::default();
    }

    /// Records the failures of one batch of concurrent steps. A transient failure takes precedence over
    /// permanent ones, so that it is retried.
    pub(super) fn record_failures(&mut self, failures: Vec<Failure>, now: Instant) {
        self.since.get_or_insert(now);
        self.delay = (self.delay * 2).clamp(RETRY_DELAY_RANGE.0, RETRY_DELAY_RANGE.1);
        self.last = failures.into_iter().min_by_key(|failure| failure.is_permanent);
    }

    pub(super) fn last(&self) -> Option<&Failure> {
        self.last.as_ref()
    }

    /// Returns the delay before the next attempt, or `None` to wait until the desired state changes.
    pub(super) fn retry_delay(&self) -> Option<Duration> {
        let is_permanent = self.last.as_ref().is_some_and(|failure| failure.is_permanent);
        (!is_permanent).then_some(self.delay)
    }

    /// Returns whether the failure is permanent or has lasted so long that clients should stop waiting.
    pub(super) fn should_report_failure(&self, now: Instant) -> bool {
        let elapsed = self.since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since));
        self.retry_delay().is_none() || self.last.as_ref().is_some_and(|failure| elapsed >= failure.timeout)
    }
}

impl From<HypervisorError> for Failure {
    fn from(error: HypervisorError) -> Self {
        Self {
            reason: chain(&error).to_string(),
            is_permanent: error.is_permanent(),
            timeout: FAILURE_TIMEOUT,
        }
    }
}

impl From<ImageError> for Failure {
    fn from(error: ImageError) -> Self {
        if error.is_unreadable() {
            let reason =
                format!("the image's data is lost or unavailable ({}); see: photon doctor", chain(&error));
            return Self { reason, is_permanent: error.is_permanent(), timeout: UNREADABLE_IMAGE_TIMEOUT };
        }
        Self {
            reason: chain(&error).to_string(),
            is_permanent: error.is_permanent(),
            timeout: FAILURE_TIMEOUT,
        }
    }
}

impl From<VolumeError> for Failure {
    fn from(error: VolumeError) -> Self {
        Self {
            reason: chain(&error).to_string(),
            is_permanent: error.is_permanent(),
            timeout: FAILURE_TIMEOUT,
        }
    }
}

/// Classifies a gRPC error, such as one from PrismNET.
impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        let is_transient = matches!(
            status.code(),
            Code::Unavailable | Code::DeadlineExceeded | Code::Aborted | Code::Internal | Code::Unknown
        );
        Self { reason: status.message().to_owned(), is_permanent: !is_transient, timeout: FAILURE_TIMEOUT }
    }
}

/// Always transient: a concurrent writer has changed the desired state, which this node will see shortly.
impl From<EditError> for Failure {
    fn from(error: EditError) -> Self {
        Self::transient(chain(&error).to_string())
    }
}

impl From<StoreError> for Failure {
    fn from(error: StoreError) -> Self {
        Self::transient(chain(&error).to_string())
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        Self::transient(error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transient_failure_backs_off_and_is_eventually_reported() {
        let mut backoff = Backoff::default();
        let start = Instant::now();
        let mut now = start;
        let mut delays = Vec::new();
        while !backoff.should_report_failure(now) {
            backoff.record_failures(vec![Failure::transient("no answer")], now);
            let delay = backoff.retry_delay().unwrap();
            delays.push(delay);
            now += delay;
        }
        assert!(
            delays.is_sorted()
                && delays[0] == RETRY_DELAY_RANGE.0
                && *delays.last().unwrap() == RETRY_DELAY_RANGE.1
        );
        assert!((15..25).contains(&delays.len()), "{}", delays.len());
        backoff.reset();
        assert!(!backoff.should_report_failure(now) && backoff.last().is_none());
    }

    #[test]
    fn permanent_failure_is_retried_only_with_a_transient_one() {
        let mut backoff = Backoff::default();
        let now = Instant::now();
        let permanent = || Failure::permanent("there is no such image");
        backoff.record_failures(vec![permanent()], now);
        assert_eq!((backoff.retry_delay(), backoff.should_report_failure(now)), (None, true));
        backoff.record_failures(vec![permanent(), Failure::transient("no answer")], now);
        assert!(backoff.retry_delay().is_some() && !backoff.should_report_failure(now));
        assert_eq!(backoff.last().unwrap().reason, "no answer");
    }
}
