//! Decides which members are healthy: when to check whom, what follows from the outcome, and who is left out because requests fail.

use std::{collections::BTreeSet, fmt, mem, sync::Arc, time::Duration};

use crate::{
    health::Health,
    member::{Member, State},
    pool::{Pool, Seat},
    random::Random,
    rules::Ejection,
};

/// No member is checked more often than this.
const INTERVAL_MIN: Duration = Duration::from_millis(10);

/// Between the first checks of two new members, so that a large pool does not begin with a thousand checks at once.
const BETWEEN_NEW: Duration = Duration::from_millis(1);

/// Checks begin at so many moments of their interval. To wake up costs as much as a check does, so those of many members share it.
const MOMENTS: u32 = 100;

/// The only one who says which members of a pool are healthy. It needs a thread or a task that makes the checks, and tells it the time
/// since some beginning.
///
/// What it has found out reaches the workers with the next [`step`](Self::step), which is therefore to be called when it
/// [`has_news`](Self::has_news).
#[derive(Debug)]
pub struct Checker<T> {
    pool: Arc<Pool<T>>,
    /// For each seat of the pool.
    healths: Vec<Health>,
    /// At what time there is something to do about the member at which position.
    agenda: BTreeSet<(Duration, usize)>,
    random: Random,
    has_news: bool,
    news: u64,
}

/// How a member is. It prints as one line for people, which stays the same for as long as nothing new happens.
#[derive(Debug)]
pub struct Report<'a, T> {
    /// Whom it is about.
    pub member: &'a Arc<Member<T>>,
    /// How it is.
    pub state: State,
    /// Whether it gets new requests. If nearly all members are down, those that are down get some too; a backup that is up may get none.
    pub is_in_turn: bool,
    /// What went wrong last; empty if nothing did.
    pub reason: &'a str,
}

impl<T> Checker<T> {
    /// The seed is a random number.
    pub fn new(now: Duration, pool: Arc<Pool<T>>, seed: u64) -> Self {
        let mut checker = Self {
            pool: Arc::clone(&pool),
            healths: Vec::new(),
            agenda: BTreeSet::new(),
            random: Random::new(seed),
            has_news: false,
            news: 0,
        };
        checker.follow(now, pool);
        checker
    }

    /// The pool was replaced. Members that stay keep their health and the times of their checks; new ones are checked at once.
    pub fn follow(&mut self, now: Duration, pool: Arc<Pool<T>>) {
        let before = mem::replace(&mut self.pool, Arc::clone(&pool));
        let mut healths = mem::take(&mut self.healths);
        let mut known = |member: &Arc<Member<T>>| {
            let position = before.position(member.id)?;
            let stays = Arc::ptr_eq(&before.seats[position].member, member);
            healths.get_mut(position).filter(|_| stays).map(mem::take)
        };
        self.healths = pool.seats.iter().map(|seat| known(&seat.member).unwrap_or_default()).collect();
        self.plan(now);
        (0..pool.seats.len()).for_each(|position| self.tell(position));
        self.has_news = true;
    }

    /// Makes the agenda anew.
    fn plan(&mut self, now: Duration) {
        let monitor = self.pool.rules.monitor.as_ref();
        let mut new_at = now;
        for (seat, health) in self.pool.seats.iter().zip(&mut self.healths) {
            match (monitor.filter(|_| seat.is_enabled), health.check_at) {
                (None, _) => health.uncheck(),
                (Some(monitor), Some(at)) => health.check_at = Some(at.min(now + monitor.interval)),
                (Some(_), None) => {
                    health.check_at = Some(new_at);
                    new_at += BETWEEN_NEW;
                }
            }
        }
        let healths = self.healths.iter().enumerate();
        self.agenda =
            healths.flat_map(|(position, health)| health.dates().map(move |at| (at, position))).collect();
    }

    /// A check has ended: the member is well, or a reason for people why not. The reason is best without numbers that change from check to
    /// check, as a [`Report`] shows it.
    pub fn checked(&mut self, id: u128, seen: Result<(), String>) {
        let pool = Arc::clone(&self.pool);
        let Some((position, monitor)) = pool.position(id).zip(pool.rules.monitor.as_ref()) else { return };
        if pool.seats[position].is_enabled {
            let health = &mut self.healths[position];
            let is_new = seen.as_ref().is_err_and(|reason| *reason != health.reason);
            health.checked(monitor, seen);
            self.has_news |= is_new && health.state() == State::Down;
            self.tell(position);
        }
    }

    /// A check that has failed took so long. The next one comes as much sooner, so that a member that hangs is found as soon as one that
    /// refuses. To be called after [`checked`](Self::checked).
    pub fn make_up(&mut self, now: Duration, id: u128, took: Duration) {
        let Some(position) = self.pool.position(id) else { return };
        let health = &mut self.healths[position];
        let Some(at) = health.check_at.filter(|_| health.may_fall()) else { return };
        let sooner = at.saturating_sub(took).max(now);
        if sooner < at {
            health.check_at = Some(sooner);
            // What is there for the old time does no harm.
            self.agenda.insert((sooner, position));
        }
    }

