//! Lease deadlines, as tracked by the leader of one term.
//!
//! No I/O: monotonic time is passed in. The state lasts for one term, and a new leader does not know when
//! leases were last renewed, so by default it restarts each TTL.
//!
//! To stop an abandoned lease from surviving repeated leader changes, its remaining time is *checkpointed* to
//! the log at half of the TTL and after each further eighth. The next leader starts from the checkpoint. A
//! client that renews on time (etcd clients renew after a third) causes no log entry. A later renewal is
//! acknowledged only after the checkpoint has been reset in the log.
//!
//! Grants are scanned in log order, and only the scan advances its cursor. A lease that is tracked early
//! because a client used it therefore hides no earlier grant.

#[cfg(test)]
mod properties;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeSet, HashMap},
    time::Duration,
};

use chainfire_store::{
    Lease,
    internal::{LeaseEpoch, LeaseLeft},
};

use crate::planted;

/// The store's leases and their expiry times.
#[derive(Debug, Default)]
pub(crate) struct Deadlines {
    leases: HashMap<i64, TrackedLease>,
    /// Leases by deadline, excluding those whose expiry has been proposed.
    queue: BTreeSet<(Duration, i64)>,
    /// Leases by the time of their next checkpoint.
    checkpoint_queue: BTreeSet<(Duration, i64)>,
    /// The epoch up to which all grants have been scanned.
    scan_cursor: u64,
}

#[derive(Debug, Clone, Copy)]
struct TrackedLease {
    ttl_s: i64,
    epoch: u64,
    deadline: Duration,
    /// The remaining time in the last proposed checkpoint: a lower bound on the value in the log.
    checkpointed: Duration,
    /// When the next checkpoint is due.
    checkpoint_at: Option<Duration>,
    /// The lease was renewed after a checkpoint, and the checkpoint's reset is not committed yet.
    reset_pending: bool,
    /// Expiry has been proposed and its outcome is not known yet.
    expiring: bool,
}

impl TrackedLease {
    fn new(lease: &Lease, now: Duration) -> Self {
        let checkpointed = checkpointed_remaining(lease);
        let ttl_s = lease.ttl_s;
        let epoch = lease.epoch;
        let tracked = Self {
            ttl_s,
            epoch,
            deadline: now,
            checkpointed,
            checkpoint_at: None,
            reset_pending: false,
            expiring: false,
        };
        tracked.with_deadline(now + checkpointed)
    }

    fn ttl(&self) -> Duration {
        ttl_duration(self.ttl_s)
    }

    /// Sets the deadline and schedules the next checkpoint.
    fn with_deadline(self, deadline: Duration) -> Self {
        let step = self.ttl() / CHECKPOINT_STEPS;
        let next = self.checkpointed.saturating_sub(step).min(step * CHECKPOINT_STEPS / 2);
        let checkpoint_at = deadline.checked_sub(next).filter(|_| !next.is_zero());
        Self { deadline, checkpoint_at, expiring: false, ..self }
    }
}

/// The result of a keep-alive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Renewal {
    /// The lease has its full TTL again.
    Renewed {
        /// The granted TTL.
        ttl_s: i64,
    },
    /// An expiry or checkpoint reset must complete first.
    Pending,
    /// The lease is not tracked.
    Unknown,
}

/// A lease's granted and remaining time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TimeToLive {
    pub(crate) ttl_s: i64,
    pub(crate) remaining: Duration,
}

/// In the second half of its TTL, a lease is checkpointed at intervals of the TTL divided by this.
const CHECKPOINT_STEPS: u32 = 8;

fn ttl_duration(ttl_s: i64) -> Duration {
    Duration::from_secs(u64::try_from(ttl_s).unwrap_or_default())
}

/// The remaining time in the lease's checkpoint, or its full TTL if it has no checkpoint.
fn checkpointed_remaining(lease: &Lease) -> Duration {
    match lease.left_ms {
        0 => ttl_duration(lease.ttl_s),
        left_ms => Duration::from_millis(left_ms),
    }
}

