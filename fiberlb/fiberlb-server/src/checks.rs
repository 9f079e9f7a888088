//! Checks members, on a thread of its own, and tells the workers who is well.
//!
//! What follows from a check, and when the next one is due, [`Checker`] decides; here checks are made, many at once. What they find out is
//! gathered for a moment before the workers hear of it, as with many members there is always something new.

mod metrics;
mod probe;

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    sync::Arc,
    time::Duration,
};

use fiberlb_balance::{Checker, Member};
use photon_runtime::{Budget, open_files};
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::JoinSet,
    time::{Instant, sleep_until},
};
use uuid::Uuid;

pub(crate) use self::metrics::HealthMetrics;
use crate::{
    plan::{Plan, Pool, Target},
    reports::Reports,
};

/// How long findings are gathered.
const GATHER_TIME: Duration = Duration::from_millis(5);
/// Checks at once, if as many connections may be open.
const CHECKS_MAX: u64 = 4_096;

/// Check the members of this plan from now on, and say when that is so.
#[derive(Debug)]
pub(crate) struct Order {
    pub(crate) plan: Arc<Plan>,
    pub(crate) done: oneshot::Sender<()>,
}

/// Requests to a member fail in a row.
#[derive(Debug)]
pub(crate) struct Failing {
    pub(crate) pool: Uuid,
    pub(crate) member: u128,
    pub(crate) reason: String,
}

/// What one check has found.
#[derive(Debug)]
struct Finding {
    /// As it was when the check began.
    pool: Arc<Pool>,
    member: Arc<Member<Target>>,
    /// `None`: nothing.
    seen: Option<Result<(), String>>,
    took: Duration,
}

#[derive(Debug)]
pub(crate) struct Checks {
    /// From here on checkers count the time.
    began: Instant,
    pools: BTreeMap<Uuid, Checked>,
    /// When the checker of which pool has its next step.
    agenda: BTreeSet<(Duration, Uuid)>,
    running: JoinSet<Finding>,
    running_max: usize,
    /// The running checks of each project.
    slots: Budget,
    reports: Reports,
    census: HealthMetrics,
    /// Told when other members are down than before, as requests may wait for them.
    downs: watch::Sender<()>,
}

#[derive(Debug)]
struct Checked {
    pool: Arc<Pool>,
    checker: Checker<Target>,
    /// The members that are down.
    down: BTreeSet<u128>,
    /// As it is on the agenda.
    step_at: Option<Duration>,
}

impl Checks {
    pub(crate) fn new(reports: Reports, census: HealthMetrics, downs: watch::Sender<()>) -> Self {
        let running_max = usize::try_from((open_files::limit() / 8).min(CHECKS_MAX)).unwrap_or(usize::MAX);
        Self {
            began: Instant::now(),
            pools: BTreeMap::new(),
            agenda: BTreeSet::new(),
            running: JoinSet::new(),
            running_max,
            slots: Budget::default(),
            reports,
            census,
            downs,
        }
    }

    /// Checks until nobody gives orders any more.
    pub(crate) async fn run(
        mut self,
        mut orders: mpsc::Receiver<Order>,
        mut failures: mpsc::Receiver<Failing>,
    ) {
        loop {
            let next = self.agenda.first().map(|(at, _)| self.began + *at);
            tokio::select! {
                order = orders.recv() => {
                    let Some(Order { plan, done }) = order else { return };
                    self.follow(&plan);
                    // If nobody waits for it, the process is ending.
                    _ = done.send(());
                }
                Some(failing) = failures.recv() => self.failing(failing),
                Some(finding) = self.running.join_next() => {
                    // A check that panicked was told of by the panic.
                    if let Ok(finding) = finding {
                        self.found(finding);
                    }
                }
                () = sleep_until(next.unwrap_or(self.began)), if next.is_some() => {}
            }
            self.step_all();
        }
    }

    fn now(&self) -> Duration {
        self.began.elapsed()
    }

