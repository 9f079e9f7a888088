//! Throttles background work in favour of requests.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// A limit in bytes per second, shared by all its users.
#[derive(Debug)]
pub(crate) struct Throttle {
    bytes_per_s: u64,
    next: Mutex<Instant>,
}

impl Throttle {
    pub(crate) fn new(bytes_per_s: u64) -> Self {
        Self { bytes_per_s: bytes_per_s.max(1), next: Mutex::new(Instant::now()) }
    }

    /// Waits until the rate limit allows `bytes` to be transferred.
    pub(crate) async fn take(&self, bytes: usize) {
        let duration = Duration::from_secs_f64(bytes as f64 / self.bytes_per_s as f64);
        let start_at = {
            let mut next = self.next.lock();
            let start_at = (*next).max(Instant::now());
            *next = start_at + duration;
            start_at
        };
        sleep_until(start_at).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn limits_rate_without_credit_for_idle_time() {
        let throttle = Throttle::new(1_000);
        let start = Instant::now();
        for _ in 0..3 {
            throttle.take(500).await;
        }
        assert_eq!(start.elapsed(), Duration::from_secs(1));
        tokio::time::sleep(Duration::from_secs(60)).await;
        throttle.take(1_000).await;
        throttle.take(1).await;
        assert_eq!(start.elapsed(), Duration::from_secs(62));
    }
}
