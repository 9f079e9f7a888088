//! Work in another service that must be done even if this process dies.
//!
//! No commit spans services, so the work is stored as a record, and any process finishes it from there.
//!
//! - A change [schedules](Cleanups::schedule) a task in its own commit, such as the deletion of a port.
//! - A creation that needs something in another service first [begins](Cleanups::begin) with a record of how to
//!   undo that. Its commit [deletes the record](Pending::complete). Before a process undoes the creation, it
//!   marks the record, so that the commit can no longer succeed.
//!
//! A task may run more than once, and on several nodes at a time. It must therefore check the current records: the
//! task that deletes an image's data does nothing if the image exists.

mod worker;

use std::{
    collections::BTreeSet,
    fmt::Debug,
    marker::PhantomData,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use metadata_store::{
    Commit, Compare, Entity, LazyStore, MetadataStore as _, Scan, StoreError, Version, Write, encode,
};
use parking_lot::Mutex;
use photon_runtime::errors::chain;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use tonic::{Code, Status};
use uuid::Uuid;

use crate::{CommitError, Stored, Transaction, code, read, scan_all};

/// How often a creation rewrites its record, to show that its process is alive.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// How long a request waits for a task before it leaves it to the background.
const INLINE_TIMEOUT: Duration = Duration::from_secs(5);
/// A project with this many records cannot begin a creation.
const RECORDS_MAX: usize = 1_000;

/// A service's description of work in another service. Its serialized form is stored.
pub trait CleanupTask:
    Debug + Clone + PartialEq + Serialize + DeserializeOwned + Send + Sync + 'static
{
}

/// Performs a service's tasks.
pub trait Cleaner<T>: Sync {
    /// Performs one task. After an error, it is repeated.
    fn clean(&self, project: &str, task: &T) -> impl Future<Output = Result<(), Status>> + Send;
}

/// The stored form of a task, under `PREFIX/PROJECT/ID`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct CleanupRecord<T> {
    /// The resource that the task concerns, such as `instance web`. May be empty.
    subject: String,
    state: State,
    task: T,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum State {
    /// The creation is in progress.
    Running,
    /// The task must be done.
    Due,
    /// Like `Due`, but requests of the creation may still arrive at the other service. The task is done twice.
    Interrupted,
}

impl<T: CleanupTask> Entity for CleanupRecord<T> {
    const KIND: &'static str = "Cleanup";
    const SCHEMA: u32 = 1;
}

/// A service's stored tasks. Clones share their state.
#[derive(Debug, Clone)]
pub struct Cleanups<T> {
    store: LazyStore,
    prefix: &'static str,
    /// The creations in progress in this process.
    running: Arc<Mutex<BTreeSet<Uuid>>>,
    tasks: PhantomData<T>,
}

/// Identifies a task that a commit stores.
#[derive(Debug, Clone)]
pub struct Scheduled {
    key: String,
}

/// A creation in progress. If it is dropped without [`Cleanups::end`], it is undone after 30 seconds.
#[derive(Debug)]
pub struct Pending<T> {
    id: Uuid,
    project: String,
    key: String,
    record: CleanupRecord<T>,
    /// Whether a transaction has staged the record's deletion.
    is_completed: AtomicBool,
    running: Arc<Mutex<BTreeSet<Uuid>>>,
    heartbeat: Option<AbortOnDropHandle<()>>,
}

impl<T> Drop for Pending<T> {
    fn drop(&mut self) {
        self.running.lock().remove(&self.id);
    }
}

impl<T: CleanupTask> Pending<T> {
    /// Makes `transaction` the one that completes the creation, so that its task is never done.
    ///
    /// # Errors
    /// [`CommitError::Contended`] if another process has begun to undo the creation.
    pub async fn complete(&self, transaction: &mut Transaction<'_>) -> Result<(), CommitError> {
        let stored = transaction.peek::<CleanupRecord<T>>(&self.key).await?;
        let running = stored.filter(|(_, record)| record.state == State::Running);
        let (version, _) = running.ok_or(CommitError::Contended)?;
        transaction.delete(self.key.clone(), version);
        self.is_completed.store(true, Ordering::Relaxed);
        Ok(())
    }
}

impl<T: CleanupTask> Cleanups<T> {
    /// Keeps the tasks under `prefix`, which ends with a slash.
    pub fn new(store: LazyStore, prefix: &'static str) -> Self {
        Self { store, prefix, running: Arc::default(), tasks: PhantomData }
    }

    fn key(&self, project: &str, id: Uuid) -> String {
        format!("{}{project}/{id}", self.prefix)
    }

    /// Stores a task with the writes of `transaction`. `subject` is as for [`Self::begin`].
    ///
    /// # Errors
    /// If the task cannot be encoded.
    pub fn schedule(
        &self,
        transaction: &mut Transaction<'_>,
        project: &str,
        subject: &str,
        task: T,
    ) -> Result<Scheduled, CommitError> {
        let key = self.key(project, Uuid::now_v7());
        let record = CleanupRecord { subject: subject.to_owned(), state: State::Due, task };
        transaction.put_unchecked(key.clone(), &record)?;
        Ok(Scheduled { key })
    }

    /// Does committed tasks now. Those that fail or take long are left to [`Self::run`].
    pub async fn finish(&self, cleaner: &impl Cleaner<T>, project: &str, tasks: &[Scheduled]) {
        let finish_all = async {
            for Scheduled { key } in tasks {
                let stored = read::<CleanupRecord<T>>(&self.store, key).await.map_err(to_status)?;
                let Some((version, record)) = stored else { continue };
                cleaner.clean(project, &record.task).await?;
                self.write(key, version, None).await.map_err(to_status)?;
            }
            Ok(())
        };
        try_briefly(finish_all).await;
    }

    /// Begins a creation that `task` would undo.
    ///
    /// `subject` names the new resource, unless it is empty. Tasks that an earlier resource or an interrupted
    /// creation of that name has left are done first, so that its addresses are free again.
    ///
    /// # Errors
    /// If the store fails, or the project has too many unfinished tasks.
    pub async fn begin(
        &self,
        cleaner: &impl Cleaner<T>,
        project: &str,
        subject: &str,
        task: T,
    ) -> Result<Pending<T>, Status> {
        let earlier = self.list(&format!("{}{project}/", self.prefix)).await.map_err(to_status)?;
        if earlier.len() >= RECORDS_MAX {
            return Err(Status::unavailable(format!(
                "{RECORDS_MAX} changes of the project wait for another service; see `photon doctor`"
            )));
        }
        for stored in earlier {
            let is_own = self.running.lock().contains(&stored.id);
            if !subject.is_empty() && stored.record.subject == subject && !is_own {
                try_briefly(self.take_over(cleaner, stored)).await;
            }
        }
        let id = Uuid::now_v7();
        let key = self.key(project, id);
        let record = CleanupRecord { subject: subject.to_owned(), state: State::Running, task };
        self.running.lock().insert(id);
        #[expect(clippy::disallowed_methods, reason = "aborted when the creation ends or is dropped")]
        let heartbeat = tokio::spawn(self.clone().keep_alive(key.clone()));
        let pending = Pending {
            id,
            project: project.to_owned(),
            key,
            record,
            is_completed: AtomicBool::new(false),
            running: Arc::clone(&self.running),
            heartbeat: Some(AbortOnDropHandle::new(heartbeat)),
        };
        let written = self.write(&pending.key, Version::ABSENT, Some(&pending.record)).await;
        // Nothing has been created yet, whatever the outcome of this write.
        written.map_err(|error| match to_status(error) {
            status if status.code() == Code::DeadlineExceeded => Status::unavailable(status.message()),
            status => status,
        })?;
        Ok(pending)
    }

    /// Ends a creation, and undoes it unless it was completed. `failure` is the code of its error.
    pub async fn end(&self, cleaner: &impl Cleaner<T>, mut pending: Pending<T>, failure: Option<Code>) {
        pending.heartbeat = None;
        // A transaction that staged the completion may have conflicted, and then succeeded without it.
        if failure.is_none()
            && pending.is_completed.load(Ordering::Relaxed)
            && matches!(self.store.get(&pending.key, Version::ABSENT).await, Ok(None) | Err(_))
        {
            return;
        }
        let may_be_in_flight = matches!(
            failure,
            Some(Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Unknown)
        );
        let undo = async {
            let state = if may_be_in_flight { State::Interrupted } else { State::Due };
            let version = self.mark(&pending, state).await.map_err(to_status)?;
            if !may_be_in_flight {
                cleaner.clean(&pending.project, &pending.record.task).await?;
                self.write(&pending.key, version, None).await.map_err(to_status)?;
            }
            Ok(())
        };
        try_briefly(undo).await;
    }

    /// Whether any process is working on a creation that `task` would undo.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn is_running(&self, project: &str, task: &T) -> Result<bool, StoreError> {
        let records = self.list(&format!("{}{project}/", self.prefix)).await?;
        Ok(records.iter().any(|stored| stored.record.state == State::Running && stored.record.task == *task))
    }

    /// Sets the state of a creation's record. Restores the record if another process has already undone the
    /// creation, because more may have been created since.
    async fn mark(&self, pending: &Pending<T>, state: State) -> Result<Version, StoreError> {
        let record = CleanupRecord { state, ..pending.record.clone() };
        loop {
            let stored = read::<CleanupRecord<T>>(&self.store, &pending.key).await?;
            let version = stored.map_or(Version::ABSENT, |(version, _)| version);
            match self.write(&pending.key, version, Some(&record)).await {
                Err(StoreError::Conflict(_)) => {}
                result => return result,
            }
        }
    }

    async fn take_over(
        &self,
        cleaner: &impl Cleaner<T>,
        stored: Stored<CleanupRecord<T>>,
    ) -> Result<(), Status> {
        if stored.record.state == State::Running {
            self.interrupt(&stored).await.map_err(to_status)?;
        }
        cleaner.clean(&stored.project, &stored.record.task).await
    }

    /// Keeps a creation from being completed.
    async fn interrupt(&self, stored: &Stored<CleanupRecord<T>>) -> Result<Version, StoreError> {
        let record = CleanupRecord { state: State::Interrupted, ..stored.record.clone() };
        self.write(&self.key(&stored.project, stored.id), stored.version, Some(&record)).await
    }

    async fn keep_alive(self, key: String) {
        loop {
            sleep(HEARTBEAT_INTERVAL).await;
            if let Ok(Some((version, record))) = read::<CleanupRecord<T>>(&self.store, &key).await
                && record.state == State::Running
                && let Err(error) = self.write(&key, version, Some(&record)).await
            {
                tracing::debug!(key, error = %chain(&error), "could not renew the record of a creation");
            }
        }
    }

    /// Replaces a record that has `version`, or deletes it.
    async fn write(
        &self,
        key: &str,
        version: Version,
        record: Option<&CleanupRecord<T>>,
    ) -> Result<Version, StoreError> {
        let key = key.to_owned();
        let compares = vec![Compare { key: key.clone(), version }];
        let write = match record {
            Some(record) => Write::Put { key, value: encode(record)? },
            None => Write::Delete { key },
        };
        self.store.commit(Commit { compares, writes: vec![write], ..Commit::default() }).await
    }

    /// Skips the tasks that only a newer release knows.
    async fn list(&self, prefix: &str) -> Result<Vec<Stored<CleanupRecord<T>>>, StoreError> {
        let records =
            scan_all(&self.store, &Scan::under(prefix), |record| Ok(Stored::read(record).ok())).await?;
        Ok(records.into_iter().flatten().collect())
    }
}

async fn try_briefly(work: impl Future<Output = Result<(), Status>>) {
    if let Ok(Err(status)) = timeout(INLINE_TIMEOUT, work).await {
        tracing::debug!(error = status.message(), "a cleanup is left to the background");
    }
}

#[expect(clippy::needless_pass_by_value, reason = "passed to `map_err`")]
fn to_status(error: StoreError) -> Status {
    Status::new(code(&error), chain(&error).to_string())
}

#[cfg(test)]
mod tests;
