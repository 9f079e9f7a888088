//! Probes a pool with writes, and decides when its problem has lasted long enough for instances to leave.

use std::{fs, io, path::Path, pin::pin, time::Duration};

use photon_runtime::next_tick;
use tokio::time::{Instant, timeout, timeout_at};

use super::{PoolProblem, Pools, Usage};
use crate::{
    images::files::run_blocking,
    volumes::drives::{PROBE_TIMEOUT, write_probe},
};

/// A pool has failed once it has been unusable or full for this long. A remount or a cleanup is quicker.
const FAILURE_DELAY: Duration = Duration::from_secs(10);

/// How often a pool is probed, and how long it may hang.
#[derive(Debug, Clone, Copy)]
pub(super) struct Timing {
    pub(super) interval: Duration,
    pub(super) hang_limit: Duration,
}

/// A run of probes that have found the same kind of problem.
#[derive(Debug, Clone, Copy)]
struct Streak {
    is_full: bool,
    since: Instant,
}

impl Streak {
    fn after(previous: Option<Self>, state: &Result<Usage, PoolProblem>, now: Instant) -> Option<Self> {
        let is_full = state.as_ref().is_ok_and(Usage::is_full);
        let continued = previous.filter(|streak| streak.is_full == is_full);
        (is_full || state.is_err()).then(|| continued.unwrap_or(Self { is_full, since: now }))
    }
}

impl Pools {
    /// Runs until cancelled, on at most one thread.
    pub(super) async fn run_probes(
        &self,
        pool: &str,
        timing: Timing,
        probe: impl Fn() -> Result<Usage, PoolProblem> + Clone + Send + 'static,
    ) {
        let mut streak: Option<Streak> = None;
        loop {
            let started_at = Instant::now();
            let probe = probe.clone();
            let mut task = pin!(run_blocking(move || Ok(probe())));
            let mut result = timeout(PROBE_TIMEOUT, &mut task).await;
            if result.is_err() {
                if streak.is_some_and(|streak| streak.is_full) {
                    self.set_failed(pool, false);
                }
                self.set_state(pool, Err(PoolProblem::Unresponsive));
                result = timeout_at(started_at + timing.hang_limit, &mut task).await;
            }
            let result = match result {
                Ok(result) => result,
                Err(_elapsed) => {
                    self.set_failed(pool, true);
                    self.set_state(pool, Err(PoolProblem::Unresponsive));
                    task.await
                }
            };
            let state = result.unwrap_or_else(|error| Err(error.into()));
            streak = Streak::after(streak, &state, Instant::now());
            self.set_failed(pool, streak.is_some_and(|streak| streak.since.elapsed() >= FAILURE_DELAY));
            self.set_state(pool, state);
            next_tick(timing.interval).await;
        }
    }

    fn set_failed(&self, pool: &str, has_failed: bool) {
        let mut failed = self.failed.lock();
        if has_failed {
            failed.insert(pool.to_owned());
        } else {
            failed.remove(pool);
        }
    }
}

/// Probes the default pool. A node without volumes there writes nothing, so that its drive can rest. Blocks.
pub(super) fn probe_volume_dir(dir: &Path) -> Result<Usage, PoolProblem> {
    let is_volume = |entry: fs::DirEntry| {
        entry.file_type().is_ok_and(|kind| kind.is_file())
            && entry.path().extension().is_some_and(|name| name == "qcow2")
    };
    if fs::read_dir(dir)?.map_while(io::Result::ok).any(is_volume) {
        write_probe(dir)?;
    }
    Ok(Usage::of_file_system(dir)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streak_restarts_when_the_kind_of_problem_changes() {
        let start = Instant::now();
        let with_free = |free_bytes| Ok(Usage { free_bytes, ..Usage::default() });
        let mut streak = None;
        for (second, state, expected_start_s) in [
            (0, with_free(0), Some(0)),
            (1, with_free(0), Some(0)),
            (2, Err(PoolProblem::NotMounted), Some(2)),
            (3, Err(PoolProblem::Unresponsive), Some(2)),
            (4, with_free(u64::MAX), None),
            (5, Err(PoolProblem::NotMounted), Some(5)),
        ] {
            streak = Streak::after(streak, &state, start + Duration::from_secs(second));

            assert_eq!(streak.map(|streak| (streak.since - start).as_secs()), expected_start_s, "{second}");
        }
    }
}
