//! The hybrid logical clock for eventual writes: 48 bits of milliseconds and a 16-bit counter.
//!
//! A write gets its timestamp once, before the first attempt, because a retry with a new timestamp could
//! overwrite newer writes from other clients. Timestamps in responses advance the clock, so a write that
//! follows a read supersedes the value read even if the local clock is behind.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::{SystemTime, UNIX_EPOCH},
};

const COUNTER_BITS: u32 = 16;

/// Generates strictly increasing timestamps.
#[derive(Debug, Default)]
pub(crate) struct Clock {
    last: AtomicU64,
}

impl Clock {
    /// Returns a timestamp greater than all issued or observed ones.
    pub(crate) fn now(&self) -> u64 {
        self.tick(wall_ms())
    }

    /// Advances the clock to at least a timestamp received from a server.
    pub(crate) fn observe(&self, ts: u64) {
        self.last.fetch_max(ts, Ordering::AcqRel);
    }

    /// Discards observed timestamps. Called when a server rejects a timestamp as invalid.
    pub(crate) fn reset(&self) {
        self.last.store(0, Ordering::Release);
    }

    fn tick(&self, wall_ms: u64) -> u64 {
        let wall = wall_ms << COUNTER_BITS;
        let next_after = |last: u64| wall.max(last.saturating_add(1));
        match self.last.try_update(Ordering::AcqRel, Ordering::Acquire, |last| Some(next_after(last))) {
            Ok(last) | Err(last) => next_after(last),
        }
    }
}

fn wall_ms() -> u64 {
    // A time before 1970 is treated as 1970. The counter still keeps timestamps increasing.
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX >> COUNTER_BITS)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn timestamps_strictly_increase(
            steps in prop::collection::vec((0..1_u64 << 40, prop::option::of(0..1_u64 << 56)), 1..50),
        ) {
            let clock = Clock::default();
            let mut last = 0;
            for (wall_ms, observed) in steps {
                if let Some(ts) = observed {
                    clock.observe(ts);
                    last = last.max(ts);
                }
                let stamp = clock.tick(wall_ms);
                prop_assert!(stamp > last && stamp >> COUNTER_BITS >= wall_ms);
                last = stamp;
            }
        }
    }

    #[test]
    fn timestamp_has_wall_clock_in_upper_bits() {
        assert_eq!(Clock::default().tick(1_000), 1_000 << COUNTER_BITS);
    }
}
