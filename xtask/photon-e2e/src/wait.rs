//! Level-triggered waits: a condition is asked until it holds or its time is over.
//!
//! Callers state what a quiet machine needs at most. Outside the perf tier, the wait lasts until [`budget::deadline`] of that.

use std::time::{Duration, Instant};

use anyhow::{Error, Result, anyhow};

use crate::budget;

const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// Backs off, so that polling does not compete with what it waits for. The perf tier measures by polling, and does not.
async fn pause(backoff: Duration) {
    tokio::time::sleep(if budget::is_enforced() { PAUSE_MIN } else { backoff.clamp(PAUSE_MIN, PAUSE_MAX) })
        .await;
}

/// Asks `condition` until it answers `Some`; a look that outlasts the deadline is given up.
///
/// # Errors
/// When it never did; `what` is named in the message.
pub(crate) async fn wait_for<T>(
    what: &str,
    at_most: Duration,
    mut condition: impl AsyncFnMut() -> Option<T>,
) -> Result<T> {
    let at_most = budget::deadline(at_most);
    let holds = async {
        loop {
            let asked = Instant::now();
            if let Some(found) = condition().await {
                return found;
            }
            pause(3 * asked.elapsed()).await;
        }
    };
    tokio::time::timeout(at_most, holds).await.map_err(|_elapsed| in_vain(what, at_most))
}

fn in_vain(what: &str, at_most: Duration) -> Error {
    anyhow!("waited {:.1} s in vain for {what}", at_most.as_secs_f64())
}

/// The time that a condition has, for loops of their own.
#[derive(Debug)]
pub(crate) struct Timeout<'a> {
    what: &'a str,
    at_most: Duration,
    started: Instant,
}

impl<'a> Timeout<'a> {
    /// Starts now.
    pub(crate) fn new(what: &'a str, at_most: Duration) -> Self {
        Self { what, at_most: budget::deadline(at_most), started: Instant::now() }
    }

    /// Returns when it is time for the next look.
    ///
    /// # Errors
    /// When the time is over.
    pub(crate) async fn look_again(&self) -> Result<()> {
        if self.started.elapsed() > self.at_most {
            return Err(in_vain(self.what, self.at_most));
        }
        pause(self.started.elapsed() / 50).await;
        Ok(())
    }
}
