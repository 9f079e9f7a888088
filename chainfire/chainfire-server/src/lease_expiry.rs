//! Lease renewal and expiry, on the leader.
//!
//! A new leader first commits `BeginTerm`, which fences off earlier leaders' decisions. It then gives each
//! lease its full TTL or its checkpointed remaining time. A keep-alive is acknowledged only after a quorum
//! has confirmed leadership. A leader that was paused may have missed keep-alives, so it extends all leases
//! as a new leader would before expiring any.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use chainfire_store::{
    Store, StoreError,
    internal::{
        BeginTerm, Caller, LeaseCheckpoint, LeaseEpoch, LeaseExpire, command::Request, outcome::Outcome,
    },
    refusal,
};
use flaredb_engine::cache_only;
use flaredb_node::reads;
use futures::future::join;
use parking_lot::Mutex;
use photon_runtime::next_tick;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, Interval, MissedTickBehavior, interval, sleep, timeout},
};
use tonic::Status;

use crate::{
    api::Api,
    deadlines::{Deadlines, Renewal, TimeToLive},
    status,
};

/// Interval between checks for new and expired leases.
const TICK_INTERVAL: Duration = Duration::from_millis(100);
/// The interval while no expiry or checkpoint is near.
const SLOW_TICK_INTERVAL: Duration = Duration::from_millis(500);
/// A slow tick needs all deadlines to be this far away. A pause that it overlooks is shorter than
/// `SLOW_TICK_INTERVAL` plus `STALL_THRESHOLD`, and so leaves clients a second to renew.
const SLOW_TICK_MARGIN: Duration = Duration::from_millis(2_500);
/// A longer gap between ticks means that the process was paused.
const STALL_THRESHOLD: Duration = Duration::from_secs(1);
/// How long a keep-alive waits for a new leader to initialize or for an in-flight expiry.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of leases per expiry command, checkpoint or scan.
const LEASES_MAX: usize = 1_000;

/// Lease deadlines for the term in which this node is the leader.
#[derive(Debug)]
pub(crate) struct LeaseExpiry {
    /// `None` unless this node is the leader and has committed `BeginTerm`.
    leader_state: Mutex<Option<LeaderState>>,
    /// Signalled when a term begins or ends, and when a lease proposal completes.
    updates: watch::Sender<()>,
    /// Wakes the expiry task when a keep-alive is waiting for a commit, or a lease was granted.
    work_added: Notify,
    /// The last checkpoint's number.
    checkpoint: AtomicU64,
    start: Instant,
}

#[derive(Debug)]
struct LeaderState {
    term: u64,
    deadlines: Deadlines,
}

impl LeaseExpiry {
    pub(crate) fn new() -> Self {
        Self {
            leader_state: Mutex::new(None),
            updates: watch::Sender::new(()),
            work_added: Notify::new(),
            checkpoint: AtomicU64::new(0),
            start: Instant::now(),
        }
    }

    fn now(&self) -> Duration {
        self.start.elapsed()
    }

    /// Renews a lease and returns its TTL, or 0 if it does not exist. Fails unless this node is confirmed as
    /// the leader.
    pub(crate) async fn keep_alive(&self, api: &Api, id: i64) -> Result<i64, Status> {
        let result = timeout(KEEP_ALIVE_TIMEOUT, self.try_keep_alive(api, id)).await;
        result.unwrap_or_else(|_elapsed| Err(status::refused(refusal::TIMEOUT)))
    }

    async fn try_keep_alive(&self, api: &Api, id: i64) -> Result<i64, Status> {
        let mut updates = self.updates.subscribe();
        loop {
            updates.mark_unchanged();
            api.read_index().await?;
            if !api.is_leader() {
                return Err(status::refused(refusal::NO_LEADER));
            }
            match self.renew(api, id).await.map_err(status::unreadable)? {
                Some(Renewal::Renewed { ttl_s }) => return Ok(ttl_s),
                Some(Renewal::Unknown) => return Ok(0),
                Some(Renewal::Pending) => self.work_added.notify_one(),
                None => {}
            }
            // The sender lives as long as `self`, so this cannot fail.
            drop(updates.changed().await);
        }
    }

