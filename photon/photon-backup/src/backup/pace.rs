//! The progress and the rate limit of this process, which takes at most one backup.
//!
//! Periodic work, such as refreshing a lock, is not progress and must not be recorded here.

use std::{
    sync::atomic::{AtomicBool, AtomicUsize, Ordering},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use clap::Args;
use parking_lot::Mutex;
use photon_client::{duration::parse_duration, size::parse_size};
use photon_cluster::backups::spec::RATE_BYTES_PER_S_MIN;

use super::watchdog;

static HAS_PROGRESSED: AtomicBool = AtomicBool::new(false);
static BOUNDED_WAITS: AtomicUsize = AtomicUsize::new(0);
static LIMITER: Mutex<Option<Limiter>> = Mutex::new(None);

/// The limits of a command, which a schedule stores. 0 selects the default.
#[derive(Debug, Clone, Copy, Args)]
pub(super) struct Limits {
    /// Bytes per second to and from a target's repository, e.g. 10MiB. Default: unlimited.
    #[arg(long = "rate-limit", value_name = "SIZE", global = true, value_parser = parse_rate)]
    #[arg(default_value = "0", hide_default_value = true)]
    pub(super) rate_limit_bytes_per_s: u64,
    /// Give up after this long without progress. Default: 5m, or 1m while a backup opens its target.
    #[arg(long = "stall-timeout", value_name = "DURATION", global = true, value_parser = parse_seconds)]
    #[arg(default_value = "0s", hide_default_value = true)]
    pub(super) stall_timeout_s: u64,
}

impl Limits {
    pub(super) fn apply(self) {
        let bytes_per_s = self.rate_limit_bytes_per_s;
        *LIMITER.lock() = (bytes_per_s > 0).then(|| Limiter { bytes_per_s, reserved_until: Instant::now() });
        watchdog::set_timeout_s(self.stall_timeout_s);
    }
}

fn parse_rate(text: &str) -> Result<u64> {
    let rate = parse_size(text.strip_suffix("/s").unwrap_or(text))?;
    ensure!(rate == 0 || rate >= RATE_BYTES_PER_S_MIN, "expected at least 1KiB");
    Ok(rate)
}

fn parse_seconds(text: &str) -> Result<u64, &'static str> {
    Ok(parse_duration(text)?.as_secs())
}

/// Counts as progress while it lives. It covers a step that has its own deadline.
#[must_use]
pub(crate) struct BoundedWait(());

impl BoundedWait {
    pub(crate) fn begin() -> Self {
        BOUNDED_WAITS.fetch_add(1, Ordering::Relaxed);
        Self(())
    }
}

impl Drop for BoundedWait {
    fn drop(&mut self) {
        record_progress();
        BOUNDED_WAITS.fetch_sub(1, Ordering::Relaxed);
    }
}

struct Limiter {
    bytes_per_s: u64,
    /// When all earlier transfers are within the limit.
    reserved_until: Instant,
}

impl Limiter {
    /// The most unused time that a later transfer may make up for.
    const BURST: Duration = Duration::from_secs(1);

    /// Returns how long a transfer must wait.
    fn reserve(&mut self, bytes: usize, now: Instant) -> Duration {
        let earliest = now.checked_sub(Self::BURST).unwrap_or(now);
        let cost = Duration::from_secs_f64(bytes as f64 / self.bytes_per_s as f64);
        self.reserved_until = self.reserved_until.max(earliest) + cost;
        self.reserved_until.saturating_duration_since(now)
    }
}

pub(crate) fn record_progress() {
    HAS_PROGRESSED.store(true, Ordering::Relaxed);
}

/// Returns whether there was progress since the last call.
pub(super) fn take_progress() -> bool {
    HAS_PROGRESSED.swap(false, Ordering::Relaxed) || BOUNDED_WAITS.load(Ordering::Relaxed) > 0
}

/// Blocks until the rate limit admits a transfer. Also records progress.
pub(crate) fn throttle(bytes: usize) {
    let _wait = BoundedWait::begin();
    let delay = LIMITER.lock().as_mut().map(|limiter| limiter.reserve(bytes, Instant::now()));
    thread::sleep(delay.unwrap_or_default());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transfers_share_the_rate_and_save_up_one_second() {
        let start = Instant::now();
        let mut limiter = Limiter { bytes_per_s: 1_000, reserved_until: start };
        assert_eq!(limiter.reserve(2_000, start).as_millis(), 2_000);
        assert_eq!(limiter.reserve(500, start).as_millis(), 2_500);

        let later = start + Duration::from_secs(3_600);
        assert_eq!(limiter.reserve(1_000, later).as_millis(), 0);
        assert_eq!(limiter.reserve(1_000, later).as_millis(), 1_000);
    }
}
