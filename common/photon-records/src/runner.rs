//! The transaction runner: commits each change atomically, and retries on conflict.
//!
//! A [`Change`] reads what it depends on, decides, and is committed under compares of all that it has read. If somebody else was first, it
//! reads and decides again; so it never has to guess from a refused commit what was wrong. Changes of one project queue up in this process,
//! since they would only be in each other's way; the compares, not the queue, are what makes two processes safe.

use std::{
    collections::HashMap,
    sync::{Arc, PoisonError},
    time::Duration,
};

use metadata_store::{Commit, LazyStore, MetadataStore as _, StoreError, Version};
use tokio::{
    sync::{Mutex, OwnedMutexGuard},
    time::{sleep, timeout},
};

use crate::{CommitError, Transaction};

/// How long a change waits for those before it. While the store is away, each of them takes as long as the store may.
const TURN_WITHIN: Duration = Duration::from_secs(5);
/// Lost races after which a change is given up; each means that another process made progress.
const ATTEMPTS_MAX: u32 = 64;
/// Longest pause after a lost race.
const GIVE_WAY_MS_MAX: u32 = 50;
/// Times that a commit of unknown outcome is sent again.
const RESENDS_MAX: u32 = 5;

/// A change that is decided by what there is.
pub trait Change: Sync {
    /// What it has made.
    type Made: Send;
    /// Why it is not made.
    type Error: From<CommitError> + Send;

    /// Puts the change together. It is called again if somebody else has changed what it was decided by.
    fn decide(
        &self,
        transaction: &mut Transaction<'_>,
    ) -> impl Future<Output = Result<Self::Made, Self::Error>> + Send;
}

/// Carries out changes, each as one commit. Clones share the queues.
#[derive(Debug, Clone)]
pub struct TransactionRunner {
    store: LazyStore,
    /// One for each name in use, so that a busy project delays no other.
    queues: Arc<std::sync::Mutex<HashMap<String, Arc<Mutex<()>>>>>,
}

impl TransactionRunner {
    /// Changes the records of this store.
    pub fn new(store: LazyStore) -> Self {
        Self { store, queues: Arc::default() }
    }

    /// Where the records are.
    pub fn store(&self) -> &LazyStore {
        &self.store
    }

    /// Carries out a change; returns what it has made, and the version of the change. Those with the same `queue`, such as a project, follow
    /// each other in this process.
    ///
    /// # Errors
    /// What the change itself says, and those of [`CommitError`].
    pub async fn edit<C: Change>(&self, queue: &str, change: &C) -> Result<(C::Made, Version), C::Error> {
        let _turn = self.turn(queue).await?;
        for attempt in 1..=ATTEMPTS_MAX {
            let mut transaction = Transaction::new(&self.store, attempt == 1);
            let made = change.decide(&mut transaction).await?;
            if let Some(version) = Box::pin(self.commit_or_back_off(transaction, attempt)).await? {
                return Ok((made, version));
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
            // A writer that is further from the store would lose to a busy neighbour for as long as that has work.
            sleep(Duration::from_millis(1) * attempt.min(GIVE_WAY_MS_MAX)).await;
        }
        Ok(version)
    }

    /// Waits until no other change of this queue is under way in this process.
    async fn turn(&self, queue: &str) -> Result<OwnedMutexGuard<()>, CommitError> {
        timeout(TURN_WITHIN, self.queue(queue).lock_owned()).await.map_err(|_elapsed| CommitError::Busy)
    }

    fn queue(&self, name: &str) -> Arc<Mutex<()>> {
        let mut queues = self.queues.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(queue) = queues.get(name) {
            return Arc::clone(queue);
        }
        queues.retain(|_, queue| Arc::strong_count(queue) > 1);
        Arc::clone(queues.entry(name.to_owned()).or_default())
    }

    /// Commits, and finds out what became of it when that is not told at once. `None`: somebody else was first.
    async fn commit(&self, commit: Commit) -> Result<Option<Version>, CommitError> {
        let mut outcome = self.store.commit(commit.clone()).await;
        for resends in 1..=RESENDS_MAX {
            if !matches!(&outcome, Err(error) if error.may_have_happened()) {
                break;
            }
            sleep(Duration::from_millis(20) * resends).await;
            // Any other answer is one to this attempt alone.
            if let answer @ (Ok(_) | Err(StoreError::Conflict(_))) = self.store.commit(commit.clone()).await {
                outcome = answer;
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
