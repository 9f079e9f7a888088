//! The minimum data rate of a request body.
//!
//! Who sends a byte now and then is never silent for long, and could hold a member's connection for ever. So a member waits for a client only
//! for so long over all: for some silences, and for what comes at the least rate that counts as sending. Apache has the same (`MinRate`), and so has
//! Kestrel; both expect more.
//!
//! Time in which the member does not take what has come is not the client's. What is a stream has no such bound: the data has no length, as
//! with gRPC, or the answer has begun. Nobody can tell a client that has little to say from one that wants to be in the way; how many connections
//! each may have is for the listener to say. Answers may be taken as slowly as clients like, because players take nothing while they are paused.

use std::time::Duration;

use tokio::time::Instant;

/// A phone with the worst connection sends some hundred bytes in a second.
const BYTES_PER_S_MIN: u64 = 100;
/// Silences that each request may have, as long as the listener allows for one.
const SILENCES: u32 = 4;

/// How long a member has waited for a client, and for how much.
#[derive(Debug, Default)]
pub(super) struct MinimumRate {
    /// Since when it does so at the moment.
    since: Option<Instant>,
    /// How long it did so before.
    waited: Duration,
    received_bytes: u64,
}

impl MinimumRate {
    /// Something has come from the client.
    pub(super) fn receive(&mut self, bytes: u64) {
        self.received_bytes += bytes;
    }

    /// From now on, the member waits for the client, or does not.
    pub(super) fn wait(&mut self, now: Instant, is_client_awaited: bool) {
        if let Some(since) = self.since.take() {
            self.waited += now.saturating_duration_since(since);
        }
        self.since = is_client_awaited.then_some(now);
    }

    pub(super) fn is_client_awaited(&self) -> bool {
        self.since.is_some()
    }

    /// When the client has taken too long over all. One silence may be as long as `silence`.
    pub(super) fn until(&self, silence: Duration) -> Option<Instant> {
        let since = self.since?;
        let allowed = silence * SILENCES + Duration::from_secs(self.received_bytes / BYTES_PER_S_MIN);
        since.checked_add(allowed.saturating_sub(self.waited))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SILENCE: Duration = Duration::from_secs(50);

    /// After how many pieces, one in each `pause`, a client is given up; `None`: it may go on for a day.
    fn given_up_after(bytes: u64, pause: Duration) -> Option<u32> {
        let (mut pace, mut now) = (MinimumRate::default(), Instant::now());
        let day = Duration::from_secs(86_400);
        for pieces in 0..u32::try_from(day.as_secs() / pause.as_secs()).unwrap() {
            pace.wait(now, true);
            now += pause;
            if pace.until(SILENCE).unwrap() < now {
                return Some(pieces);
            }
            pace.receive(bytes);
        }
        None
    }

    #[test]
    fn client_may_be_slow_or_pause_but_not_trickle() {
        assert_eq!(given_up_after(1, Duration::from_secs(49)), Some(4));
        assert_eq!(given_up_after(200, Duration::from_secs(1)), None, "it has a bad connection");
        assert_eq!(given_up_after(64 << 10, Duration::from_secs(45)), None, "it pauses after each part");
    }

    #[test]
    fn time_of_the_member_is_not_the_clients() {
        let (mut pace, begun) = (MinimumRate::default(), Instant::now());
        pace.wait(begun, true);
        pace.wait(begun + SILENCE, false);
        assert!(!pace.is_client_awaited() && pace.until(SILENCE).is_none());
        let later = begun + SILENCE * 100;
        pace.wait(later, true);
        assert_eq!(pace.until(SILENCE), Some(later + SILENCE * (SILENCES - 1)));
    }
}
