//! Lease renewal and expiry, on the leader.
//!
//! A new leader first says so in the log, so that nothing an earlier leader decides counts any more, and gives every
//! lease its whole time, or what the log says is left of it. It answers a keep-alive only after a quorum has confirmed
//! that it still leads. A node that was stopped for a while does not know who wanted to be kept alive meanwhile; before it
//! ends any, it gives all leases the same as a new leader would.

use std::{
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use chainfire_store::{
    Store, StoreError,
    internal::{
        BeginTerm, Caller, LeaseCheckpoint, LeaseEpoch, LeaseExpire, command::Request, outcome::Outcome,
    },
    refusal,
};
use futures::future::join;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, Interval, MissedTickBehavior, interval, sleep, timeout},
};
use tonic::Status;

use crate::{
    api::Api,
    deadlines::{Deadlines, Left, Renewal},
    status,
};

/// How often it is looked which leases are new, and which are over.
const BEAT: Duration = Duration::from_millis(100);
/// Whoever misses beats for so long was stopped.
const STALL: Duration = Duration::from_secs(1);
/// How long a keep-alive waits for a leader that begins, or for an end that is under way.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Leases that one command ends or tells of, and that are read at once.
const LEASES_MAX: usize = 1_000;

/// The deadlines of the term in which this node leads.
#[derive(Debug)]
pub(crate) struct LeaseExpiry {
    /// `None`: it does not lead, or has not begun to.
    leading: Mutex<Option<Leading>>,
    /// Changes when it begins to lead, and when what was proposed of leases is known.
    news: watch::Sender<()>,
    /// A keep-alive waits for what the log is to say.
    asked: Notify,
    /// The last checkpoint's number.
    checkpoint: AtomicU64,
    start: Instant,
}

#[derive(Debug)]
struct Leading {
    term: u64,
    deadlines: Deadlines,
}

impl LeaseExpiry {
    /// Of a node that does not lead yet.
    pub(crate) fn new() -> Self {
        Self {
            leading: Mutex::new(None),
            news: watch::Sender::new(()),
            asked: Notify::new(),
            checkpoint: AtomicU64::new(0),
            start: Instant::now(),
        }
    }

    fn now(&self) -> Duration {
        self.start.elapsed()
    }

    fn leading(&self) -> MutexGuard<'_, Option<Leading>> {
        self.leading.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Gives a lease its whole time again, at the node that leads; returns that time, or 0 if there is no such lease.
    ///
    /// # Errors
    /// When this node does not lead or does not know whether it does, or the store cannot be read.
    pub(crate) async fn keep_alive(&self, api: &Api, id: i64) -> Result<i64, Status> {
        let kept = timeout(TIMEOUT, self.try_keep_alive(api, id)).await;
        kept.unwrap_or_else(|_late| Err(status::refused(refusal::TIMEOUT)))
    }

    async fn try_keep_alive(&self, api: &Api, id: i64) -> Result<i64, Status> {
        let mut news = self.news.subscribe();
        loop {
            news.mark_unchanged();
            api.read_index().await?;
            if !api.leads() {
                return Err(status::refused(refusal::NO_LEADER));
            }
            match self.renew(api, id).map_err(status::unreadable)? {
                Some(Renewal::Renewed { ttl_s }) => return Ok(ttl_s),
                Some(Renewal::Unknown) => return Ok(0),
                Some(Renewal::Undecided) => self.asked.notify_one(),
                None => {}
            }
            // What is awaited lives as long as `self`.
            drop(news.changed().await);
        }
    }

    /// `None`: this node does not lead, or has not begun to.
    fn renew(&self, api: &Api, id: i64) -> Result<Option<Renewal>, StoreError> {
        self.of_lease(api, id, |deadlines, now| deadlines.renew(id, now))
    }

