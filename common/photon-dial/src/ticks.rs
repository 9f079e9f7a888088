//! Timers for periodic background work, aligned within a process.
//!
//! Waking an idle process costs more than most periodic checks do. These timers expire at whole multiples of
//! their period, counted from one instant per process, so all checks that are due share one wake-up. Periods
//! should be multiples of half a second.

use std::{sync::OnceLock, time::Duration};

use tokio::time::{Instant, Interval, MissedTickBehavior, Sleep, interval_at, sleep_until};

static EPOCH: OnceLock<Instant> = OnceLock::new();

/// Returns the start of the aligned period that contains `instant`.
pub fn period_start(instant: Instant, period: Duration) -> Instant {
    let epoch = *EPOCH.get_or_init(Instant::now);
    // A paused test clock can be behind the epoch. Such timers are not aligned.
    let elapsed_ns = instant.saturating_duration_since(epoch).as_nanos();
    let phase_ns = elapsed_ns.checked_rem(period.as_nanos()).unwrap_or_default();
    instant - Duration::from_nanos(u64::try_from(phase_ns).unwrap_or_default())
}

/// Waits until the next aligned period starts, which takes at most `period`. It may take almost no time, so
/// this is not a backoff.
pub fn next_tick(period: Duration) -> Sleep {
    sleep_until(period_start(Instant::now(), period) + period)
}

/// Returns an interval that ticks immediately and then at the start of each aligned period. It skips missed
/// ticks.
///
/// # Panics
/// If `period` is zero.
pub fn aligned_interval(period: Duration) -> Interval {
    let mut ticks = interval_at(period_start(Instant::now(), period), period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticks
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const PERIOD: Duration = Duration::from_millis(500);

    /// Returns the time of each of the first four ticks of a loop that starts after `delay_ms`.
    async fn tick_times(delay_ms: u64, period: Duration) -> Vec<Instant> {
        sleep(Duration::from_millis(delay_ms)).await;
        let mut times = Vec::new();
        for _ in 0..4 {
            let started_at = Instant::now();
            next_tick(period).await;
            assert!(started_at.elapsed() <= period + Duration::from_millis(1));
            times.push(Instant::now());
            sleep(Duration::from_millis(30)).await;
        }
        times
    }

    #[tokio::test(start_paused = true)]
    async fn loops_started_at_different_times_share_their_wake_ups() {
        next_tick(2 * PERIOD).await;
        let interval_times = async {
            sleep(Duration::from_millis(250)).await;
            let mut ticks = aligned_interval(PERIOD);
            let started_at = Instant::now();
            ticks.tick().await;
            assert_eq!(started_at.elapsed(), Duration::ZERO);
            ticks.tick().await;
            Instant::now()
        };

        let (early, late, slow, interval_time) = tokio::join!(
            tick_times(10, PERIOD),
            tick_times(370, PERIOD),
            tick_times(120, 2 * PERIOD),
            interval_times
        );

        assert_eq!(early, late);
        assert_eq!(early[1] - early[0], PERIOD);
        assert_eq!(slow[..2], [early[1], early[3]]);
        assert_eq!(interval_time, early[0]);
    }
}
