//! Detects when unary calls are frequent enough to justify a stream.

use std::{sync::Mutex, time::Duration};

use tokio::time::Instant;

use crate::pipeline::lock;

/// More calls than this within [`PERIOD`] are a burst.
const CALLS_MAX: u32 = 32;
const PERIOD: Duration = Duration::from_secs(1);

/// The start of the current period, and the calls since.
#[derive(Debug, Default)]
pub(crate) struct Burst(Mutex<Option<(Instant, u32)>>);

impl Burst {
    /// Counts a call. Returns true if it completes a burst, and then starts counting again.
    pub(crate) fn count_call(&self) -> bool {
        let mut period = lock(&self.0);
        let current = period.filter(|(start, _)| start.elapsed() < PERIOD);
        let (start, calls) = current.unwrap_or_else(|| (Instant::now(), 0));
        let is_burst = calls >= CALLS_MAX;
        *period = (!is_burst).then_some((start, calls + 1));
        is_burst
    }
}