    /// What is left of a lease, if there is such a one; `None`: this node does not lead, or has not begun to.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub(crate) fn left(&self, api: &Api, id: i64) -> Result<Option<Option<Left>>, StoreError> {
        self.of_lease(api, id, |deadlines, now| deadlines.left(id, now))
    }

    /// Does something with a lease as the store has it. That is read while nobody else has the deadlines: what was ended
    /// since would come back to life, and what was granted since would be forgotten.
    fn of_lease<T>(
        &self,
        api: &Api,
        id: i64,
        work: impl FnOnce(&mut Deadlines, Duration) -> T,
    ) -> Result<Option<T>, StoreError> {
        let done = self.in_term(api.leadership.borrow().term, |deadlines, now| {
            match api.store.lease(id)? {
                Some(lease) => deadlines.learn(&lease, now),
                None => deadlines.forget(id),
            }
            Ok(work(deadlines, now))
        });
        done.transpose()
    }

    /// Does something with the deadlines of a term.
    fn in_term<T>(&self, term: u64, work: impl FnOnce(&mut Deadlines, Duration) -> T) -> Option<T> {
        let (mut leading, now) = (self.leading(), self.now());
        let leading = leading.as_mut().filter(|leading| leading.term == term);
        leading.map(|leading| work(&mut leading.deadlines, now))
    }

    /// Takes in the leases that were granted since it looked last.
    fn learn(&self, store: &Store, term: u64) -> Result<(), StoreError> {
        loop {
            let after = self.in_term(term, |deadlines, _| deadlines.looked_at());
            let applied = store.region().applied().index;
            let granted = store.granted(after.unwrap_or_default(), LEASES_MAX)?;
            let goes_on = self.in_term(term, |deadlines, now| deadlines.look_at(&granted, applied, now));
            if goes_on != Some(true) {
                return Ok(());
            }
        }
    }

    fn begin(&self, term: u64) {
        *self.leading() = Some(Leading { term, deadlines: Deadlines::default() });
        self.news.send_replace(());
    }

    fn end(&self) {
        *self.leading() = None;
        self.news.send_replace(());
    }

    /// Takes in what came of the ends that were proposed.
    fn settle(&self, leader: &impl Leader, term: u64, asked: &[LeaseEpoch]) {
        for lease in asked.iter().filter(|lease| self.is_there(leader, term, lease)) {
            self.in_term(term, |deadlines, _| deadlines.still_there(lease));
        }
        self.news.send_replace(());
    }

    /// Whether a lease is still in the store; its deadline is forgotten if not. What cannot be read is taken to be there,
    /// so that it is looked at again.
    fn is_there(&self, leader: &impl Leader, term: u64, lease: &LeaseEpoch) -> bool {
        let is_there = match leader.has_lease(lease) {
            Ok(found) => found,
            Err(error) => {
                tracing::warn!(%error, id = lease.id, "a lease cannot be read");
                true
            }
        };
        if !is_there {
            self.in_term(term, |deadlines, _| deadlines.ended(lease));
            // Who waits to keep it alive waits in vain.
            self.news.send_replace(());
        }
        is_there
    }
}

/// Does what a leader does about leases, whenever this node leads, for as long as it is polled.
pub(crate) async fn keep(api: Api) {
    let mut leadership = api.leadership.clone();
    loop {
        if api.leads() {
            let term = leadership.borrow_and_update().term;
            let mut pulse = Pulse::new();
            if begin(&api, term, &mut pulse).await {
                lead(&api, term, &mut pulse).await;
            }
            api.lease_expiry.end();
        } else if leadership.changed().await.is_err() {
            return;
        }
    }
}

/// What lease expiry needs of its node. Tests supply one that runs on a paused clock.
trait Leader {
    fn lease_expiry(&self) -> &LeaseExpiry;
    fn leads_in(&self, term: u64) -> bool;
    fn has_lease(&self, lease: &LeaseEpoch) -> Result<bool, StoreError>;
    async fn commit(&self, request: Request) -> Result<Outcome, Status>;
}

impl Leader for Api {
    fn lease_expiry(&self) -> &LeaseExpiry {
        &self.lease_expiry
    }

    fn leads_in(&self, term: u64) -> bool {
        self.leads() && self.leadership.borrow().term == term
    }

    fn has_lease(&self, lease: &LeaseEpoch) -> Result<bool, StoreError> {
        Ok(self.store.lease(lease.id)?.is_some_and(|found| found.epoch == lease.epoch))
    }

    async fn commit(&self, request: Request) -> Result<Outcome, Status> {
        self.propose(Caller::default(), request).await
    }
}

/// Says in the log that a term has begun; whether this node still leads in it.
async fn begin(api: &Api, term: u64, pulse: &mut Pulse) -> bool {
    while api.leads_in(term) {
        match api.propose(Caller::default(), Request::BeginTerm(BeginTerm { term })).await {
            Ok(_) => {
                api.lease_expiry.begin(term);
                return true;
            }
            Err(status) => tracing::debug!(%status, term, "the term has not begun; it is tried again"),
        }
        pulse.beat().await;
    }
    false
}

async fn lead(api: &Api, term: u64, pulse: &mut Pulse) {
    tokio::select! {
        biased;
        () = learn_of_grants(api, term) => {}
        () = look_after_leases(api, term, pulse) => {}
    }
}

/// A lease's time runs from when it is learned of, so this waits for no commit.
async fn learn_of_grants(api: &Api, term: u64) {
    loop {
        if let Err(error) = api.lease_expiry.learn(&api.store, term) {
            tracing::warn!(%error, "new leases cannot be read; retrying");
        }
        sleep(BEAT).await;
    }
}

