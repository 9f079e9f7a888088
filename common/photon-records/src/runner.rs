//! The transaction runner: commits each change atomically, and retries on conflict.
//!
//! A [`Change`] reads the records that it depends on and computes its writes, which commit only if those
//! records are unchanged. On conflict the change is recomputed, so it never has to interpret a rejected
//! commit. Within a process, changes to one project are queued to avoid needless conflicts. Safety between
//! processes comes from the version checks, not from the queue.

use std::{collections::HashMap, sync::Arc, time::Duration};

use metadata_store::{Commit, LazyStore, MetadataStore as _, StoreError, Version};
use tokio::{
    sync::{Mutex, OwnedMutexGuard},
    time::{sleep, timeout},
};

use crate::{CommitError, Transaction};

/// How long a change waits in its queue. While the store is unavailable, each earlier change takes the
/// store's full timeout.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);
/// A change fails after this many conflicts. Each conflict means that another process made progress.
const ATTEMPTS_MAX: u32 = 64;
/// Maximum delay after a conflict.
const BACKOFF_MS_MAX: u32 = 50;
/// Maximum resends of a commit whose outcome is unknown.
const RESENDS_MAX: u32 = 5;

/// A read-modify-write operation on the store.
pub trait Change: Sync {
    /// The output of a successful change.
    type Made: Send;
    /// The error of a failed change.
    type Error: From<CommitError> + Send;

    /// Reads the current records and adds the writes to `transaction`. Called again after each conflict.
    fn decide(
        &self,
        transaction: &mut Transaction<'_>,
    ) -> impl Future<Output = Result<Self::Made, Self::Error>> + Send;
}

/// Runs each change as one commit. Clones share the queues.
#[derive(Debug, Clone)]
pub struct TransactionRunner {
    store: LazyStore,
    /// One lock per queue name in use, so that a busy project does not delay others.
    queues: Arc<parking_lot::Mutex<HashMap<String, Arc<Mutex<()>>>>>,
}

impl TransactionRunner {
    /// Creates a runner for `store`.
    pub fn new(store: LazyStore) -> Self {
        Self { store, queues: Arc::default() }
    }

    /// Returns the underlying store.
    pub fn store(&self) -> &LazyStore {
        &self.store
    }

    /// Runs a change and returns its output and commit version. Within this process, changes with the same
    /// `queue`, such as a project id, run one at a time.
    ///
    /// # Errors
    /// The change's own error, or a [`CommitError`].
    pub async fn edit<C: Change>(&self, queue: &str, change: &C) -> Result<(C::Made, Version), C::Error> {
        let _queue_guard = self.lock_queue(queue).await?;
        for attempt in 1..=ATTEMPTS_MAX {
            let mut transaction = Transaction::new(&self.store, attempt == 1);
            let output = change.decide(&mut transaction).await?;
            if let Some(version) = Box::pin(self.commit_or_back_off(transaction, attempt)).await? {
                return Ok((output, version));
            }
        }
        Err(CommitError::Contended.into())
    }

    /// Commits one attempt. After a conflict, pauses and returns `None`.
    async fn commit_or_back_off(
        &self,
        transaction: Transaction<'_>,
        attempt: u32,
    ) -> Result<Option<Version>, CommitError> {
        let version = self.commit(transaction.finish()?).await?;
        if version.is_none() {
            // Without backoff, a writer with higher latency to the store could be starved by a busy one.
            sleep(Duration::from_millis(1) * attempt.min(BACKOFF_MS_MAX)).await;
        }
        Ok(version)
    }

    /// Waits until no other change in this queue is running.
    async fn lock_queue(&self, queue: &str) -> Result<OwnedMutexGuard<()>, CommitError> {
        timeout(QUEUE_TIMEOUT, self.queue(queue).lock_owned()).await.map_err(|_elapsed| CommitError::Busy)
    }

    fn queue(&self, name: &str) -> Arc<Mutex<()>> {
        let mut queues = self.queues.lock();
        if let Some(queue) = queues.get(name) {
            return Arc::clone(queue);
        }
        queues.retain(|_, queue| Arc::strong_count(queue) > 1);
        Arc::clone(queues.entry(name.to_owned()).or_default())
    }

    /// Commits, resending while the outcome is unknown. Returns `None` on conflict.
    async fn commit(&self, commit: Commit) -> Result<Option<Version>, CommitError> {
        let mut outcome = self.store.commit(commit.clone()).await;
        for resends in 1..=RESENDS_MAX {
            if !matches!(&outcome, Err(error) if error.may_have_happened()) {
                break;
            }
            sleep(Duration::from_millis(20) * resends).await;
            // Any other error applies only to this resend, and leaves the original outcome unknown.
            if let result @ (Ok(_) | Err(StoreError::Conflict(_))) = self.store.commit(commit.clone()).await {
                outcome = result;
            }
        }
        match outcome {
            Ok(version) => Ok(Some(version)),
            Err(StoreError::Conflict(_)) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}

#[cfg(test)]
mod tests;
