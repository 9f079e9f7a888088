//! Bounds on the current time, for decisions that a corrected clock could not undo.
//!
//! The steady time advances with the monotonic clock. It follows a jump of the wall clock only after a
//! probation as long as the jump, and at most a day. Meanwhile either may be right, so callers take the safer
//! bound. Downtime cannot be told from a jump, and counts as one.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::LazyLock,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use photon_runtime::{BoxError, Context, WholeFile};
use serde::{Deserialize, Serialize};

use crate::{clock::SKEW_MS_MAX, unix_ms};

const PROBATION_MS_MAX: u64 = 24 * 3_600_000;
const SAVE_INTERVAL: Duration = Duration::from_secs(60);

static STARTED_AT: LazyLock<Instant> = LazyLock::new(Instant::now);
static STATE: Mutex<Option<State>> = Mutex::new(None);

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
struct State {
    steady_unix_ms: u64,
    /// The part of the wall clock's lead that has lasted for all of `probation_ms`. Negative for a lag.
    jump_ms: i64,
    probation_ms: u64,
    /// The monotonic time of the last update.
    #[serde(skip)]
    uptime_ms: u64,
}

impl State {
    fn advance(&mut self, uptime_ms: u64, wall_unix_ms: u64) {
        let elapsed_ms = uptime_ms.saturating_sub(self.uptime_ms);
        self.uptime_ms = uptime_ms;
        self.steady_unix_ms = self.steady_unix_ms.saturating_add(elapsed_ms);
        let lead_ms = wall_unix_ms.wrapping_sub(self.steady_unix_ms).cast_signed();
        if lead_ms.unsigned_abs() <= SKEW_MS_MAX {
            self.steady_unix_ms = wall_unix_ms;
            self.jump_ms = 0;
        } else if lead_ms.signum() != self.jump_ms.signum() {
            tracing::info!(lead_ms, "the clock has jumped, or the node was off; expiry waits up to a day");
            self.jump_ms = lead_ms;
            self.probation_ms = 0;
        } else {
            self.jump_ms = std::cmp::min_by_key(self.jump_ms, lead_ms, |lead| lead.unsigned_abs());
            self.probation_ms += elapsed_ms;
            if self.probation_ms >= self.jump_ms.unsigned_abs().min(PROBATION_MS_MAX) {
                self.steady_unix_ms = self.steady_unix_ms.saturating_add_signed(self.jump_ms);
                self.jump_ms = 0;
            }
        }
    }
}

fn uptime_ms() -> u64 {
    u64::try_from(STARTED_AT.elapsed().as_millis()).unwrap_or(u64::MAX)
}

fn current() -> State {
    let mut state = STATE.lock();
    let wall_unix_ms = unix_ms();
    let state = state.get_or_insert(State { steady_unix_ms: wall_unix_ms, ..State::default() });
    state.advance(uptime_ms(), wall_unix_ms);
    *state
}

/// The earliest that it may be now. Use it to decide that something has expired.
pub fn earliest_unix_ms() -> u64 {
    current().steady_unix_ms.min(unix_ms())
}

/// The latest that it may be now. Use it for the start of a period that must not end early.
pub fn latest_unix_ms() -> u64 {
    current().steady_unix_ms.max(unix_ms())
}

/// Resumes the steady time from `file` and keeps saving it there, to detect a clock that is wrong at boot.
pub fn persist(file: PathBuf, context: &Context) {
    if let Some(saved) = fs::read(&file).ok().and_then(|json| serde_json::from_slice(&json).ok()) {
        *STATE.lock() = Some(State { uptime_ms: uptime_ms(), ..saved });
    }
    let work = async move {
        loop {
            let file = file.clone();
            if let Ok(Err(error)) = tokio::task::spawn_blocking(move || save(&file)).await {
                tracing::warn!(%error, "could not save the current time");
            }
            tokio::time::sleep(SAVE_INTERVAL).await;
        }
    };
    let shutdown = context.tasks.shutdown();
    context.tasks.spawn("steady clock", async move {
        shutdown.run_until_cancelled(work).await;
    });
}

fn save(path: &Path) -> Result<(), BoxError> {
    let file = WholeFile::create(path)?;
    serde_json::to_writer(file.file()?, &current())?;
    Ok(file.finish()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;
    const START_MS: u64 = 500_000 * HOUR_MS;

    /// Runs for one hour per offset of the wall clock. Returns the steady time's offsets, all in hours.
    fn follow(offsets: &[i64]) -> Vec<i64> {
        let mut state = State { steady_unix_ms: START_MS, ..State::default() };
        let step = |offset: &i64| {
            let uptime_ms = state.uptime_ms + HOUR_MS;
            let true_ms = START_MS + uptime_ms;
            state.advance(uptime_ms, true_ms.saturating_add_signed(offset * HOUR_MS.cast_signed()));
            state.steady_unix_ms.wrapping_sub(true_ms).cast_signed() / HOUR_MS.cast_signed()
        };
        offsets.iter().map(step).collect()
    }

    #[test]
    fn jump_is_followed_only_after_its_probation() {
        assert_eq!(follow(&[9_000, 9_000, -9_000, 0, 2, 2, 2]), [0, 0, 0, 0, 0, 0, 2]);
        for jump in [9_000, -9_000] {
            assert_eq!(follow(&[jump; 26])[23..], [0, jump, jump]);
        }
    }

    #[test]
    fn second_jump_has_its_own_probation() {
        assert_eq!(follow(&[2, 2, 9_000, 9_000, 9_000, 2]), [0, 0, 2, 2, 2, 2]);
    }
}
