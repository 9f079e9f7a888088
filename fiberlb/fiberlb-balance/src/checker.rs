//! Decides which members are healthy: schedules active checks, applies their results, and ejects members
//! whose requests fail.

use std::{collections::BTreeSet, fmt, mem, sync::Arc, time::Duration};

use crate::{
    health::Health,
    member::{Member, State},
    pool::{MemberSlot, Pool},
    random::Random,
    rules::Ejection,
};

/// No member is checked more often than this.
const INTERVAL_MIN: Duration = Duration::from_millis(10);

/// The delay between the first checks of new members, so that a large pool does not start all its checks at
/// once.
const FIRST_CHECK_STAGGER: Duration = Duration::from_millis(1);

/// Check times are rounded to this many ticks per interval. A wakeup costs as much as a check, so many checks
/// share one.
const TICKS_PER_INTERVAL: u32 = 100;

/// The sole writer of a pool's member health. A thread or task drives it: it runs the checks, and supplies
/// the time since an arbitrary epoch.
///
/// Changes reach the workers at the next [`step`](Self::step), so call that whenever
/// [`has_changes`](Self::has_changes) is true.
#[derive(Debug)]
pub struct Checker<T> {
    pool: Arc<Pool<T>>,
    /// Indexed by the member's position in the pool.
    healths: Vec<Health>,
    /// Pending checks and ejection expiries, as `(deadline, position)`.
    timers: BTreeSet<(Duration, usize)>,
    random: Random,
    has_changes: bool,
    generation: u64,
}

/// A member's health. Displays as one human-readable line, which only changes when the health does.
#[derive(Debug)]
pub struct Report<'a, T> {
    /// The member.
    pub member: &'a Arc<Member<T>>,
    /// The member's current state.
    pub state: State,
    /// Whether the member receives new requests. Members that are down do so while the pool fails open, and a
    /// healthy backup may not.
    pub is_in_turn: bool,
    /// The most recent failure, or an empty string.
    pub reason: &'a str,
}

impl<T> Checker<T> {
    /// Creates a checker. `seed` should be random; it determines the jitter of check times.
    pub fn new(now: Duration, pool: Arc<Pool<T>>, seed: u64) -> Self {
        let mut checker = Self {
            pool: Arc::clone(&pool),
            healths: Vec::new(),
            timers: BTreeSet::new(),
            random: Random::new(seed),
            has_changes: false,
            generation: 0,
        };
        checker.follow(now, pool);
        checker
    }

    /// Switches to a replacement pool. Existing members keep their health and check schedule, and new ones
    /// are checked immediately.
    pub fn follow(&mut self, now: Duration, pool: Arc<Pool<T>>) {
        let old_pool = mem::replace(&mut self.pool, Arc::clone(&pool));
        let mut healths = mem::take(&mut self.healths);
        let mut take_health = |member: &Arc<Member<T>>| {
            let position = old_pool.position(member.id)?;
            let is_same_member = Arc::ptr_eq(&old_pool.slots[position].member, member);
            healths.get_mut(position).filter(|_| is_same_member).map(mem::take)
        };
        self.healths = pool.slots.iter().map(|slot| take_health(&slot.member).unwrap_or_default()).collect();
        self.rebuild_timers(now);
        (0..pool.slots.len()).for_each(|position| self.sync_member_state(position));
        self.has_changes = true;
    }

    fn rebuild_timers(&mut self, now: Duration) {
        let monitor = self.pool.rules.monitor.as_ref();
        let mut first_check_at = now;
        for (slot, health) in self.pool.slots.iter().zip(&mut self.healths) {
            match (monitor.filter(|_| slot.is_enabled), health.check_at) {
                (None, _) => health.stop_checks(),
                (Some(monitor), Some(at)) => health.check_at = Some(at.min(now + monitor.interval)),
                (Some(_), None) => {
                    health.check_at = Some(first_check_at);
                    first_check_at += FIRST_CHECK_STAGGER;
                }
            }
        }
        let healths = self.healths.iter().enumerate();
        self.timers =
            healths.flat_map(|(position, health)| health.deadlines().map(move |at| (at, position))).collect();
    }

    /// Records the result of a check. An error is a human-readable reason. It appears in the [`Report`], so
    /// avoid numbers that change from check to check.
    pub fn checked(&mut self, id: u128, result: Result<(), String>) {
        let pool = Arc::clone(&self.pool);
        let Some((position, monitor)) = pool.position(id).zip(pool.rules.monitor.as_ref()) else { return };
        if pool.slots[position].is_enabled {
            let health = &mut self.healths[position];
            let is_new_reason = result.as_ref().is_err_and(|reason| *reason != health.reason);
            health.record_check(monitor, result);
            self.has_changes |= is_new_reason && health.state() == State::Down;
            self.sync_member_state(position);
        }
    }

    /// Moves the next check forward by the duration of a failed one, so that a hanging member is detected as
    /// quickly as one that refuses connections. Call it after [`checked`](Self::checked).
    pub fn expedite_next_check(&mut self, now: Duration, id: u128, elapsed: Duration) {
        let Some(position) = self.pool.position(id) else { return };
        let health = &mut self.healths[position];
        let Some(at) = health.check_at.filter(|_| health.is_falling()) else { return };
        let sooner = at.saturating_sub(elapsed).max(now);
        if sooner < at {
            health.check_at = Some(sooner);
            // The stale timer for the old time is harmless.
            self.timers.insert((sooner, position));
        }
    }

