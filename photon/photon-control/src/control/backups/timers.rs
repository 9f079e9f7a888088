//! Decides when backups are due or late, and when a run has expired.
//!
//! Each voter measures, on its monotonic clock, the time since it saw a record change. The wall clock only
//! dates a result that is older than the process, and a result from the future is then due.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use photon_cluster::{
    backups::state::State,
    problems::{error, warning},
};
use photon_join_proto::cloud::{BackupSchedule, Problem};

/// A run expires if it is not renewed for this long.
const LEASE: Duration = Duration::from_secs(30);
/// The head start of the voter whose last backup succeeded, or of the other voters after a failure.
const HEAD_START: Duration = Duration::from_secs(5);
const RETRY_DELAY_MIN: Duration = Duration::from_secs(10);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(15 * 60);
/// How long a due backup may wait while none is running.
const START_GRACE: Duration = Duration::from_secs(30);
/// How long a due backup may take, including the wait for other backups.
const RUN_GRACE: Duration = Duration::from_secs(6 * 3_600);
const CLOCK_SKEW_MS_MAX: u64 = 60_000;

#[derive(Debug, Default)]
pub(super) struct Timers {
    schedules: BTreeMap<String, Timer>,
    /// The ID and renewal count of the current run.
    run: Option<(String, u64)>,
    run_changed: Option<Instant>,
}

/// The age of a schedule's last result.
#[derive(Debug)]
struct Timer {
    run_id: String,
    observed: Instant,
    age_when_observed: Duration,
}

impl Timers {
    pub(super) fn observe(&mut self, state: &State, now: Instant, now_ms: u64) {
        let run = state.run.as_ref().map(|run| (run.request.id.clone(), run.renewals));
        if self.run != run || self.run_changed.is_none() {
            self.run = run;
            self.run_changed = Some(now);
        }
        self.schedules.retain(|name, _| state.schedules.contains_key(name));
        for (name, schedule) in &state.schedules {
            let result = schedule.last_result.clone().unwrap_or_default();
            let age_when_observed = match self.schedules.get(name) {
                Some(timer) if timer.run_id == result.run_id => continue,
                Some(_) => Duration::ZERO,
                None if result.finished_unix_ms > now_ms + CLOCK_SKEW_MS_MAX => delay(schedule),
                None => {
                    Duration::from_millis(now_ms.saturating_sub(result.finished_unix_ms)).min(delay(schedule))
                }
            };
            self.schedules
                .insert(name.clone(), Timer { run_id: result.run_id, observed: now, age_when_observed });
        }
    }

    pub(super) fn restart_lease(&mut self) {
        self.run_changed = None;
    }

    pub(super) fn is_run_expired(&self, state: &State, now: Instant) -> bool {
        state.run.is_some() && self.since_run_changed(now) > LEASE
    }

    /// Returns the time until `node` should start the schedule's next backup.
    pub(super) fn due_in(&self, schedule: &BackupSchedule, node: &str, now: Instant) -> Duration {
        let ran_last = schedule.last_result.as_ref().is_none_or(|result| result.node == node);
        let is_preferred = if schedule.failures == 0 { ran_last } else { !ran_last };
        let wait = if is_preferred { Duration::ZERO } else { HEAD_START };
        (delay(schedule) + wait).saturating_sub(self.age(schedule, now))
    }

    pub(super) fn problems(&self, state: &State, now: Instant) -> Vec<Problem> {
        let mut problems = Vec::new();
        for (name, schedule) in &state.schedules {
            let result = schedule.last_result.clone().unwrap_or_default();
            if !result.error.is_empty() {
                problems.push(failure(name, &result.node, &result.error));
            } else if !result.prune_error.is_empty() {
                let message = format!("expired backups were not deleted: {}", result.prune_error);
                problems.push(error(
                    "backup-failed",
                    name,
                    message,
                    "remove the cause; the next backup tries again",
                ));
            }
            if !result.gaps.is_empty() {
                let message = format!("the last backup lacks {}", result.gaps);
                let fix = "repair that data, or schedule again with --exclude";
                problems.push(warning("backup-incomplete", name, message, fix));
            }
            problems.extend(self.overdue(state, schedule, now));
        }
        problems
    }

    fn overdue(&self, state: &State, schedule: &BackupSchedule, now: Instant) -> Option<Problem> {
        let lateness = self.age(schedule, now).saturating_sub(delay(schedule));
        let is_idle = state.run.is_none() && self.since_run_changed(now) > START_GRACE;
        let message = if is_idle && lateness > START_GRACE {
            "the backup is due, but no voter starts it"
        } else if lateness > RUN_GRACE {
            "the backup is more than 6 hours late"
        } else {
            return None;
        };
        let fix = "make the target available on a running voter, and look for a stuck backup or restore: \
                   photon backup schedules";
        Some(error("backup-overdue", &schedule.name, message, fix))
    }

    fn age(&self, schedule: &BackupSchedule, now: Instant) -> Duration {
        let timer = self.schedules.get(&schedule.name);
        timer.map_or(Duration::ZERO, |timer| timer.age_when_observed + now.duration_since(timer.observed))
    }

    fn since_run_changed(&self, now: Instant) -> Duration {
        self.run_changed.map_or(Duration::ZERO, |changed| now.duration_since(changed))
    }
}

pub(super) fn failure(schedule: &str, node: &str, reason: &str) -> Problem {
    let message = format!("the last scheduled backup failed on {node}: {reason}");
    error("backup-failed", schedule, message, "remove the cause; the backup is retried within 15 minutes")
}

/// Returns the time from a schedule's last result to its next run.
fn delay(schedule: &BackupSchedule) -> Duration {
    let interval = Duration::from_secs(schedule.every_s);
    match (&schedule.last_result, schedule.failures) {
        (None, _) => Duration::ZERO,
        (Some(result), 0) => interval.saturating_sub(Duration::from_millis(result.duration_ms)),
        (Some(_), failures) => {
            let backoff = RETRY_DELAY_MIN.saturating_mul(2_u32.saturating_pow(failures - 1));
            backoff.min(RETRY_DELAY_MAX).min(interval)
        }
    }
}