    /// Requests to a member fail in a row, as [`Pool::failed`] has said; the reason is that of the last one. The member is left out for a
    /// while, if there are enough others.
    pub fn failing(&mut self, now: Duration, id: u128, reason: String) {
        let pool = Arc::clone(&self.pool);
        let Some((position, ejection)) = pool.position(id).zip(pool.rules.ejection.as_ref()) else { return };
        // It may have answered since.
        let still_fails = pool.seats[position].member.failures() >= ejection.failures;
        if still_fails && self.may_eject(position, ejection) {
            let health = &mut self.healths[position];
            health.eject(now, ejection, reason);
            self.agenda.extend(health.dates().map(|at| (at, position)));
            self.tell(position);
        }
    }

    fn may_eject(&self, position: usize, ejection: &Ejection) -> bool {
        let is_usable = |seat: &Seat<T>| matches!(seat.state(), State::Up | State::Unchecked);
        let ejected = self.healths.iter().filter(|health| health.is_ejected()).count();
        let ejected_max = (self.healths.len() * usize::from(ejection.percent_max) / 100).max(1);
        let mut others = self.pool.seats.iter().enumerate().filter(|(other, _)| *other != position);
        ejected < ejected_max
            && is_usable(&self.pool.seats[position])
            && others.any(|(_, seat)| is_usable(seat))
    }

    /// Puts down what has become of a member. Workers heed it from the next step on.
    fn tell(&mut self, position: usize) {
        let (member, state) = (&self.pool.seats[position].member, self.healths[position].state());
        if member.state() != state {
            member.set_state(state);
            self.has_news = true;
        }
    }

    /// Whether the next [`step`](Self::step) has something to tell the workers.
    pub fn has_news(&self) -> bool {
        self.has_news
    }

    /// When [`step`](Self::step) is to be called; as well after a check has failed, and when there is news.
    pub fn step_at(&self) -> Option<Duration> {
        self.agenda.first().map(|(at, _)| *at)
    }

    /// Tells the workers what is new, and returns the members that are to be checked now. The outcome of each check goes to
    /// [`checked`](Self::checked), a check that takes too long as a failed one.
    pub fn step(&mut self, now: Duration) -> Vec<Arc<Member<T>>> {
        let mut due = Vec::new();
        while self.agenda.first().is_some_and(|(at, _)| *at <= now) {
            let Some((_, position)) = self.agenda.pop_first() else { break };
            self.readmit(now, position);
            if self.begin_check(now, position) {
                due.push(Arc::clone(&self.pool.seats[position].member));
            }
        }
        if mem::take(&mut self.has_news) {
            self.pool.publish();
            self.news += 1;
        }
        due
    }

    /// How many steps there were after which the [`reports`](Self::reports) say something else. If it is the same as before, there is no
    /// need to look at them.
    pub fn news(&self) -> u64 {
        self.news
    }

    /// A member whose time is over gets requests again. One more that fails is enough to leave it out again, for longer.
    fn readmit(&mut self, now: Duration, position: usize) {
        if self.healths[position].readmit(now) {
            let failures = self.pool.rules.ejection.as_ref().map_or(0, |ejection| ejection.failures);
            self.pool.seats[position].member.set_failures(failures.saturating_sub(1));
            self.tell(position);
        }
    }

    /// Says whether a check is due, and then puts the next one on the agenda. That may come a tenth of the interval sooner, so that
    /// checks of many members do not stay together.
    fn begin_check(&mut self, now: Duration, position: usize) -> bool {
        let health = &mut self.healths[position];
        let monitor =
            self.pool.rules.monitor.as_ref().filter(|_| health.check_at.is_some_and(|at| at <= now));
        if let Some(monitor) = monitor {
            let interval = monitor.interval.max(INTERVAL_MIN);
            let grain = interval / MOMENTS;
            let next_at = round_down(now + interval - self.random.part(interval / 10 - grain), grain);
            health.check_at = Some(next_at);
            self.agenda.insert((next_at, position));
        }
        monitor.is_some()
    }

    /// How all members are, in the order of their ids.
    pub fn reports(&self) -> impl Iterator<Item = Report<'_, T>> {
        let roster = self.pool.roster.load_full();
        self.pool.seats.iter().zip(&self.healths).enumerate().map(move |(position, (seat, health))| Report {
            member: &seat.member,
            state: seat.state(),
            is_in_turn: roster.is_in_turn(position, seat),
            reason: &health.reason,
        })
    }
}

/// The last multiple of `grain` that is not after `time`.
fn round_down(time: Duration, grain: Duration) -> Duration {
    time - Duration::from_nanos(u64::try_from(time.as_nanos() % grain.as_nanos()).unwrap_or_default())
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
