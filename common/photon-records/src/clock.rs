//! Wall-clock time for timestamps in records.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The largest difference between clocks that all count as correct.
pub(crate) const SKEW_MS_MAX: u64 = 5 * 60_000;

/// Returns the milliseconds since the Unix epoch.
pub fn unix_ms() -> u64 {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX)
}

/// Whether a stored deadline has passed, or was set by a clock that was ahead. A correct clock sets it at most
/// `delay_max` into the future. Use this only for work that may safely happen early.
pub fn is_due(due_unix_ms: u64, now_unix_ms: u64, delay_max: Duration) -> bool {
    let remaining_ms = due_unix_ms.saturating_sub(now_unix_ms);
    remaining_ms == 0 || Duration::from_millis(remaining_ms.saturating_sub(SKEW_MS_MAX)) > delay_max
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deadline_is_due_when_past_or_too_distant() {
        let deadlines = [9, 10, 11, 1_010 + SKEW_MS_MAX, 1_011 + SKEW_MS_MAX];
        let results = deadlines.map(|due| is_due(due, 10, Duration::from_secs(1)));
        assert_eq!(results, [true, true, false, false, true]);
    }
}
