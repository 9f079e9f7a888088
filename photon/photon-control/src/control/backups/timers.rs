//! Decides when backups are due or late, and when a run has expired.
//!
//! Each voter measures, on its monotonic clock, the time since it saw a record change. The wall clock only
//! dates a result that is older than the process, and a result from the future is then due. For a time of day,
//! it also places that age on the calendar, so a step of the clock adds at most one backup and stalls none.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use photon_cluster::{
    backups::{state::State, time_of_day::TimeOfDay},
    problems::{error, warning, with_fixes},
};
use photon_join_proto::cloud::{BackupSchedule, Problem};
use photon_runtime::advice::FixKind;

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
/// Up to this difference from the local clock, a result's own date decides which day's backup it was.
const DATE_TOLERANCE_MS: u64 = 3_600_000;
/// After a stalled run, the other schedules get this many times its duration.
const STALL_PAUSE_FACTOR: u32 = 3;
/// The age given to a result from the future. It exceeds every interval.
const AGE_MAX: Duration = Duration::from_secs(4_000 * 86_400);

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
    /// The time from the result to the next run.
    delay: Duration,
}

impl Timer {
    fn age(&self, now: Instant) -> Duration {
        self.age_when_observed + now.duration_since(self.observed)
    }

    /// Counts only the time that this process has watched.
    fn lateness(&self, now: Instant) -> Duration {
        self.age(now).saturating_sub(self.delay).min(now.duration_since(self.observed))
    }
}

impl Timers {
    pub(super) fn observe(&mut self, state: &State, now: Instant, now_ms: u64) {
        let run = state.run.as_ref().map(|run| (run.request.id.clone(), run.renewals));
        if self.run != run || self.run_changed.is_none() {
            self.run = run;
            self.run_changed = Some(now);
        }
        let mut earlier = std::mem::take(&mut self.schedules);
        for (name, schedule) in state.schedules.iter().filter(|(_, schedule)| !schedule.paused) {
            let result = schedule.last_result.clone().unwrap_or_default();
            let start = |age_when_observed| Timer {
                run_id: result.run_id.clone(),
                observed: now,
                age_when_observed,
                delay: Duration::ZERO,
            };
            let mut timer = match earlier.remove(name) {
                Some(timer) if timer.run_id == result.run_id => timer,
                Some(_) => start(Duration::ZERO),
                None if result.finished_unix_ms > now_ms + CLOCK_SKEW_MS_MAX => start(AGE_MAX),
                None => start(Duration::from_millis(now_ms.saturating_sub(result.finished_unix_ms))),
            };
            let age_ms = timer.age(now).as_millis().try_into().unwrap_or(u64::MAX);
            timer.delay = delay(schedule, now_ms.saturating_sub(age_ms));
            self.schedules.insert(name.clone(), timer);
        }
    }

    pub(super) fn restart_lease(&mut self) {
        self.run_changed = None;
    }

    pub(super) fn is_run_expired(&self, state: &State, now: Instant) -> bool {
        state.run.is_some() && self.since_run_changed(now) > LEASE
    }

    /// Returns the time until `node` should start the schedule's next backup. A paused one stays an interval away.
    pub(super) fn due_in(&self, schedule: &BackupSchedule, node: &str, now: Instant) -> Duration {
        let Some(timer) = self.schedules.get(&schedule.name).filter(|_| !schedule.paused) else {
            return Duration::from_secs(schedule.every_s);
        };
        let ran_last = schedule.last_result.as_ref().is_none_or(|result| result.node == node);
        let is_preferred = if schedule.failures == 0 { ran_last } else { !ran_last };
        let wait = if is_preferred { Duration::ZERO } else { HEAD_START };
        timer.delay.saturating_sub(timer.age(now)) + wait.saturating_sub(timer.lateness(now))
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
                let fix = "repair that data, or schedule again with `photon backup schedule --exclude`";
                problems.push(warning("backup-incomplete", name, message, fix));
            }
            if schedule.paused {
                let fix = FixKind::ResumeBackups.fix().with("name", name);
                let advice = format!("unless this is a trial restore, run on a voter: {fix}");
                let problem =
                    warning("backup-paused", name, "the schedule is paused, and takes no backups", &advice);
                problems.push(with_fixes(problem, [fix]));
            }
            problems.extend(self.overdue(state, schedule, now));
        }
        problems
    }

    fn overdue(&self, state: &State, schedule: &BackupSchedule, now: Instant) -> Option<Problem> {
        let lateness = self.schedules.get(&schedule.name)?.lateness(now);
        let is_running = state.run.as_ref().is_some_and(|run| run.request.schedule == schedule.name);
        if is_running && schedule.rate_limit_bytes_per_s > 0 && lateness.as_secs() < schedule.every_s {
            return None;
        }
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

    fn since_run_changed(&self, now: Instant) -> Duration {
        self.run_changed.map_or(Duration::ZERO, |changed| now.duration_since(changed))
    }
}

pub(super) fn failure(schedule: &str, node: &str, reason: &str) -> Problem {
    let message = format!("the last scheduled backup failed on {node}: {reason}");
    error("backup-failed", schedule, message, "remove the cause; the backup is retried within 15 minutes")
}

/// Returns the time from a schedule's last result to its next run. `finished_ms` dates that result by this
/// voter's current clock.
fn delay(schedule: &BackupSchedule, finished_ms: u64) -> Duration {
    let interval = Duration::from_secs(schedule.every_s);
    match (&schedule.last_result, schedule.failures) {
        (None, _) => Duration::ZERO,
        (Some(result), 0) => until_time_of_day(schedule, result.finished_unix_ms, finished_ms)
            .unwrap_or_else(|| interval.saturating_sub(Duration::from_millis(result.duration_ms))),
        (Some(result), failures) => {
            let backoff = RETRY_DELAY_MIN.saturating_mul(2_u32.saturating_pow(failures - 1));
            // Of all failures, only a stall has a duration.
            let pause = Duration::from_millis(result.duration_ms).saturating_mul(STALL_PAUSE_FACTOR);
            backoff.min(interval).max(pause).min(RETRY_DELAY_MAX)
        }
    }
}

/// Returns `None` without a time of day, or if this voter does not know the time zone.
fn until_time_of_day(schedule: &BackupSchedule, recorded_ms: u64, finished_ms: u64) -> Option<Duration> {
    // A voter whose clock is slightly behind would otherwise repeat the backup.
    let date_ms =
        if recorded_ms.abs_diff(finished_ms) <= DATE_TOLERANCE_MS { recorded_ms } else { finished_ms };
    let next_ms = TimeOfDay::parse(schedule).ok()??.next_unix_ms(date_ms)?;
    Some(Duration::from_millis(next_ms.saturating_sub(finished_ms)))
}