/// Each round ends leases and says what is left of others, side by side and by one command each. Among many leases, more
/// fall due during every commit, so to go on with one of the two until nothing is due would starve the other.
async fn look_after_leases(leader: &impl Leader, term: u64, pulse: &mut Pulse) {
    let mut more_is_due = false;
    while leader.leads_in(term) {
        tokio::select! {
            biased;
            () = std::future::ready(()), if more_is_due => {}
            () = pulse.beat() => {}
            () = leader.lease_expiry().asked.notified() => {}
        }
        let seen = forgive(leader.lease_expiry(), term, pulse);
        let round = join(end_those_that_are_over(leader, term, seen), say_what_is_left(leader, term, seen));
        let (more_are_over, more_to_say) = pulse.during(round).await;
        more_is_due = more_are_over || more_to_say;
    }
}

/// What a node that was stopped did not hear of ends no lease. Returns until when nothing was missed: what is over by then
/// is over, however long the process is stopped behind this look.
fn forgive(lease_expiry: &LeaseExpiry, term: u64, pulse: &mut Pulse) -> Duration {
    let (seen, stalled) = pulse.look();
    if stalled {
        tracing::warn!("this node was stopped for a while; leases are extended as after an election");
        lease_expiry.in_term(term, |deadlines, now| deadlines.renew_all(now));
    }
    seen.saturating_duration_since(lease_expiry.start)
}

/// Says in the log what the next leader must know. Returns whether there may be more than one command can say.
async fn say_what_is_left(leader: &impl Leader, term: u64, seen: Duration) -> bool {
    let lease_expiry = leader.lease_expiry();
    let unsaid = lease_expiry.in_term(term, |deadlines, _| deadlines.unsaid(seen, LEASES_MAX));
    let mut leases = unsaid.unwrap_or_default();
    let may_be_more = leases.len() == LEASES_MAX;
    // Of those that their holders have ended, nobody has to know.
    leases.retain(|said| said.lease.as_ref().is_some_and(|lease| lease_expiry.is_there(leader, term, lease)));
    if leases.is_empty() {
        return may_be_more;
    }
    let number = lease_expiry.checkpoint.fetch_add(1, Ordering::Relaxed) + 1;
    let checkpoint = Request::LeaseCheckpoint(LeaseCheckpoint { term, number, leases: leases.clone() });
    if let Err(status) = leader.commit(checkpoint).await {
        tracing::debug!(%status, "what is left of leases was not said; it is tried again");
        return false;
    }
    lease_expiry.in_term(term, |deadlines, now| deadlines.said(&leases, now));
    lease_expiry.news.send_replace(());
    may_be_more
}

/// Whether some have ended, and more may be over than can end at once.
async fn end_those_that_are_over(leader: &impl Leader, term: u64, seen: Duration) -> bool {
    let lease_expiry = leader.lease_expiry();
    let due = lease_expiry.in_term(term, |deadlines, _| deadlines.due(seen, LEASES_MAX));
    let mut leases = due.unwrap_or_default();
    let may_be_more = leases.len() == LEASES_MAX;
    leases.retain(|lease| lease_expiry.is_there(leader, term, lease));
    if leases.is_empty() {
        return may_be_more;
    }
    let expire = Request::LeaseExpire(LeaseExpire { term, leases: leases.clone() });
    let ended = match leader.commit(expire).await {
        Ok(Outcome::Expired(expired)) => {
            tracing::debug!(ids = ?expired.ids, "leases have ended");
            expired.ids
        }
        Ok(_) => {
            tracing::error!("unexpected response to a lease expiry");
            Vec::new()
        }
        Err(status) => {
            tracing::debug!(%status, "leases were not ended; it is tried again");
            Vec::new()
        }
    };
    lease_expiry.settle(leader, term, &leases);
    may_be_more && !ended.is_empty()
}

/// Notices that the process was stopped: its beats were further apart than beats are.
struct Pulse {
    beats: Interval,
    last: Instant,
    stalled: bool,
}

impl Pulse {
    fn new() -> Self {
        let mut beats = interval(BEAT);
        beats.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self { beats, last: Instant::now(), stalled: false }
    }

    async fn beat(&mut self) {
        self.beats.tick().await;
        self.stalled |= self.last.elapsed() > STALL;
        self.last = Instant::now();
    }

    /// Waits for something, and beats on.
    async fn during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                done = &mut work => return done,
                () = self.beat() => {}
            }
        }
    }

    /// Looks at the clock, and whether the process was stopped between the last look and this one.
    fn look(&mut self) -> (Instant, bool) {
        let now = Instant::now();
        let stalled = std::mem::take(&mut self.stalled) || now - self.last > STALL;
        self.last = now;
        (now, stalled)
    }
}

#[cfg(test)]
mod tests;