/// Encodes a remaining time for a checkpoint. Never 0, which would mean the full TTL.
fn left_ms(remaining: Duration) -> u64 {
    u64::try_from(remaining.as_millis()).unwrap_or(u64::MAX).max(1)
}

impl Deadlines {
    /// The epoch up to which all grants have been scanned.
    pub(crate) fn scan_cursor(&self) -> u64 {
        self.scan_cursor
    }

    /// The earliest deadline of a lease whose expiry has not been proposed.
    pub(crate) fn next_expiry(&self) -> Option<Duration> {
        self.queue.first().map(|(deadline, _)| *deadline)
    }

    /// When the next checkpoint is due.
    pub(crate) fn next_checkpoint(&self) -> Option<Duration> {
        self.checkpoint_queue.first().map(|(due_at, _)| *due_at)
    }

    /// Tracks the leases that a scan found after [`Deadlines::scan_cursor`], in grant order. Returns whether
    /// the cursor advanced.
    ///
    /// `applied` is a log index that the store had reached before the scan. The cursor never passes it,
    /// because a lease granted again during the scan does not prove that all earlier grants were seen.
    pub(crate) fn record_scan(&mut self, granted: &[Lease], applied: u64, now: Duration) -> bool {
        granted.iter().for_each(|lease| self.track(lease, now));
        let last_epoch = granted.iter().map(|lease| lease.epoch).filter(|epoch| *epoch <= applied).max();
        let old_cursor = self.scan_cursor;
        self.scan_cursor = old_cursor.max(last_epoch.unwrap_or_default());
        self.scan_cursor > old_cursor
    }

    /// Starts tracking a lease from its checkpointed remaining time, unless it is already tracked.
    pub(crate) fn track(&mut self, lease: &Lease, now: Duration) {
        if planted::hides_older_leases() {
            self.scan_cursor = self.scan_cursor.max(lease.epoch);
        }
        if self.leases.get(&lease.id).is_none_or(|tracked| tracked.epoch < lease.epoch) {
            self.set(lease.id, TrackedLease::new(lease, now));
        }
    }

    /// Stops tracking a deleted lease.
    pub(crate) fn forget(&mut self, id: i64) {
        if let Some(tracked) = self.leases.remove(&id) {
            self.queue.remove(&(tracked.deadline, id));
            self.checkpoint_queue.remove(&(tracked.checkpoint_at.unwrap_or_default(), id));
        }
    }

    fn set(&mut self, id: i64, tracked: TrackedLease) {
        self.forget(id);
        self.queue.insert((tracked.deadline, id));
        self.checkpoint_queue.extend(tracked.checkpoint_at.map(|at| (at, id)));
        self.leases.insert(id, tracked);
    }

    /// Resets a lease to its full TTL.
    pub(crate) fn renew(&mut self, id: i64, now: Duration) -> Renewal {
        let Some(tracked) = self.leases.get(&id).copied() else { return Renewal::Unknown };
        if tracked.expiring {
            return Renewal::Pending;
        }
        if tracked.checkpointed < tracked.ttl() {
            self.set(
                id,
                TrackedLease { reset_pending: true, checkpoint_at: Some(Duration::ZERO), ..tracked },
            );
            return Renewal::Pending;
        }
        self.set(id, tracked.with_deadline(now + tracked.ttl()));
        Renewal::Renewed { ttl_s: tracked.ttl_s }
    }

    /// Restarts every lease from its checkpoint, as a new leader would. Used after a stall, during which
    /// keep-alives may have been missed.
    pub(crate) fn renew_all(&mut self, now: Duration) {
        for (id, tracked) in self.leases.clone() {
            if !tracked.expiring && !tracked.reset_pending {
                self.set(id, tracked.with_deadline(now + tracked.checkpointed));
            }
        }
    }

