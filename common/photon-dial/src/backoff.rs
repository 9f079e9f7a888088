//! Retry backoff. Pure: the jitter is an argument.

use std::time::Duration;

/// Roughly one round trip plus a short stall.
const INITIAL_DELAY: Duration = Duration::from_millis(10);
/// Well below the duration of an election, so that a new leader is found quickly.
const DELAY_MAX: Duration = Duration::from_millis(200);

/// Returns the delay before retry number `round` (from 0). The delay doubles up to a cap and is jittered
/// between 50 and 100 %, so that clients that failed together do not retry together. `random` is in 0..1.
pub fn pause(round: u32, random: f64) -> Duration {
    let doubled = INITIAL_DELAY.saturating_mul(1_u32.checked_shl(round).unwrap_or(u32::MAX)).min(DELAY_MAX);
    doubled.mul_f64(0.5 + random.clamp(0.0, 1.0) / 2.0)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn delay_is_capped_and_jittered(round in any::<u32>(), random in 0.0..1.0_f64) {
            let full = pause(round, 1.0);
            let jittered = pause(round, random);
            prop_assert!(full >= INITIAL_DELAY && full <= DELAY_MAX);
            prop_assert!(jittered >= full / 2 && jittered <= full);
        }
    }

    #[test]
    fn delay_doubles_up_to_cap() {
        let delays: Vec<u128> = (0..6).map(|round| pause(round, 1.0).as_millis()).collect();
        assert_eq!(delays, [10, 20, 40, 80, 160, 200]);
    }
}
