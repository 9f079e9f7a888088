//! Polling for a condition, under one deadline for all crates.

use std::time::Duration;

use tokio::time::{Instant, sleep};

/// Long enough that only a hang exceeds it.
pub const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Polls until `condition` returns a value.
pub async fn wait_for<T>(description: &str, condition: impl AsyncFn() -> Option<T>) -> T {
    let started_at = Instant::now();
    loop {
        if let Some(value) = condition().await {
            return value;
        }
        pause(description, started_at).await;
    }
}

/// Polls until `condition` is true.
pub async fn wait_until(description: &str, mut condition: impl FnMut() -> bool) {
    let started_at = Instant::now();
    while !condition() {
        pause(description, started_at).await;
    }
}

async fn pause(description: &str, started_at: Instant) {
    assert!(started_at.elapsed() < TIMEOUT, "timed out waiting for: {description}");
    sleep(POLL_INTERVAL).await;
}
