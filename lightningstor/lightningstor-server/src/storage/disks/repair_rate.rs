//! Measures the rate of repair. Pieces are released in batches, so a short period often shows no progress.

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;

const WINDOW: Duration = Duration::from_secs(60);
const SAMPLE_INTERVAL_MIN: Duration = Duration::from_millis(500);

/// The recent amounts of pending repair.
#[derive(Debug, Default)]
pub(crate) struct RepairRate(VecDeque<(Instant, u64)>);

impl RepairRate {
    pub(crate) fn record(&mut self, now: Instant, pending_bytes: u64) {
        self.0.retain(|(sampled_at, _)| pending_bytes > 0 && now - *sampled_at <= WINDOW);
        if self.0.back().is_none_or(|(sampled_at, _)| now - *sampled_at >= SAMPLE_INTERVAL_MIN) {
            self.0.push_back((now, pending_bytes));
        }
    }

    /// The mean rate since the most work was pending. `None` without recent progress.
    pub(crate) fn bytes_per_s(&self, now: Instant) -> Option<u64> {
        let (ended_at, end_bytes) = *self.0.back().filter(|(sampled_at, _)| now - *sampled_at <= WINDOW)?;
        let (started_at, start_bytes) = *self.0.iter().rev().max_by_key(|(_, bytes)| *bytes)?;
        let rate =
            (u128::from(start_bytes - end_bytes) * 1_000).checked_div((ended_at - started_at).as_millis())?;
        u64::try_from(rate).ok().filter(|rate| *rate > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_is_known_between_batches() {
        let start = Instant::now();
        let mut rate = RepairRate::default();
        for second in (0..200).step_by(3) {
            let now = start + Duration::from_secs(second);
            rate.record(now, 1_000 - second / 16 * 32);

            let is_plausible = rate.bytes_per_s(now).is_some_and(|rate| (1..=2).contains(&rate));
            assert_eq!(is_plausible, second >= 16, "after {second} s: {:?}", rate.bytes_per_s(now));
        }
        assert_eq!(rate.bytes_per_s(start + Duration::from_secs(300)), None);
    }
}
