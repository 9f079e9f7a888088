//! Tells work that waits for the disk from work that waits for a CPU.

use std::time::{Duration, Instant};

use nix::sys::resource::{UsageWho, getrusage};

/// Times work on the current thread.
#[derive(Debug)]
#[non_exhaustive]
pub struct DiskTimer {
    started: Instant,
    sleeps: i64,
}

impl DiskTimer {
    /// Starts the timer.
    pub fn start() -> Self {
        Self { started: Instant::now(), sleeps: sleeps() }
    }

    /// Whether more than `limit` has passed, and the thread has slept at least `sleeps_min` times meanwhile.
    pub fn has_waited(&self, limit: Duration, sleeps_min: u32) -> bool {
        self.started.elapsed() > limit && sleeps() - self.sleeps >= sleeps_min.into()
    }
}

fn sleeps() -> i64 {
    getrusage(UsageWho::RUSAGE_THREAD).map_or(0, |usage| usage.voluntary_context_switches())
}
