//! Polls a condition until it holds or times out.
//!
//! Callers pass the time limit for an idle host. Outside the perf tier, [`budget::deadline`] extends it.

use std::time::{Duration, Instant};

use anyhow::{Error, Result, anyhow};

use crate::budget;

const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// Backs off, so that polling does not compete with the awaited work. The perf tier measures by polling, so
/// it never backs off.
async fn pause(backoff: Duration) {
    tokio::time::sleep(if budget::is_enforced() { PAUSE_MIN } else { backoff.clamp(PAUSE_MIN, PAUSE_MAX) })
        .await;
}

/// Polls `condition` until it returns `Some`. A poll that outlasts the deadline is cancelled. `description`
/// appears in the timeout error.
pub(crate) async fn wait_for<T>(
    description: &str,
    limit: Duration,
    mut condition: impl AsyncFnMut() -> Option<T>,
) -> Result<T> {
    let limit = budget::deadline(limit);
    let polling = async {
        loop {
            let start = Instant::now();
            if let Some(value) = condition().await {
                return value;
            }
            pause(3 * start.elapsed()).await;
        }
    };
    tokio::time::timeout(limit, polling).await.map_err(|_elapsed| timeout_error(description, limit))
}

fn timeout_error(description: &str, limit: Duration) -> Error {
    anyhow!("timed out after {:.1} s waiting for {description}", limit.as_secs_f64())
}

/// A deadline for hand-written polling loops.
#[derive(Debug)]
pub(crate) struct Timeout<'a> {
    description: &'a str,
    limit: Duration,
    started: Instant,
}

impl<'a> Timeout<'a> {
    pub(crate) fn new(description: &'a str, limit: Duration) -> Self {
        Self { description, limit: budget::deadline(limit), started: Instant::now() }
    }

    /// Sleeps until the next poll. Fails once the deadline has passed.
    pub(crate) async fn tick(&self) -> Result<()> {
        if self.started.elapsed() > self.limit {
            return Err(timeout_error(self.description, self.limit));
        }
        pause(self.started.elapsed() / 50).await;
        Ok(())
    }
}
