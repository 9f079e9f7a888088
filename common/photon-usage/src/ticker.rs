//! The sampling schedule. Ticks follow the wall clock's multiples of the interval, so that each slot of the
//! shortest range gets one sample on every node. Durations come from the monotonic clock.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::{Instant, sleep};

use crate::{Range, Sample, Values};

/// The time between samples.
pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(Range::Hour.step_s());
/// Rates over a shorter time would show false peaks.
const DURATION_MIN: Duration = Duration::from_secs(2);
/// A longer interval means that the process was stalled. It becomes a gap.
const DURATION_MAX: Duration = Duration::from_secs(3 * SAMPLE_INTERVAL.as_secs());

/// Yields a tick at the end of each sampling interval.
#[derive(Debug)]
pub struct Ticker {
    previous: Instant,
}

/// A completed sampling interval.
#[derive(Debug, Clone, Copy)]
pub struct Tick {
    /// A time within the interval.
    unix_s: u64,
    duration: Duration,
}

impl Ticker {
    /// Starts the first interval. Read the counters' baseline at the same time.
    pub fn start() -> Self {
        Self { previous: Instant::now() }
    }

    /// Waits for the end of the current interval. Returns `None` if it lasted too long to be recorded.
    pub async fn tick(&mut self) -> Option<Tick> {
        sleep(delay(since_epoch())).await;
        let now = Instant::now();
        let duration = now.duration_since(std::mem::replace(&mut self.previous, now));
        let unix_s = unix_s().saturating_sub(SAMPLE_INTERVAL.as_secs() / 2);
        (duration <= DURATION_MAX).then_some(Tick { unix_s, duration })
    }
}

impl Tick {
    /// The length of the interval.
    pub fn duration(self) -> Duration {
        self.duration
    }

    /// Creates the sample of this interval.
    pub fn sample(self, values: Values) -> Sample {
        Sample::new(self.unix_s, self.duration, values)
    }
}

/// The wall clock's time.
pub fn unix_s() -> u64 {
    since_epoch().as_secs()
}

fn since_epoch() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// The time until the next multiple of the interval that is not too close.
fn delay(since_epoch: Duration) -> Duration {
    let previous_s = Range::Hour.align((since_epoch + DURATION_MIN).as_secs());
    Duration::from_secs(previous_s) + SAMPLE_INTERVAL - since_epoch
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_ends_on_a_boundary_that_is_not_too_close() {
        let delays_ms =
            [0, 3, 7_900, 8_100, 9_999].map(|ms| delay(Duration::from_millis(50_000 + ms)).as_millis());
        assert_eq!(delays_ms, [10_000, 9_997, 2_100, 11_900, 10_001]);
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_interval_is_not_recorded() {
        let mut ticker = Ticker::start();
        assert!(ticker.tick().await.is_some());
        tokio::time::advance(DURATION_MAX).await;
        assert!(ticker.tick().await.is_none());
        assert!(ticker.tick().await.is_some());
    }
}