    /// Returns `None` if this node is not an initialized leader.
    async fn renew(&self, api: &Api, id: i64) -> Result<Option<Renewal>, StoreError> {
        self.with_lease(api, id, |deadlines, now| deadlines.renew(id, now)).await
    }

    /// Returns `None` if this node is not an initialized leader, and `Some(None)` if the lease does not
    /// exist.
    pub(crate) async fn time_to_live(
        &self,
        api: &Api,
        id: i64,
    ) -> Result<Option<Option<TimeToLive>>, StoreError> {
        self.with_lease(api, id, |deadlines, now| deadlines.time_to_live(id, now)).await
    }

    /// Like [`Self::with_lease_now`], but waits for the disk without the lock, which other tasks block on.
    async fn with_lease<T>(
        &self,
        api: &Api,
        id: i64,
        work: impl Fn(&mut Deadlines, Duration) -> T,
    ) -> Result<Option<T>, StoreError> {
        if let Some(result) = cache_only(|| self.with_lease_now(api, id, &work)) {
            return result;
        }
        reads::lookup(|| api.store.lease(id)).await?;
        self.with_lease_now(api, id, work)
    }

    /// Syncs one lease from the store, then runs `work`. The store is read under the deadlines lock;
    /// otherwise a stale read could revive an expired lease or drop a newly granted one.
    fn with_lease_now<T>(
        &self,
        api: &Api,
        id: i64,
        work: impl FnOnce(&mut Deadlines, Duration) -> T,
    ) -> Result<Option<T>, StoreError> {
        let result = self.in_term(api.leadership.borrow().term, |deadlines, now| {
            match api.store.lease(id)? {
                Some(lease) => deadlines.track(&lease, now),
                None => deadlines.forget(id),
            }
            Ok(work(deadlines, now))
        });
        result.transpose()
    }

    /// Runs `work` on the deadlines if they belong to `term`.
    fn in_term<T>(&self, term: u64, work: impl FnOnce(&mut Deadlines, Duration) -> T) -> Option<T> {
        let mut state = self.leader_state.lock();
        let now = self.now();
        let state = state.as_mut().filter(|state| state.term == term);
        state.map(|state| work(&mut state.deadlines, now))
    }

    /// Starts tracking the leases granted since the last scan.
    fn scan_grants(&self, store: &Store, term: u64) -> Result<(), StoreError> {
        loop {
            let cursor = self.in_term(term, |deadlines, _| deadlines.scan_cursor());
            let applied = store.region().applied().index;
            let granted = reads::lookup_now(|| store.granted(cursor.unwrap_or_default(), LEASES_MAX))?;
            let advanced = self.in_term(term, |deadlines, now| deadlines.record_scan(&granted, applied, now));
            if advanced != Some(true) {
                return Ok(());
            }
            self.work_added.notify_one();
        }
    }

    /// Whether nothing falls due before the next slow tick.
    fn is_idle(&self, term: u64) -> bool {
        let is_idle = self.in_term(term, |deadlines, now| {
            deadlines.next_expiry().is_none_or(|deadline| deadline > now + SLOW_TICK_MARGIN)
                && deadlines.next_checkpoint().is_none_or(|due_at| due_at > now + SLOW_TICK_INTERVAL)
        });
        is_idle.unwrap_or(false)
    }

    fn begin(&self, term: u64) {
        *self.leader_state.lock() = Some(LeaderState { term, deadlines: Deadlines::default() });
        self.updates.send_replace(());
    }

    fn end(&self) {
        *self.leader_state.lock() = None;
        self.updates.send_replace(());
    }

    /// Updates the deadlines after an expiry proposal. Leases that still exist are requeued.
    fn finish_expiry(&self, leader: &impl Leader, term: u64, leases: &[LeaseEpoch]) {
        for lease in leases.iter().filter(|lease| self.check_exists(leader, term, lease)) {
            self.in_term(term, |deadlines, _| deadlines.expiry_failed(lease));
        }
        self.updates.send_replace(());
    }

    /// Returns whether a lease is still in the store, and stops tracking it if not. A read error counts as
    /// existing, so that the lease is checked again.
    fn check_exists(&self, leader: &impl Leader, term: u64, lease: &LeaseEpoch) -> bool {
        let exists = match leader.has_lease(lease) {
            Ok(found) => found,
            Err(error) => {
                tracing::warn!(%error, id = lease.id, "a lease cannot be read");
                true
            }
        };
        if !exists {
            self.in_term(term, |deadlines, _| deadlines.expiry_committed(lease));
            // Wake any keep-alive that is waiting on this lease.
            self.updates.send_replace(());
        }
        exists
    }
}