    /// Temporarily ejects a member after consecutive request failures, if enough other members remain. Call
    /// it when [`Pool::failed`] returns true. `reason` describes the last failure.
    pub fn failing(&mut self, now: Duration, id: u128, reason: String) {
        let pool = Arc::clone(&self.pool);
        let Some((position, ejection)) = pool.position(id).zip(pool.rules.ejection.as_ref()) else { return };
        // A request may have succeeded in the meantime.
        let still_fails = pool.slots[position].member.failures() >= ejection.failures;
        if still_fails && self.may_eject(position, ejection) {
            let health = &mut self.healths[position];
            health.eject(now, ejection, reason);
            self.timers.extend(health.deadlines().map(|at| (at, position)));
            self.sync_member_state(position);
        }
    }

    fn may_eject(&self, position: usize, ejection: &Ejection) -> bool {
        let is_usable = |slot: &MemberSlot<T>| matches!(slot.state(), State::Up | State::Unchecked);
        let ejected = self.healths.iter().filter(|health| health.is_ejected()).count();
        let ejected_max = (self.healths.len() * usize::from(ejection.percent_max) / 100).max(1);
        let mut others = self.pool.slots.iter().enumerate().filter(|(other, _)| *other != position);
        ejected < ejected_max
            && is_usable(&self.pool.slots[position])
            && others.any(|(_, slot)| is_usable(slot))
    }

    /// Copies the health state to the member. It affects selection after the next step.
    fn sync_member_state(&mut self, position: usize) {
        let member = &self.pool.slots[position].member;
        let state = self.healths[position].state();
        if member.state() != state {
            member.set_state(state);
            self.has_changes = true;
        }
    }

    /// Whether the next [`step`](Self::step) has changes to publish to the workers.
    pub fn has_changes(&self) -> bool {
        self.has_changes
    }

    /// The deadline for the next [`step`](Self::step). Also step after a failed check, and when there are
    /// changes to publish.
    pub fn step_at(&self) -> Option<Duration> {
        self.timers.first().map(|(at, _)| *at)
    }

    /// Publishes changes to the workers, and returns the members that are due for a check. Pass each result
    /// to [`checked`](Self::checked), with a timeout as a failure.
    pub fn step(&mut self, now: Duration) -> Vec<Arc<Member<T>>> {
        let mut due = Vec::new();
        while self.timers.first().is_some_and(|(at, _)| *at <= now) {
            let Some((_, position)) = self.timers.pop_first() else { break };
            self.readmit(now, position);
            if self.begin_check(now, position) {
                due.push(Arc::clone(&self.pool.slots[position].member));
            }
        }
        if mem::take(&mut self.has_changes) {
            self.pool.publish();
            self.generation += 1;
        }
        due
    }

    /// A counter that increases with each step that publishes changes. While it stays the same, the
    /// [`reports`](Self::reports) need not be read again.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Readmits a member whose ejection has expired. A single further failure ejects it again, for longer.
    fn readmit(&mut self, now: Duration, position: usize) {
        if self.healths[position].readmit(now) {
            let failures = self.pool.rules.ejection.as_ref().map_or(0, |ejection| ejection.failures);
            self.pool.slots[position].member.set_failures(failures.saturating_sub(1));
            self.sync_member_state(position);
        }
    }

    /// Returns whether a check is due, and if so schedules the next one. A jitter of up to a tenth of the
    /// interval brings it forward, which spreads out the checks of different members.
    fn begin_check(&mut self, now: Duration, position: usize) -> bool {
        let health = &mut self.healths[position];
        let monitor =
            self.pool.rules.monitor.as_ref().filter(|_| health.check_at.is_some_and(|at| at <= now));
        if let Some(monitor) = monitor {
            let interval = monitor.interval.max(INTERVAL_MIN);
            let tick = interval / TICKS_PER_INTERVAL;
            let jitter = self.random.duration_below(interval / 10 - tick);
            let next_at = round_down(now + interval - jitter, tick);
            health.check_at = Some(next_at);
            self.timers.insert((next_at, position));
        }
        monitor.is_some()
    }

    /// The health of all members, ordered by ID.
    pub fn reports(&self) -> impl Iterator<Item = Report<'_, T>> {
        let eligible = self.pool.eligible.load_full();
        self.pool.slots.iter().zip(&self.healths).enumerate().map(move |(position, (slot, health))| Report {
            member: &slot.member,
            state: slot.state(),
            is_in_turn: eligible.receives_traffic(position, slot),
            reason: &health.reason,
        })
    }
}

/// Rounds `time` down to a multiple of `tick`.
fn round_down(time: Duration, tick: Duration) -> Duration {
    time - Duration::from_nanos(u64::try_from(time.as_nanos() % tick.as_nanos()).unwrap_or_default())
}

impl<T> fmt::Display for Report<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.state {
            State::Unchecked => write!(f, "not checked")?,
            State::Up => write!(f, "up")?,
            State::Down => write!(f, "down: {}", self.reason)?,
            State::Ejected => write!(f, "temporarily ejected after failed requests: {}", self.reason)?,
            State::Drained => write!(f, "draining: weight is 0")?,
            State::Disabled => write!(f, "disabled")?,
        }
        match (self.state, self.is_in_turn) {
            (State::Down | State::Ejected, true) => {
                write!(f, " (still receives traffic: the pool is failing open)")
            }
            (State::Unchecked | State::Up, false) => write!(f, " (on standby)"),
            _ => Ok(()),
        }
    }
}
