//! Group commit: queued changes share one metadata transaction.
//!
//! Each change is atomic, and succeeds or fails as if it were alone. When the database reports failed
//! compares, only the changes that own them are rejected, and the others join the next commit. When an error
//! does not identify its cause, each change is retried separately.

mod delay;
mod group;

use std::sync::Arc;

use futures::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use metadata_store::{
    Commit, Compare, Conflict, IdempotencyId, MetadataStore as _, StoreError, Version, Write,
};
use photon_records::declarations::dry_run;
use tokio::{
    sync::{mpsc, oneshot},
    task::yield_now,
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use self::{delay::CommitDelay, group::Group};
use crate::{
    accounting::{
        budgets::{BudgetError, Footprint},
        quotas::{self, AllowanceError, ProjectQuotas, QuotaExceeded, RecentlyFull},
        resource_counts::QuotaError,
        usage::{Rows, Usage},
    },
    metadata::{ServiceStore, head::Head, keys},
    metrics::CommitMetrics,
};

/// The maximum number of queued changes.
const QUEUE_MAX: usize = 4_096;
/// The next commit can start while the previous one is being synced.
const IN_FLIGHT_MAX: usize = 2;

/// Writes that are applied atomically if all compares hold.
#[derive(Debug, Clone, Default)]
pub(crate) struct Change {
    pub(crate) compares: Vec<Compare>,
    /// Prefixes that must have no keys.
    pub(crate) nothing_under: Vec<String>,
    pub(crate) writes: Vec<Write>,
    /// The change in each bucket's usage.
    pub(crate) usage: Vec<(Uuid, Usage)>,
    /// The change of each bucket's metadata. These buckets are also in `usage`.
    pub(crate) charges: Vec<(Uuid, Footprint)>,
    /// Commit this change separately, because a shared commit with it failed.
    pub(crate) is_alone: bool,
}

/// An error while committing a change.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum CommitError {
    /// A compare failed.
    #[error("{0}")]
    Conflict(Conflict),
    /// The change exceeds a size or object quota.
    #[error("{0}")]
    Full(QuotaExceeded),
    /// The project is closed, or a limit on its buckets or access keys prevents the change.
    #[error(transparent)]
    ProjectLimit(#[from] QuotaError),
    #[error(transparent)]
    OverBudget(#[from] BudgetError),
    /// The store failed.
    #[error("could not commit to the metadata store")]
    Store(#[source] Arc<StoreError>),
}

impl From<StoreError> for CommitError {
    fn from(error: StoreError) -> Self {
        Self::Store(Arc::new(error))
    }
}

#[derive(Debug)]
struct QueuedChange {
    change: Change,
    reply: oneshot::Sender<Result<Version, CommitError>>,
}

/// A cloneable handle that submits changes to the [`Committer`].
#[derive(Debug, Clone)]
pub(crate) struct Commits {
    store: ServiceStore,
    queue: mpsc::Sender<QueuedChange>,
    pub(crate) recently_full: RecentlyFull,
    pub(crate) project_quotas: ProjectQuotas,
}

impl Commits {
    /// Returns the handle and the task that commits its changes. `name` must be unique among processes.
    pub(crate) fn new(store: ServiceStore, name: &str) -> (Self, Committer) {
        let (queue, receiver) = mpsc::channel(QUEUE_MAX);
        let rows = (0..IN_FLIGHT_MAX).map(|slot| Rows::new(format!("{name}-{slot}"))).collect();
        let project_quotas = ProjectQuotas::new(store.clone());
        let committer =
            Committer { store: store.clone(), receiver, idle_rows: rows, metrics: CommitMetrics::default() };
        (Self { store, queue, recently_full: RecentlyFull::default(), project_quotas }, committer)
    }

    /// Commits a change and returns its version.
    pub(crate) async fn commit(&self, change: Change) -> Result<Version, CommitError> {
        // The committer's task would bypass a declared call's store. Only it can change usage rows, though.
        if dry_run::is_active() || (self.store.is_intercepted() && change.usage.is_empty()) {
            return Box::pin(self.commit_in_this_task(change)).await;
        }
        let shutdown_error =
            || CommitError::Store(Arc::new(StoreError::unavailable("the process is shutting down")));
        let (reply, outcome) = oneshot::channel();
        self.queue.send(QueuedChange { change, reply }).await.map_err(|_closed| shutdown_error())?;
        let outcome = outcome.await.unwrap_or_else(|_closed| Err(shutdown_error()));
        if let Err(CommitError::Full(full)) = &outcome {
            self.recently_full.record_rejection(full.bucket);
        }
        outcome
    }

    async fn commit_in_this_task(&self, change: Change) -> Result<Version, CommitError> {
        let Change { compares, nothing_under, writes, .. } = change;
        let idempotency_id = Some(IdempotencyId::random());
        match self.store.commit(Commit { compares, nothing_under, writes, idempotency_id }).await {
            Err(StoreError::Conflict(conflict)) => Err(CommitError::Conflict(conflict)),
            result => Ok(result?),
        }
    }

    /// Queues a change without waiting for it. It is dropped if the queue is full, and in a dry run.
    pub(crate) fn commit_in_background(&self, change: Change) {
        if dry_run::is_active() {
            return;
        }
        let (reply, _outcome) = oneshot::channel();
        drop(self.queue.try_send(QueuedChange { change, reply }));
    }

    /// Commits an optimistic change. Returns `None` on a conflict, after which the caller must read and
    /// decide again.
    pub(crate) async fn try_commit(&self, change: Change) -> Result<Option<Version>, CommitError> {
        match self.commit(change).await {
            Err(CommitError::Conflict(_)) => Ok(None),
            outcome => outcome.map(Some),
        }
    }
}

/// The task that groups changes into commits.
#[derive(Debug)]
pub(crate) struct Committer {
    store: ServiceStore,
    receiver: mpsc::Receiver<QueuedChange>,
    /// The sets of usage rows that no in-flight commit uses.
    idle_rows: Vec<Rows>,
    pub(crate) metrics: CommitMetrics,
}

type FinishedCommit = (Group<QueuedChange>, Rows, Result<Version, AllowanceError>);

impl Committer {
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let mut queue = Vec::new();
        let mut in_flight: FuturesUnordered<BoxFuture<'static, FinishedCommit>> = FuturesUnordered::new();
        let mut busy_keys = group::BusyKeys::default();
        let mut is_open = true;
        let mut delay = CommitDelay::default();
        let mut changes_in_flight = 0;
        loop {
            let now = Instant::now();
            let deadline =
                if is_open && !self.idle_rows.is_empty() { delay.deadline(queue.len(), now) } else { None };
            while deadline.is_none()
                && let Some(rows) = self.idle_rows.pop()
            {
                let Some(group) =
                    Group::gather(&mut queue, &mut busy_keys, |pending: &QueuedChange| &pending.change)
                else {
                    self.idle_rows.push(rows);
                    break;
                };
                let metrics = self.metrics.clone();
                let changes = group.members.len();
                changes_in_flight += changes;
                let group_commit = commit_group(self.store.clone(), group, rows);
                in_flight.push(metrics.measure(changes, group_commit).boxed());
            }
            if !is_open && in_flight.is_empty() {
                return;
            }
            tokio::select! {
                () = stop.cancelled(), if in_flight.is_empty() && queue.is_empty() => return,
                () = sleep_until(deadline.unwrap_or(now)), if deadline.is_some() => {}
                next = self.receiver.recv(), if is_open && queue.len() < QUEUE_MAX => match next {
                    Some(pending) => {
                        queue.push(pending);
                        // One disk sync releases several uploads, but the first wakes this task before the
                        // others run.
                        if queue.len() == 1 {
                            yield_now().await;
                        }
                        while queue.len() < QUEUE_MAX && let Ok(pending) = self.receiver.try_recv() {
                            queue.push(pending);
                        }
                    }
                    None => is_open = false,
                },
                Some((group, rows, outcome)) = in_flight.next() => {
                    self.idle_rows.push(rows);
                    delay.observe(changes_in_flight + queue.len());
                    changes_in_flight -= group.members.len();
                    busy_keys.release(&group);
                    finish_group(group, outcome, &mut queue);
                }
            }
        }
    }
}

async fn commit_group(store: ServiceStore, group: Group<QueuedChange>, mut rows: Rows) -> FinishedCommit {
    let outcome = commit(&store, &group.change, &mut rows).await;
    (group, rows, outcome)
}

async fn commit(store: &ServiceStore, change: &Change, rows: &mut Rows) -> Result<Version, AllowanceError> {
    let Change { compares, nothing_under, writes, usage, .. } = change;
    for _ in 0..quotas::ATTEMPTS_MAX {
        let mut row_updates = rows.plan_updates(store, usage).await?;
        let idempotency_id = Some(IdempotencyId::random());
        let compares = compares.clone();
        let nothing_under = nothing_under.clone();
        let writes = writes.clone();
        let mut commit = Commit { compares, nothing_under, writes, idempotency_id };
        for (bucket, update) in &mut row_updates {
            if update.exceeds_allowance() {
                quotas::acquire_allowance(store, *bucket, &rows.key(*bucket), update, &mut commit).await?;
            }
        }
        for (bucket, footprint) in &change.charges {
            row_updates.entry(*bucket).and_modify(|update| update.row.metadata += *footprint);
        }
        rows.add_to_commit(&row_updates, &mut commit)?;
        match store.commit(commit).await {
            Ok(version) => {
                rows.record_committed(row_updates, version);
                return Ok(version);
            }
            Err(StoreError::Conflict(mut conflict)) => {
                let mismatch_count = conflict.found.len();
                conflict.found.retain(|mismatch| !mismatch.key.starts_with(keys::USAGE));
                if conflict.found.len() < mismatch_count {
                    rows.invalidate(&row_updates);
                }
                if !conflict.found.is_empty() {
                    return Err(StoreError::Conflict(conflict).into());
                }
            }
            Err(error) => {
                rows.invalidate(&row_updates);
                return Err(error.into());
            }
        }
    }
    Err(quotas::contended().into())
}

/// Whether one change may have caused the error, so that the others could succeed without it. A full database
/// still accepts deletions.
fn is_change_specific(error: &StoreError) -> bool {
    matches!(
        error,
        StoreError::TooLarge { .. }
            | StoreError::Invalid { .. }
            | StoreError::Corrupt { .. }
            | StoreError::NoSpace { .. }
    )
}

/// Replies to the changes of a group. Those that did not cause a conflict return to the front of the queue.
fn finish_group(
    group: Group<QueuedChange>,
    outcome: Result<Version, AllowanceError>,
    queue: &mut Vec<QueuedChange>,
) {
    let outcome = match outcome {
        Ok(version) => Ok(version),
        Err(AllowanceError::Full(full)) => return reject_over_quota(group, &full, queue),
        Err(AllowanceError::Store(StoreError::Conflict(conflict))) => {
            let mut retries = Vec::new();
            // If no change owns the conflict, fail them all instead of retrying indefinitely.
            let is_owned = |pending: &QueuedChange| pending.change.own_conflict(&conflict, false).is_some();
            let blame_all = !group.members.iter().any(is_owned);
            for QueuedChange { change, reply } in group.members {
                match change.own_conflict(&conflict, blame_all) {
                    // The caller may have cancelled.
                    Some(own_conflict) => drop(reply.send(Err(CommitError::Conflict(own_conflict)))),
                    None => retries.push(QueuedChange { change, reply }),
                }
            }
            queue.splice(0..0, retries);
            return;
        }
        Err(AllowanceError::Store(error)) if is_change_specific(&error) && group.members.len() > 1 => {
            let isolate = |QueuedChange { change, reply }| QueuedChange {
                change: Change { is_alone: true, ..change },
                reply,
            };
            queue.splice(0..0, group.members.into_iter().map(isolate));
            return;
        }
        Err(AllowanceError::Store(error)) => Err(CommitError::Store(Arc::new(error))),
    };
    for QueuedChange { reply, .. } in group.members {
        drop(reply.send(outcome.clone()));
    }
}

/// Rejects the changes that, applied in order, exceed the bucket's quota; at least one does. The others
/// return to the front of the queue.
fn reject_over_quota(group: Group<QueuedChange>, full: &QuotaExceeded, queue: &mut Vec<QueuedChange>) {
    let mut bucket = full.clone();
    let mut retries = Vec::new();
    for QueuedChange { change, reply } in group.members {
        if bucket.try_add(change.usage_of(full.bucket)) {
            retries.push(QueuedChange { change, reply });
        } else {
            // The caller may have cancelled.
            drop(reply.send(Err(CommitError::Full(full.clone()))));
        }
    }
    queue.splice(0..0, retries);
}

impl Change {
    /// The net change in a bucket's usage.
    pub(crate) fn usage_of(&self, bucket: Uuid) -> Usage {
        let mut total = Usage::default();
        self.usage.iter().filter(|(id, _)| *id == bucket).for_each(|(_, usage)| total += *usage);
        total
    }

    /// Counts a change of a bucket's metadata.
    pub(crate) fn charge(&mut self, bucket: Uuid, footprint: Footprint) {
        if footprint.is_zero() {
            return;
        }
        if self.usage.last().is_none_or(|(last, _)| *last != bucket) {
            self.usage.push((bucket, Usage::default()));
        }
        self.charges.push((bucket, footprint));
    }

    pub(crate) fn footprint(&self) -> Footprint {
        self.charges.iter().fold(Footprint::default(), |sum, (_, footprint)| sum + *footprint)
    }

    /// Adds an object version to a bucket's usage.
    pub(crate) fn add_version_usage(&mut self, bucket: Uuid, head: &Head) {
        self.usage.push((bucket, Usage::for_version(&head.summary)));
        self.charge(bucket, Footprint::of(head));
    }

    /// Subtracts an object version from a bucket's usage.
    pub(crate) fn remove_version_usage(&mut self, bucket: Uuid, head: &Head) {
        self.usage.push((bucket, -Usage::for_version(&head.summary)));
        self.charge(bucket, -Footprint::of(head));
    }

    /// Subtracts an upload part from its bucket's usage.
    pub(crate) fn remove_part_usage(&mut self, part: &Head) {
        self.usage.extend(Usage::for_part(part).map(|(bucket, usage)| (bucket, -usage)));
    }

    /// Returns the failed compares that belong to this change, or all of them if `blame_all` is set.
    fn own_conflict(&self, conflict: &Conflict, blame_all: bool) -> Option<Conflict> {
        let is_own = |key: &str, expected: Version| {
            self.compares.iter().any(|compare| compare.key == key && compare.version == expected)
                || self.nothing_under.iter().any(|prefix| key.starts_with(prefix))
        };
        let own =
            conflict.found.iter().filter(|mismatch| blame_all || is_own(&mismatch.key, mismatch.expected));
        let mismatches: Vec<_> = own.cloned().collect();
        (!mismatches.is_empty()).then_some(Conflict { found: mismatches })
    }
}

#[cfg(test)]
mod tests;