/// Runs lease expiry whenever this node is the leader.
pub(crate) async fn run(api: Api) {
    let mut leadership = api.leadership.clone();
    loop {
        if api.is_leader() {
            let term = leadership.borrow_and_update().term;
            let mut stall_detector = StallDetector::new();
            if begin_term(&api, term, &mut stall_detector).await {
                lead(&api, term, &mut stall_detector).await;
            }
            api.lease_expiry.end();
        } else if leadership.changed().await.is_err() {
            return;
        }
    }
}

/// The node operations that lease expiry needs. Tests supply an implementation on a paused clock.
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
        self.is_leader() && self.leadership.borrow().term == term
    }

    fn has_lease(&self, lease: &LeaseEpoch) -> Result<bool, StoreError> {
        let stored = reads::lookup_now(|| self.store.lease(lease.id))?;
        Ok(stored.is_some_and(|found| found.epoch == lease.epoch))
    }

    async fn commit(&self, request: Request) -> Result<Outcome, Status> {
        self.propose(Caller::default(), request).await
    }
}

/// Commits `BeginTerm`, retrying on failure. Returns false if leadership is lost first.
async fn begin_term(api: &Api, term: u64, stall_detector: &mut StallDetector) -> bool {
    while api.leads_in(term) {
        match api.propose(Caller::default(), Request::BeginTerm(BeginTerm { term })).await {
            Ok(_) => {
                api.lease_expiry.begin(term);
                return true;
            }
            Err(status) => tracing::debug!(%status, term, "failed to commit the start of the term; retrying"),
        }
        stall_detector.tick().await;
    }
    false
}

async fn lead(api: &Api, term: u64, stall_detector: &mut StallDetector) {
    tokio::select! {
        biased;
        () = run_grant_scanner(api, term) => {}
        () = run_expiry_loop(api, term, stall_detector) => {}
    }
}

/// Runs separately from the expiry loop: a lease's TTL starts when it is discovered, so scans must not wait
/// for commits. Scans at most once per tick, and only after a log entry was applied.
async fn run_grant_scanner(api: &Api, term: u64) {
    let mut applied = api.hosted.group.watch_applied();
    loop {
        applied.mark_unchanged();
        if let Err(error) = api.lease_expiry.scan_grants(&api.store, term) {
            tracing::warn!(%error, "new leases cannot be read; retrying");
            applied.mark_changed();
        }
        sleep(TICK_INTERVAL).await;
        // The channel closes only when the replica has stopped, and then the expiry loop ends too.
        applied.changed().await.ok();
    }
}

/// Each round commits one expiry command and one checkpoint concurrently. With many leases, more fall due
/// during every commit, so draining either kind first would starve the other.
async fn run_expiry_loop(leader: &impl Leader, term: u64, stall_detector: &mut StallDetector) {
    let mut more_is_due = false;
    while leader.leads_in(term) {
        let is_idle = leader.lease_expiry().is_idle(term);
        tokio::select! {
            biased;
            () = std::future::ready(()), if more_is_due => {}
            () = stall_detector.next_round(is_idle) => {}
            () = leader.lease_expiry().work_added.notified() => {}
        }
        let cutoff = extend_leases_if_stalled(leader.lease_expiry(), term, stall_detector);
        let round = join(expire_leases(leader, term, cutoff), checkpoint_leases(leader, term, cutoff));
        let (more_to_expire, more_to_checkpoint) = stall_detector.tick_during(round).await;
        more_is_due = more_to_expire || more_to_checkpoint;
    }
}

/// Extends all leases if the process was paused. Returns the time up to which no keep-alive was missed.
/// Leases that were due by then can be expired even if the process pauses after this check.
fn extend_leases_if_stalled(
    lease_expiry: &LeaseExpiry,
    term: u64,
    stall_detector: &mut StallDetector,
) -> Duration {
    let (cutoff, stalled) = stall_detector.check();
    if stalled {
        tracing::warn!("this node was stopped for a while; leases are extended as after an election");
        lease_expiry.in_term(term, |deadlines, now| deadlines.renew_all(now));
    }
    cutoff.saturating_duration_since(lease_expiry.start)
}

