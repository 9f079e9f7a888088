//! The minimum data rate of a request body.
//!
//! A client that trickles bytes never hits the inactivity timeout, and could hold a member connection
//! indefinitely. The total time spent waiting for a body is therefore limited to a few inactivity timeouts,
//! plus the time that the received data takes at the minimum rate. Apache (`MinRate`) and Kestrel do the
//! same, with higher rates.
//!
//! Time blocked on the member is not charged to the client. Streaming requests are exempt: those with a body
//! of unknown length, as in gRPC, and those whose response has started. A quiet stream cannot be
//! distinguished from an attack, so only the listener's per-client connection limit applies. Responses have
//! no minimum rate, because media players stop reading while paused.

use std::time::Duration;

use tokio::time::Instant;

/// Even a very poor mobile connection sends a few hundred bytes per second.
const BYTES_PER_S_MIN: u64 = 100;
/// The initial allowance of each request, in multiples of the listener's inactivity timeout.
const GRACE_TIMEOUTS: u32 = 4;

/// Tracks the time spent waiting for a request body, and the bytes received.
#[derive(Debug, Default)]
pub(super) struct MinimumRate {
    /// The start of the current wait, if any.
    waiting_since: Option<Instant>,
    /// The total duration of earlier waits.
    waited: Duration,
    received_bytes: u64,
}

impl MinimumRate {
    pub(super) fn record_received(&mut self, bytes: u64) {
        self.received_bytes += bytes;
    }

    /// Starts or stops charging time to the client.
    pub(super) fn set_waiting(&mut self, now: Instant, is_client_awaited: bool) {
        if let Some(since) = self.waiting_since.take() {
            self.waited += now.saturating_duration_since(since);
        }
        self.waiting_since = is_client_awaited.then_some(now);
    }

    pub(super) fn is_client_awaited(&self) -> bool {
        self.waiting_since.is_some()
    }

    /// When the client's allowance runs out. `None` unless the proxy is waiting for the client.
    pub(super) fn deadline(&self, idle_timeout: Duration) -> Option<Instant> {
        let since = self.waiting_since?;
        let allowance =
            idle_timeout * GRACE_TIMEOUTS + Duration::from_secs(self.received_bytes / BYTES_PER_S_MIN);
        since.checked_add(allowance.saturating_sub(self.waited))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDLE_TIMEOUT: Duration = Duration::from_secs(50);

    /// Simulates a client that sends `bytes` after every `pause`. Returns the number of chunks before it
    /// times out, or `None` if it lasts a day.
    fn chunks_until_timeout(bytes: u64, pause: Duration) -> Option<u32> {
        let mut rate = MinimumRate::default();
        let mut now = Instant::now();
        let day = Duration::from_secs(86_400);
        for chunks in 0..u32::try_from(day.as_secs() / pause.as_secs()).unwrap() {
            rate.set_waiting(now, true);
            now += pause;
            if rate.deadline(IDLE_TIMEOUT).unwrap() < now {
                return Some(chunks);
            }
            rate.record_received(bytes);
        }
        None
    }

    #[test]
    fn client_may_be_slow_or_pause_but_not_trickle() {
        assert_eq!(chunks_until_timeout(1, Duration::from_secs(49)), Some(4));
        assert_eq!(chunks_until_timeout(200, Duration::from_secs(1)), None, "slow connection");
        assert_eq!(chunks_until_timeout(64 << 10, Duration::from_secs(45)), None, "pause after each chunk");
    }

    #[test]
    fn waiting_for_member_is_not_charged_to_client() {
        let mut rate = MinimumRate::default();
        let start = Instant::now();
        rate.set_waiting(start, true);
        rate.set_waiting(start + IDLE_TIMEOUT, false);
        assert!(!rate.is_client_awaited() && rate.deadline(IDLE_TIMEOUT).is_none());
        let later = start + IDLE_TIMEOUT * 100;
        rate.set_waiting(later, true);
        assert_eq!(rate.deadline(IDLE_TIMEOUT), Some(later + IDLE_TIMEOUT * (GRACE_TIMEOUTS - 1)));
    }
}
