//! The hybrid logical clock that timestamps writes: 48 bits of milliseconds and a 16-bit counter.
//!
//! A timestamp is never below one that this process has issued or observed, so a later write wins over an
//! earlier one. Timestamps far in the future are rejected: one client's broken clock must not make records
//! unwritable for years.
//!
//! This node's own clock may be the broken one. If a majority of the cluster's clocks agree
//! ([`crate::cluster_time`]), their time is authoritative, and the local clock is used only while it is within half
//! a second of it. Otherwise the monotonic time since startup is also considered, so that a clock that is set
//! back does not reject current timestamps.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use parking_lot::Mutex;

/// How far in the future a caller's timestamp may be.
pub(crate) const AHEAD_MAX: Duration = Duration::from_millis(500);

/// Maximum difference from the cluster time at which the local clock is still used.
const SKEW_MAX_MS: u64 = 500;

const COUNTER_BITS: u32 = 16;

/// A timestamp is too far ahead of this node's time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("timestamp {ts} is {ahead_ms} ms ahead of the present, at most {} ms are accepted", AHEAD_MAX.as_millis())]
pub(crate) struct TooFarAhead {
    /// The rejected timestamp.
    pub(crate) ts: u64,
    pub(crate) ahead_ms: u64,
}

/// Issues increasing timestamps.
#[derive(Debug)]
pub(crate) struct Clock {
    last: AtomicU64,
    started: Instant,
    started_wall_ms: u64,
    cluster_time: Mutex<Option<ClusterTime>>,
}

/// A sample of the time that a majority of the cluster's clocks agreed on.
#[derive(Debug, Clone, Copy)]
struct ClusterTime {
    sampled_at: Instant,
    wall_ms: u64,
}

impl Default for Clock {
    fn default() -> Self {
        let started = Instant::now();
        let started_wall_ms = wall_ms();
        Self { last: AtomicU64::default(), started, started_wall_ms, cluster_time: Mutex::default() }
    }
}

impl Clock {
    /// Returns a timestamp above all previously issued or observed ones.
    pub(crate) fn now(&self) -> u64 {
        self.tick(self.corrected_wall_ms())
    }

    /// Advances the clock to a caller's timestamp. One that is too far ahead is rejected and leaves the clock
    /// unchanged.
    pub(crate) fn observe(&self, ts: u64) -> Result<(), TooFarAhead> {
        let monotonic_ms = self.started_wall_ms.saturating_add(millis(self.started.elapsed()));
        self.observe_at(ts, self.corrected_wall_ms(), self.correct_for_skew(monotonic_ms))
    }

    /// The current Unix time in milliseconds, corrected by the cluster time.
    pub(crate) fn corrected_wall_ms(&self) -> u64 {
        self.correct_for_skew(wall_ms())
    }

    /// Chooses a write's timestamp: the caller's `ts`, or a new one if `ts` is 0. `min_ts` is the lowest
    /// timestamp with which the write takes effect. Fails like [`Clock::observe`].
    ///
    /// A broken clock may have pushed `min_ts` days ahead, through a record's timestamp or the oldest
    /// accepted one. All current writes would lose until then, so in that case the write gets `min_ts`
    /// instead.
    pub(crate) fn timestamp_for_write(&self, ts: u64, min_ts: u64) -> Result<u64, TooFarAhead> {
        if ts == 0 {
            return Ok(self.now().max(min_ts));
        }
        self.observe(ts)?;
        Ok(if self.is_far_future(min_ts) { min_ts } else { ts })
    }

    /// Whether a timestamp is too far in the future to have come from a correct clock.
    fn is_far_future(&self, ts: u64) -> bool {
        (ts >> COUNTER_BITS).saturating_sub(self.corrected_wall_ms()) > millis(AHEAD_MAX)
    }

    /// The lowest timestamp of the millisecond that was `age` ago.
    pub(crate) fn before_now(&self, age: Duration) -> u64 {
        self.corrected_wall_ms().saturating_sub(millis(age)) << COUNTER_BITS
    }

    /// Records the current cluster time, or `None` if no majority of clocks agrees.
    pub(crate) fn set_cluster_time(&self, wall_ms: Option<u64>) {
        let cluster_time = wall_ms.map(|wall_ms| ClusterTime { sampled_at: Instant::now(), wall_ms });
        *self.cluster_time.lock() = cluster_time;
        if let Some(wall_ms) = wall_ms {
            // Rewind the clock if a wrong wall clock pushed it ahead; otherwise it would stay ahead until the
            // process restarts.
            let max_ts = wall_ms.saturating_add(2 * SKEW_MAX_MS) << COUNTER_BITS;
            self.last.fetch_min(max_ts, Ordering::AcqRel);
        }
    }

