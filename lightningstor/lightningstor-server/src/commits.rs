//! Changes that wait together share a commit: one round through the database for all of them.
//!
//! A change is whole or not at all, as if it were alone. Where the database refuses a commit, it says which compares did not
//! hold; the changes that have them are refused, and the others go into the next one. Where it does not say whose fault it is, each
//! change is tried by itself.

mod delay;
mod group;

use std::sync::Arc;

use futures::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use metadata_store::{
    Commit, Compare, Conflict, IdempotencyId, MetadataStore as _, StoreError, Version, Write,
};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use self::{delay::CommitDelay, group::Group};
use crate::{
    budgets::{BudgetError, Footprint},
    metadata::{ServiceStore, head::Head, keys},
    metrics::CommitMetrics,
    quota_usage::QuotaError,
    quotas::{self, Full, ProjectQuotas, RecentlyFull, Unsettled},
    usage::{Rows, Usage},
};

/// Changes that wait.
const QUEUE_MAX: usize = 4_096;
/// Commits under way. While one is being synced, the next one gathers.
const RUNNING_MAX: usize = 2;

/// Writes that take effect in one step, if all compares hold.
#[derive(Debug, Clone, Default)]
pub(crate) struct Change {
    pub(crate) compares: Vec<Compare>,
    /// Prefixes under which there must be nothing.
    pub(crate) nothing_under: Vec<String>,
    pub(crate) writes: Vec<Write>,
    /// What buckets hold more or less afterwards.
    pub(crate) usage: Vec<(Uuid, Usage)>,
    /// The change of each bucket's metadata. These buckets are also in `usage`.
    pub(crate) charges: Vec<(Uuid, Footprint)>,
    /// It gets a commit of its own, because one that it shared was refused.
    pub(crate) is_alone: bool,
}

