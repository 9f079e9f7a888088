//! Runs health checks on a dedicated thread and publishes member health to the workers.
//!
//! [`Checker`] interprets the results and schedules the next check; this module runs the probes concurrently.
//! Results are batched briefly before they are published, because a large pool produces them continuously.

mod metrics;
pub(crate) mod probe;

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    mem,
    sync::Arc,
    time::Duration,
};

use fiberlb_balance::{Checker, Member};
use imbl::OrdMap;
use photon_runtime::{Budget, open_files};
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::JoinSet,
    time::{Instant, sleep_until},
};
use uuid::Uuid;

pub(crate) use self::metrics::HealthMetrics;
use crate::{
    maps::changed_keys,
    plan::{Plan, Pool, Target},
    reports::Reports,
};

/// How long results are batched before they are published.
const BATCH_DELAY: Duration = Duration::from_millis(5);
/// The limit on concurrent checks. A low open file limit reduces it.
const CHECKS_MAX: u64 = 4_096;

/// A request to check the members of a new plan. `done` is signalled once the plan is in effect.
#[derive(Debug)]
pub(crate) struct CheckPlanUpdate {
    pub(crate) plan: Arc<Plan>,
    pub(crate) done: oneshot::Sender<()>,
}

/// A worker's report that consecutive requests to a member have failed.
#[derive(Debug)]
pub(crate) struct FailingMember {
    pub(crate) pool: Uuid,
    pub(crate) member: u128,
    pub(crate) reason: String,
}

/// The result of one health check.
#[derive(Debug)]
struct CheckResult {
    /// The pool as it was when the check started.
    pool: Arc<Pool>,
    member: Arc<Member<Target>>,
    /// `None` if the check was inconclusive.
    outcome: Option<Result<(), String>>,
    duration: Duration,
}

#[derive(Debug)]
pub(crate) struct Checks {
    /// The origin of the times passed to checkers.
    started_at: Instant,
    /// The pools of the last plan.
    applied: OrdMap<Uuid, Arc<Pool>>,
    pools: BTreeMap<Uuid, PoolState>,
    /// The time of each pool's next checker step, earliest first.
    schedule: BTreeSet<(Duration, Uuid)>,
    running: JoinSet<CheckResult>,
    running_max: usize,
    /// The running checks of each project.
    slots: Budget,
    reports: Reports,
    metrics: HealthMetrics,
    /// Notified when the set of down members changes, because requests may be waiting on those members.
    down_changes: watch::Sender<()>,
}

#[derive(Debug)]
struct PoolState {
    pool: Arc<Pool>,
    checker: Checker<Target>,
    /// The members that are down.
    down: BTreeSet<u128>,
    /// The time of this pool's entry in the schedule.
    step_at: Option<Duration>,
}

impl Checks {
    pub(crate) fn new(reports: Reports, metrics: HealthMetrics, down_changes: watch::Sender<()>) -> Self {
        let running_max = usize::try_from((open_files::limit() / 8).min(CHECKS_MAX)).unwrap_or(usize::MAX);
        Self {
            started_at: Instant::now(),
            applied: OrdMap::new(),
            pools: BTreeMap::new(),
            schedule: BTreeSet::new(),
            running: JoinSet::new(),
            running_max,
            slots: Budget::default(),
            reports,
            metrics,
            down_changes,
        }
    }

    /// Runs checks until the `updates` channel is closed.
    pub(crate) async fn run(
        mut self,
        mut updates: mpsc::Receiver<CheckPlanUpdate>,
        mut failures: mpsc::Receiver<FailingMember>,
    ) {
        loop {
            let next = self.schedule.first().map(|(at, _)| self.started_at + *at);
            tokio::select! {
                update = updates.recv() => {
                    let Some(CheckPlanUpdate { plan, done }) = update else { return };
                    self.apply_plan(&plan);
                    // The receiver is gone only if the process is shutting down.
                    _ = done.send(());
                }
                Some(report) = failures.recv() => self.record_failing_member(report),
                Some(result) = self.running.join_next() => {
                    // A check that panicked has already been reported by the panic hook.
                    if let Ok(result) = result {
                        self.record_result(result);
                    }
                }
                () = sleep_until(next.unwrap_or(self.started_at)), if next.is_some() => {}
            }
            self.run_due_steps();
        }
    }

    fn now(&self) -> Duration {
        self.started_at.elapsed()
    }