/// Commits the due checkpoints. Returns whether more may be due.
async fn checkpoint_leases(leader: &impl Leader, term: u64, cutoff: Duration) -> bool {
    let lease_expiry = leader.lease_expiry();
    let due = lease_expiry.in_term(term, |deadlines, _| deadlines.due_checkpoints(cutoff, LEASES_MAX));
    let mut leases = due.unwrap_or_default();
    let may_be_more = leases.len() == LEASES_MAX;
    // Revoked leases need no checkpoint.
    leases.retain(|checkpoint| {
        checkpoint.lease.as_ref().is_some_and(|lease| lease_expiry.check_exists(leader, term, lease))
    });
    if leases.is_empty() {
        return may_be_more;
    }
    let number = lease_expiry.checkpoint.fetch_add(1, Ordering::Relaxed) + 1;
    let checkpoint = Request::LeaseCheckpoint(LeaseCheckpoint { term, number, leases: leases.clone() });
    if let Err(status) = leader.commit(checkpoint).await {
        tracing::debug!(%status, "failed to checkpoint leases; retrying");
        return false;
    }
    lease_expiry.in_term(term, |deadlines, now| deadlines.checkpoints_committed(&leases, now));
    lease_expiry.updates.send_replace(());
    may_be_more
}

/// Expires one batch of leases. Returns true if some expired and more may be due.
async fn expire_leases(leader: &impl Leader, term: u64, cutoff: Duration) -> bool {
    let lease_expiry = leader.lease_expiry();
    let due = lease_expiry.in_term(term, |deadlines, _| deadlines.take_expired(cutoff, LEASES_MAX));
    let mut leases = due.unwrap_or_default();
    let may_be_more = leases.len() == LEASES_MAX;
    leases.retain(|lease| lease_expiry.check_exists(leader, term, lease));
    if leases.is_empty() {
        return may_be_more;
    }
    let expire = Request::LeaseExpire(LeaseExpire { term, leases: leases.clone() });
    let expired_ids = match leader.commit(expire).await {
        Ok(Outcome::Expired(expired)) => {
            tracing::debug!(ids = ?expired.ids, "leases expired");
            expired.ids
        }
        Ok(_) => {
            tracing::error!("unexpected response to a lease expiry");
            Vec::new()
        }
        Err(status) => {
            tracing::debug!(%status, "failed to expire leases; retrying");
            Vec::new()
        }
    };
    lease_expiry.finish_expiry(leader, term, &leases);
    may_be_more && !expired_ids.is_empty()
}

/// A ticker that detects process pauses from gaps between ticks.
struct StallDetector {
    ticks: Interval,
    last: Instant,
    stalled: bool,
}

impl StallDetector {
    fn new() -> Self {
        let mut ticks = interval(TICK_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self { ticks, last: Instant::now(), stalled: false }
    }

    async fn tick(&mut self) {
        self.ticks.tick().await;
        self.stalled |= self.last.elapsed() > STALL_THRESHOLD;
        self.last = Instant::now();
    }

    /// Waits for a tick, or for a slow tick if `is_idle`. [`StallDetector::check`] must follow.
    async fn next_round(&mut self, is_idle: bool) {
        if !is_idle {
            return self.tick().await;
        }
        let slow_tick = next_tick(SLOW_TICK_INTERVAL);
        self.stalled |= self.last.elapsed() > STALL_THRESHOLD;
        // The intended wait is no part of a pause.
        self.last = slow_tick.deadline();
        slow_tick.await;
    }

    /// Awaits `work` while continuing to tick.
    async fn tick_during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                biased;
                result = &mut work => return result,
                () = self.tick() => {}
            }
        }
    }

    /// Returns the current time and whether the process was paused since the last check.
    fn check(&mut self) -> (Instant, bool) {
        let now = Instant::now();
        let stalled =
            std::mem::take(&mut self.stalled) || now.saturating_duration_since(self.last) > STALL_THRESHOLD;
        self.last = now;
        (now, stalled)
    }
}

#[cfg(test)]
mod tests;