    /// Returns up to `limit` checkpoints to propose. A renewed lease gets `left_ms` 0, which restores its
    /// full TTL.
    pub(crate) fn due_checkpoints(&mut self, now: Duration, limit: usize) -> Vec<LeaseLeft> {
        let ids: Vec<_> =
            self.checkpoint_queue.iter().take_while(|(at, _)| *at <= now).take(limit).copied().collect();
        let checkpoints = ids.into_iter().filter_map(|(_, id)| {
            let tracked = self.leases.get(&id).copied()?;
            let lease = Some(LeaseEpoch { id, epoch: tracked.epoch });
            if tracked.reset_pending {
                return Some(LeaseLeft { lease, left_ms: 0 });
            }
            // The proposal's outcome may stay unknown for a while, so assume that it commits.
            let checkpointed = tracked.deadline.saturating_sub(now).min(tracked.checkpointed);
            self.set(id, TrackedLease { checkpointed, ..tracked }.with_deadline(tracked.deadline));
            Some(LeaseLeft { lease, left_ms: left_ms(checkpointed) })
        });
        checkpoints.collect()
    }

    /// Records that these checkpoints were committed.
    pub(crate) fn checkpoints_committed(&mut self, leases: &[LeaseLeft], now: Duration) {
        for (checkpoint, lease) in
            leases.iter().filter_map(|checkpoint| Some((checkpoint, checkpoint.lease.as_ref()?)))
        {
            let tracked = self.leases.get(&lease.id).copied();
            if let Some(tracked) =
                tracked.filter(|tracked| checkpoint.left_ms == 0 && tracked.epoch == lease.epoch)
            {
                let renewed = TrackedLease { checkpointed: tracked.ttl(), reset_pending: false, ..tracked };
                self.set(lease.id, renewed.with_deadline(now + tracked.ttl()));
            }
        }
    }

    /// Returns up to `limit` expired leases and marks them as expiring.
    pub(crate) fn take_expired(&mut self, now: Duration, limit: usize) -> Vec<LeaseEpoch> {
        let expired = self.queue.iter().take_while(|(deadline, _)| *deadline <= now);
        let expired =
            expired.filter(|(_, id)| self.leases.get(id).is_some_and(|tracked| !tracked.reset_pending));
        let due: Vec<_> = expired.take(limit).copied().collect();
        let mut leases = Vec::with_capacity(due.len());
        for entry in due {
            self.queue.remove(&entry);
            if let Some(tracked) = self.leases.get_mut(&entry.1) {
                tracked.expiring = true;
                leases.push(LeaseEpoch { id: entry.1, epoch: tracked.epoch });
                self.checkpoint_queue.remove(&(tracked.checkpoint_at.take().unwrap_or_default(), entry.1));
            }
        }
        leases
    }

    /// Requeues a lease that still exists after its expiry was proposed.
    pub(crate) fn expiry_failed(&mut self, lease: &LeaseEpoch) {
        let tracked = self.leases.get(&lease.id).copied();
        if let Some(tracked) = tracked.filter(|tracked| tracked.expiring && tracked.epoch == lease.epoch) {
            self.set(lease.id, tracked.with_deadline(tracked.deadline));
        }
    }

    /// Stops tracking a lease whose expiry was committed.
    pub(crate) fn expiry_committed(&mut self, lease: &LeaseEpoch) {
        if self.leases.get(&lease.id).is_some_and(|tracked| tracked.epoch == lease.epoch) {
            self.forget(lease.id);
        }
    }

    /// Returns `None` if the lease is not tracked.
    pub(crate) fn time_to_live(&self, id: i64, now: Duration) -> Option<TimeToLive> {
        let tracked = self.leases.get(&id)?;
        Some(TimeToLive { ttl_s: tracked.ttl_s, remaining: tracked.deadline.saturating_sub(now) })
    }
}