    /// Checks what is in a plan. Pools that stay go on as they are.
    fn follow(&mut self, plan: &Plan) {
        let now = self.now();
        self.pools.retain(|id, _| plan.pools.contains_key(id));
        self.census.retain(plan);
        for (id, pool) in &plan.pools {
            match self.pools.entry(*id) {
                Entry::Occupied(known) if Arc::ptr_eq(&known.get().pool, pool) => continue,
                Entry::Occupied(known) => {
                    let known = known.into_mut();
                    known.pool = Arc::clone(pool);
                    known.checker.follow(now, Arc::clone(&pool.members));
                }
                Entry::Vacant(place) => {
                    let checker = Checker::new(now, Arc::clone(&pool.members), rand::random());
                    let (pool, down) = (Arc::clone(pool), BTreeSet::new());
                    place.insert(Checked { pool, checker, down, step_at: None });
                }
            }
            self.step(*id);
        }
    }

    fn failing(&mut self, failing: Failing) {
        let now = self.now();
        if let Some(checked) = self.pools.get_mut(&failing.pool) {
            checked.checker.failing(now, failing.member, failing.reason);
            self.step(failing.pool);
        }
    }

    fn found(&mut self, Finding { pool, member, seen, took }: Finding) {
        let now = self.now();
        let (Some(checked), Some(seen)) = (self.pools.get_mut(&pool.id), seen) else { return };
        // If the member has moved since, or is asked something else, this says nothing of it.
        let is_same = |other: &Arc<Member<Target>>| Arc::ptr_eq(other, &member);
        if checked.pool.check == pool.check && checked.pool.members.member(member.id).is_some_and(is_same) {
            let has_failed = seen.is_err();
            checked.checker.checked(member.id, seen);
            if has_failed {
                checked.checker.make_up(now, member.id, took);
            }
            if has_failed || checked.checker.has_news() {
                self.plan_step(pool.id, now + GATHER_TIME);
            }
        }
    }

    /// Has a pool's checker do its next step then, unless it has one before.
    fn plan_step(&mut self, id: Uuid, at: Duration) {
        let Some(checked) = self.pools.get_mut(&id) else { return };
        if checked.step_at.is_some_and(|planned| planned <= at) {
            return;
        }
        if let Some(planned) = checked.step_at.replace(at) {
            self.agenda.remove(&(planned, id));
        }
        self.agenda.insert((at, id));
    }

    /// Does the steps that are due.
    fn step_all(&mut self) {
        let now = self.now();
        while let Some((_, id)) = self.agenda.first().copied().filter(|(at, _)| *at <= now) {
            self.agenda.pop_first();
            self.step(id);
        }
    }

    /// One step of a pool's checker: tells what is new, and begins the checks that are due.
    fn step(&mut self, id: Uuid) {
        let now = self.now();
        let Some(checked) = self.pools.get_mut(&id) else { return };
        if let Some(planned) = checked.step_at.take() {
            self.agenda.remove(&(planned, id));
        }
        let news = checked.checker.news();
        let due = checked.checker.step(now);
        if checked.checker.news() != news {
            self.census.count(id, checked.checker.reports());
            self.reports.pool(&checked.pool, checked.checker.reports().chain(checked.pool.outdated()));
            let members = checked.checker.reports().map(|report| report.member);
            let down: BTreeSet<u128> =
                members.filter(|member| member.is_down()).map(|member| member.id).collect();
            if checked.down != down {
                checked.down = down;
                self.downs.send_replace(());
            }
        }
        let (pool, next) = (Arc::clone(&checked.pool), checked.checker.step_at());
        due.into_iter().for_each(|member| self.check(&pool, member));
        if let Some(at) = next {
            self.plan_step(id, at);
        }
    }

    /// Begins a check. If too many are running, as when all members hang, it is left out until its next time.
    fn check(&mut self, pool: &Arc<Pool>, member: Arc<Member<Target>>) {
        let project = pool.tenant.project.clone();
        let slot = match pool.tenant.is_alone {
            true => self.slots.try_acquire(project, self.running_max),
            false => self.slots.try_acquire_share(project, self.running_max),
        };
        let Some(slot) = slot else {
            self.census.skipped.inc();
            return;
        };
        let pool = Arc::clone(pool);
        let began = Instant::now();
        self.running.spawn_local(async move {
            let seen = match &pool.check {
                Some(check) => probe::check(&member.target, check).await,
                None => Some(Ok(())),
            };
            drop(slot);
            Finding { pool, member, seen, took: began.elapsed() }
        });
    }
}

#[cfg(test)]
mod tests;
