//! Polling for a condition, under one deadline for all crates.

use std::time::Duration;

use tokio::time::{Instant, sleep};

/// Long enough that only a hang exceeds it.
pub const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Polls until `condition` returns a value.
pub async fn wait_for<T>(what: &str, condition: impl AsyncFn() -> Option<T>) -> T {
    let started = Instant::now();
    loop {
        if let Some(value) = condition().await {
            return value;
        }
        pause(what, started).await;
    }
}

/// Polls until `condition` is true.
pub async fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let started = Instant::now();
    while !condition() {
        pause(what, started).await;
    }
}

async fn pause(what: &str, started: Instant) {
    assert!(started.elapsed() < TIMEOUT, "timed out waiting for: {what}");
    sleep(POLL_INTERVAL).await;
}