    /// Switches to the pools of `plan`. Pools that remain keep their health state.
    fn apply_plan(&mut self, plan: &Plan) {
        let now = self.now();
        let previous = mem::replace(&mut self.applied, plan.pools.clone());
        for id in changed_keys(&previous, &plan.pools) {
            let Some(pool) = plan.pools.get(&id) else {
                self.pools.remove(&id);
                self.metrics.remove_pool(id);
                continue;
            };
            match self.pools.entry(id) {
                Entry::Occupied(existing) => {
                    let existing = existing.into_mut();
                    existing.pool = Arc::clone(pool);
                    existing.checker.follow(now, Arc::clone(&pool.members));
                }
                Entry::Vacant(entry) => {
                    let checker = Checker::new(now, Arc::clone(&pool.members), rand::random());
                    let pool = Arc::clone(pool);
                    let down = BTreeSet::new();
                    entry.insert(PoolState { pool, checker, down, step_at: None });
                }
            }
            self.step(id);
        }
    }

    fn record_failing_member(&mut self, report: FailingMember) {
        let now = self.now();
        if let Some(state) = self.pools.get_mut(&report.pool) {
            state.checker.failing(now, report.member, report.reason);
            self.step(report.pool);
        }
    }

    fn record_result(&mut self, CheckResult { pool, member, outcome, duration }: CheckResult) {
        let now = self.now();
        let Some(state) = self.pools.get_mut(&pool.id) else { return };
        let Some(outcome) = outcome else { return };
        // Ignore the result if the member or the check's settings changed while it ran.
        let is_same = |other: &Arc<Member<Target>>| Arc::ptr_eq(other, &member);
        if state.pool.check == pool.check && state.pool.members.member(member.id).is_some_and(is_same) {
            let has_failed = outcome.is_err();
            state.checker.checked(member.id, outcome);
            if has_failed {
                state.checker.expedite_next_check(now, member.id, duration);
            }
            if has_failed || state.checker.has_changes() {
                self.schedule_step(pool.id, now + BATCH_DELAY);
            }
        }
    }

    /// Schedules a pool's next checker step for `at`, unless an earlier one is scheduled.
    fn schedule_step(&mut self, id: Uuid, at: Duration) {
        let Some(state) = self.pools.get_mut(&id) else { return };
        if state.step_at.is_some_and(|scheduled_at| scheduled_at <= at) {
            return;
        }
        if let Some(scheduled_at) = state.step_at.replace(at) {
            self.schedule.remove(&(scheduled_at, id));
        }
        self.schedule.insert((at, id));
    }

    fn run_due_steps(&mut self) {
        let now = self.now();
        while let Some((_, id)) = self.schedule.first().copied().filter(|(at, _)| *at <= now) {
            self.schedule.pop_first();
            self.step(id);
        }
    }

    /// Advances a pool's checker: publishes health changes and starts the checks that are due.
    fn step(&mut self, id: Uuid) {
        let now = self.now();
        let Some(state) = self.pools.get_mut(&id) else { return };
        if let Some(scheduled_at) = state.step_at.take() {
            self.schedule.remove(&(scheduled_at, id));
        }
        let changes_before = state.checker.generation();
        let due = state.checker.step(now);
        if state.checker.generation() != changes_before {
            self.metrics.update_pool(id, state.checker.reports());
            self.reports.set_member_health(&state.pool, state.checker.reports().chain(state.pool.outdated()));
            let members = state.checker.reports().map(|report| report.member);
            let down: BTreeSet<u128> =
                members.filter(|member| member.is_down()).map(|member| member.id).collect();
            if state.down != down {
                state.down = down;
                self.down_changes.send_replace(());
            }
        }
        let pool = Arc::clone(&state.pool);
        let next = state.checker.step_at();
        due.into_iter().for_each(|member| self.start_check(&pool, member));
        if let Some(at) = next {
            self.schedule_step(id, at);
        }
    }

    /// Starts a check. If too many are running, for example because all members hang, it is skipped until its
    /// next interval.
    fn start_check(&mut self, pool: &Arc<Pool>, member: Arc<Member<Target>>) {
        let project = pool.tenant.project.clone();
        let slot = match pool.tenant.is_only_tenant {
            true => self.slots.try_acquire(project, self.running_max),
            false => self.slots.try_acquire_share(project, self.running_max),
        };
        let Some(slot) = slot else {
            self.metrics.skipped.inc();
            return;
        };
        let pool = Arc::clone(pool);
        let started_at = Instant::now();
        self.running.spawn_local(async move {
            let outcome = match &pool.check {
                Some(check) => probe::check(&member.target, check).await,
                None => Some(Ok(())),
            };
            drop(slot);
            CheckResult { pool, member, outcome, duration: started_at.elapsed() }
        });
    }
}

#[cfg(test)]
mod tests;