    /// Returns `wall_ms`, or the cluster time if the two differ by more than the allowed skew.
    fn correct_for_skew(&self, wall_ms: u64) -> u64 {
        let cluster_time = *self.cluster_time.lock();
        cluster_time.map_or(wall_ms, |cluster_time| {
            let now_ms = cluster_time.wall_ms.saturating_add(millis(cluster_time.sampled_at.elapsed()));
            if wall_ms.abs_diff(now_ms) <= SKEW_MAX_MS { wall_ms } else { now_ms }
        })
    }

    fn tick(&self, wall_ms: u64) -> u64 {
        let wall = wall_ms << COUNTER_BITS;
        let step = |last: u64| Some(wall.max(last.saturating_add(1)));
        match self.last.try_update(Ordering::AcqRel, Ordering::Acquire, step) {
            Ok(last) | Err(last) => wall.max(last.saturating_add(1)),
        }
    }

    fn observe_at(&self, ts: u64, wall_ms: u64, monotonic_ms: u64) -> Result<(), TooFarAhead> {
        let ahead_ms = (ts >> COUNTER_BITS).saturating_sub(wall_ms.max(monotonic_ms));
        if u128::from(ahead_ms) > AHEAD_MAX.as_millis() {
            return Err(TooFarAhead { ts, ahead_ms });
        }
        self.last.fetch_max(ts, Ordering::AcqRel);
        Ok(())
    }
}

/// The local system time in milliseconds since the Unix epoch.
pub(crate) fn wall_ms() -> u64 {
    // A time before 1970 is treated as 0; the counter still keeps timestamps increasing.
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, millis)
}

/// A duration in whole milliseconds.
pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX >> COUNTER_BITS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_increase_when_wall_clock_stalls_or_regresses() {
        let clock = Clock::default();
        let stamps = [1_000, 1_000, 900, 1_001].map(|wall_ms| clock.tick(wall_ms));
        assert!(stamps.is_sorted_by(|previous, next| previous < next), "{stamps:?}");
        assert_eq!(stamps[3] >> COUNTER_BITS, 1_001);
    }

    #[test]
    fn next_timestamp_exceeds_observed_one() {
        let clock = Clock::default();
        let observed_ts = (1_400 << COUNTER_BITS) + 7;
        clock.observe_at(observed_ts, 1_000, 1_000).unwrap();
        assert_eq!(clock.tick(1_000), observed_ts + 1);
    }

    #[test]
    fn far_future_timestamp_is_rejected() {
        let clock = Clock::default();
        let future_ts = 1_501 << COUNTER_BITS;
        assert_eq!(
            clock.observe_at(future_ts, 1_000, 1_000),
            Err(TooFarAhead { ts: future_ts, ahead_ms: 501 })
        );
        assert_eq!(clock.tick(1_000), 1_000 << COUNTER_BITS);
    }

    #[test]
    fn skewed_clock_follows_cluster_time() {
        let clock = Clock::default();
        let correct_ms = wall_ms();
        let three_days = 3 * 86_400_000;
        let broken_ts = clock.tick(correct_ms + three_days);
        assert!(clock.is_far_future(broken_ts) && clock.tick(correct_ms) > broken_ts);
        // Simulate a local clock that is three days behind, then one that is three days ahead.
        for cluster_time in [correct_ms + three_days, correct_ms - three_days] {
            clock.set_cluster_time(Some(cluster_time));
            let stamp = clock.now();
            assert!((stamp >> COUNTER_BITS).abs_diff(cluster_time) < 10_000, "{stamp}");
            clock.observe(cluster_time << COUNTER_BITS).unwrap();
            assert!(clock.observe((cluster_time + 60_000) << COUNTER_BITS).is_err());
            assert!((clock.before_now(Duration::from_secs(60)) >> COUNTER_BITS) < cluster_time - 50_000);
        }
        clock.set_cluster_time(None);
        assert!(!clock.is_far_future(correct_ms << COUNTER_BITS));
    }

    #[test]
    fn current_write_wins_over_far_future_timestamp() {
        let clock = Clock::default();
        let hour = 3_600_000 << COUNTER_BITS;
        let now = clock.now();
        assert_eq!(clock.timestamp_for_write(now, now - hour), Ok(now));
        assert_eq!(clock.timestamp_for_write(now, now + 7), Ok(now), "a slightly newer write still wins");
        assert_eq!(clock.timestamp_for_write(now, now + hour), Ok(now + hour));
        assert_eq!(clock.timestamp_for_write(0, now + hour), Ok(now + hour));
        assert!(clock.timestamp_for_write(0, now - hour).unwrap() > now);
        assert!(clock.timestamp_for_write(now + hour, 0).is_err());
    }

    #[test]
    fn wall_clock_jump_does_not_reject_current_timestamps() {
        let clock = Clock::default();
        let now = 7_200_000;
        let hour = 3_600_000;
        clock.observe_at(now << COUNTER_BITS, now - hour, now).unwrap();
        clock.observe_at((now + 1) << COUNTER_BITS, now + hour, now + 1).unwrap();
        assert!(clock.observe_at((now + hour) << COUNTER_BITS, now - hour, now).is_err());
    }
}