/// Why a change did not take effect.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum Refused {
    /// Something is not as the change wants it.
    #[error("{0}")]
    Conflict(Conflict),
    /// A bucket has no room for it.
    #[error("{0}")]
    Full(Full),
    /// A project may not have it.
    #[error(transparent)]
    Withheld(#[from] QuotaError),
    #[error(transparent)]
    OverBudget(#[from] BudgetError),
    /// The store failed.
    #[error("could not commit to the metadata store")]
    Store(#[source] Arc<StoreError>),
}

impl From<StoreError> for Refused {
    fn from(error: StoreError) -> Self {
        Self::Store(Arc::new(error))
    }
}

#[derive(Debug)]
struct Pending {
    change: Change,
    answer: oneshot::Sender<Result<Version, Refused>>,
}

/// Takes changes. Clones hand them to the same task.
#[derive(Debug, Clone)]
pub(crate) struct Commits {
    queue: mpsc::Sender<Pending>,
    pub(crate) lately_full: RecentlyFull,
    pub(crate) project_quotas: ProjectQuotas,
}

impl Commits {
    /// Gives the sender, and the task that carries changes out. No other process has this name.
    pub(crate) fn new(store: ServiceStore, name: &str) -> (Self, Committer) {
        let (queue, waiting) = mpsc::channel(QUEUE_MAX);
        let rows = (0..RUNNING_MAX).map(|turn| Rows::new(format!("{name}-{turn}"))).collect();
        let project_quotas = ProjectQuotas::new(store.clone());
        let committer = Committer { store, waiting, rows, metrics: CommitMetrics::default() };
        (Self { queue, lately_full: RecentlyFull::default(), project_quotas }, committer)
    }

    /// Carries a change out; returns its version.
    pub(crate) async fn commit(&self, change: Change) -> Result<Version, Refused> {
        let ended = || Refused::Store(Arc::new(StoreError::unavailable("the process is shutting down")));
        let (answer, outcome) = oneshot::channel();
        self.queue.send(Pending { change, answer }).await.map_err(|_ended| ended())?;
        let outcome = outcome.await.unwrap_or_else(|_ended| Err(ended()));
        if let Err(Refused::Full(full)) = &outcome {
            self.lately_full.note(full.bucket);
        }
        outcome
    }

    /// Queues a change without waiting for it. It is dropped if the queue is full.
    pub(crate) fn commit_in_background(&self, change: Change) {
        let (answer, _outcome) = oneshot::channel();
        drop(self.queue.try_send(Pending { change, answer }));
    }

    /// Carries out a change that was decided by what was there. `None`: somebody else was first, so it has to be decided again.
    pub(crate) async fn try_commit(&self, change: Change) -> Result<Option<Version>, Refused> {
        match self.commit(change).await {
            Err(Refused::Conflict(_)) => Ok(None),
            outcome => outcome.map(Some),
        }
    }
}

/// Where changes become commits.
#[derive(Debug)]
pub(crate) struct Committer {
    store: ServiceStore,
    waiting: mpsc::Receiver<Pending>,
    /// Those that no commit under way writes.
    rows: Vec<Rows>,
    pub(crate) metrics: CommitMetrics,
}

type Answered = (Group<Pending>, Rows, Result<Version, Unsettled>);

impl Committer {
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let mut queue = Vec::new();
        let mut running: FuturesUnordered<BoxFuture<'static, Answered>> = FuturesUnordered::new();
        let mut busy = group::Busy::default();
        let mut is_open = true;
        let (mut delay, mut changes_running) = (CommitDelay::default(), 0);
        loop {
            let now = Instant::now();
            let deadline =
                if is_open && !self.rows.is_empty() { delay.deadline(queue.len(), now) } else { None };
            while deadline.is_none()
                && let Some(rows) = self.rows.pop()
            {
                let Some(group) = Group::gather(&mut queue, &mut busy, |pending: &Pending| &pending.change)
                else {
                    self.rows.push(rows);
                    break;
                };
                let (metrics, changes) = (self.metrics.clone(), group.members.len());
                changes_running += changes;
                running.push(metrics.count(changes, carry_out(self.store.clone(), group, rows)).boxed());
            }
            if !is_open && running.is_empty() {
                return;
            }
            tokio::select! {
                () = stop.cancelled(), if running.is_empty() && queue.is_empty() => return,
                () = sleep_until(deadline.unwrap_or(now)), if deadline.is_some() => {}
                next = self.waiting.recv(), if is_open && queue.len() < QUEUE_MAX => match next {
                    Some(pending) => {
                        queue.push(pending);
                        while queue.len() < QUEUE_MAX && let Ok(pending) = self.waiting.try_recv() {
                            queue.push(pending);
                        }
                    }
                    None => is_open = false,
                },
                Some((group, rows, outcome)) = running.next() => {
                    self.rows.push(rows);
                    delay.observe(changes_running + queue.len());
                    changes_running -= group.members.len();
                    busy.release(&group);
                    answer(group, outcome, &mut queue);
                }
            }
        }
    }
}

async fn carry_out(store: ServiceStore, group: Group<Pending>, mut rows: Rows) -> Answered {
    let outcome = commit(&store, &group.change, &mut rows).await;
    (group, rows, outcome)
}

async fn commit(store: &ServiceStore, change: &Change, rows: &mut Rows) -> Result<Version, Unsettled> {
    let Change { compares, nothing_under, writes, usage, .. } = change;
    for _ in 0..quotas::ATTEMPTS_MAX {
        let mut after = rows.after(store, usage).await?;
        let idempotency_id = Some(IdempotencyId::random());
        let (compares, nothing_under, writes) = (compares.clone(), nothing_under.clone(), writes.clone());
        let mut commit = Commit { compares, nothing_under, writes, idempotency_id };
        for (bucket, changed) in &mut after {
            if changed.is_beyond() {
                quotas::settle(store, *bucket, &rows.key(*bucket), changed, &mut commit).await?;
            }
        }
        for (bucket, footprint) in &change.charges {
            after.entry(*bucket).and_modify(|changed| changed.row.metadata += *footprint);
        }
        rows.add(&after, &mut commit)?;
        match store.commit(commit).await {
            Ok(version) => {
                rows.are(after, version);
                return Ok(version);
            }
            Err(StoreError::Conflict(mut conflict)) => {
                let found = conflict.found.len();
                conflict.found.retain(|found| !found.key.starts_with(keys::USAGE));
                if conflict.found.len() < found {
                    rows.are_unknown(&after);
                }
                if !conflict.found.is_empty() {
                    return Err(StoreError::Conflict(conflict).into());
                }
            }
            Err(error) => {
                rows.are_unknown(&after);
                return Err(error.into());
            }
        }
    }
    Err(quotas::contended().into())
}

/// Whether a commit is refused for what one of its changes is, or for what it reads, so that the others may do without it. A full
/// database still takes deletions.
fn is_of_one(error: &StoreError) -> bool {
    matches!(
        error,
        StoreError::TooLarge { .. }
            | StoreError::Invalid { .. }
            | StoreError::Corrupt { .. }
            | StoreError::NoSpace { .. }
    )
}

/// Answers all changes of a group. Those that have no part in a conflict go back to the front of the queue.
fn answer(group: Group<Pending>, outcome: Result<Version, Unsettled>, queue: &mut Vec<Pending>) {
    let outcome = match outcome {
        Ok(version) => Ok(version),
        Err(Unsettled::Full(full)) => return refuse(group, &full, queue),
        Err(Unsettled::Store(StoreError::Conflict(conflict))) => {
            let mut innocent = Vec::new();
            // What no change has asked for is everybody's, so that nobody is asked for ever.
            let is_owned = |pending: &Pending| pending.change.conflict(&conflict, false).is_some();
            let alone = !group.members.iter().any(is_owned);
            for Pending { change, answer } in group.members {
                match change.conflict(&conflict, alone) {
                    // Who does not wait any more finds out by reading.
                    Some(own) => drop(answer.send(Err(Refused::Conflict(own)))),
                    None => innocent.push(Pending { change, answer }),
                }
            }
            queue.splice(0..0, innocent);
            return;
        }
        Err(Unsettled::Store(error)) if is_of_one(&error) && group.members.len() > 1 => {
            let alone =
                |Pending { change, answer }| Pending { change: Change { is_alone: true, ..change }, answer };
            queue.splice(0..0, group.members.into_iter().map(alone));
            return;
        }
        Err(Unsettled::Store(error)) => Err(Refused::Store(Arc::new(error))),
    };
    for Pending { answer, .. } in group.members {
        drop(answer.send(outcome.clone()));
    }
}

/// Refuses the changes that do not fit into a full bucket together with those before them. At least one does not, or the bucket would
/// not have been full. The others go back to the front of the queue.
fn refuse(group: Group<Pending>, full: &Full, queue: &mut Vec<Pending>) {
    let (mut bucket, mut others) = (full.clone(), Vec::new());
    for Pending { change, answer } in group.members {
        if bucket.admits(change.usage_of(full.bucket)) {
            others.push(Pending { change, answer });
        } else {
            // Who does not wait any more finds out by reading.
            drop(answer.send(Err(Refused::Full(full.clone()))));
        }
    }
    queue.splice(0..0, others);
}

impl Change {
    /// What a bucket holds more afterwards.
    pub(crate) fn usage_of(&self, bucket: Uuid) -> Usage {
        let mut all = Usage::default();
        self.usage.iter().filter(|(of, _)| *of == bucket).for_each(|(_, usage)| all += *usage);
        all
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

    /// A bucket has a version more.
    pub(crate) fn gain(&mut self, bucket: Uuid, head: &Head) {
        self.usage.push((bucket, Usage::of(&head.listed)));
        self.charge(bucket, head.footprint());
    }

    /// A bucket has a version less.
    pub(crate) fn lose(&mut self, bucket: Uuid, head: &Head) {
        self.usage.push((bucket, -Usage::of(&head.listed)));
        self.charge(bucket, -head.footprint());
    }

    /// A part of an upload counts no longer.
    pub(crate) fn lose_part(&mut self, part: &Head) {
        self.usage.extend(Usage::of_part(part).map(|(bucket, usage)| (bucket, -usage)));
    }

    /// What of a conflict is this change's own.
    fn conflict(&self, conflict: &Conflict, alone: bool) -> Option<Conflict> {
        let is_own = |key: &str, expected: Version| {
            self.compares.iter().any(|compare| compare.key == key && compare.version == expected)
                || self.nothing_under.iter().any(|prefix| key.starts_with(prefix))
        };
        let own = conflict.found.iter().filter(|found| alone || is_own(&found.key, found.expected));
        let found: Vec<_> = own.cloned().collect();
        (!found.is_empty()).then_some(Conflict { found })
    }
}

#[cfg(test)]
mod tests;
