//! Finishes stored tasks in the background. Every process does this, so no leader is needed.
//!
//! Waits are counted in passes that have read the store. A wrong clock or an outage of the store therefore never
//! makes a creation look abandoned.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::{StreamExt as _, stream};
use metadata_store::{Follow, Update, Version};
use photon_runtime::{Condition, next_tick};
use tokio::{sync::Notify, time::timeout};
use tonic::Status;
use uuid::Uuid;

use super::{Cleaner, CleanupRecord, CleanupTask, Cleanups, State, to_status};
use crate::Stored;

const PASS_INTERVAL: Duration = Duration::from_secs(1);
/// A creation whose record stays unchanged for this many passes has lost its process.
pub(super) const ABANDONED_PASSES: u32 = 30;
/// The wait before an interrupted creation is undone again. It exceeds the timeout of calls between services.
pub(super) const REPEAT_PASSES: u32 = 15;
const BACKOFF_PASSES_MAX: u32 = 15;
/// A task that has failed this often is reported to the operator.
pub(super) const WARNING_FAILURES: u32 = 10;
const TASK_TIMEOUT: Duration = Duration::from_secs(30);
const CONCURRENCY: usize = 8;

/// This process's experience with one version of a record.
#[derive(Debug, Default)]
struct Attempts {
    version: Version,
    /// The passes to skip before the next attempt.
    wait: u32,
    failures: u32,
    last_error: String,
    has_succeeded: bool,
}

/// The attempts by record ID.
#[derive(Debug, Default)]
pub(super) struct Progress(BTreeMap<Uuid, Attempts>);

impl<T: CleanupTask> Cleanups<T> {
    /// Finishes the tasks of all processes. Never returns. Tasks that keep failing become a warning of `notice`.
    pub async fn run(&self, cleaner: &impl Cleaner<T>, notice: Condition) {
        let changed = Notify::new();
        let watch = async {
            let mut follow = Follow::new(Arc::new(self.store.clone()), self.prefix);
            loop {
                match follow.next().await {
                    Update::Page(page) if !page.records.is_empty() => changed.notify_one(),
                    Update::Revision(revision) if !revision.events.is_empty() => changed.notify_one(),
                    _ => {}
                }
            }
        };
        let work = async {
            let mut progress = Progress::default();
            loop {
                changed.notified().await;
                next_tick(PASS_INTERVAL).await;
                if self.pass(cleaner, &mut progress, &notice).await {
                    changed.notify_one();
                }
            }
        };
        tokio::select! {
            () = watch => {}
            () = work => {}
        }
    }

    /// Attempts the tasks whose wait is over. Returns whether another pass is needed.
    pub(super) async fn pass(
        &self,
        cleaner: &impl Cleaner<T>,
        progress: &mut Progress,
        notice: &Condition,
    ) -> bool {
        let Ok(records) = self.list(self.prefix).await else {
            // Creations could not renew their records either.
            progress.0.clear();
            return true;
        };
        let mut attempts = Vec::new();
        for stored in &records {
            let known = progress.0.remove(&stored.id).filter(|attempts| attempts.version == stored.version);
            let wait = if stored.record.state == State::Running { ABANDONED_PASSES } else { 0 };
            let known =
                known.unwrap_or_else(|| Attempts { version: stored.version, wait, ..Attempts::default() });
            attempts.push(self.advance(cleaner, stored, known));
        }
        let attempts: Vec<Attempts> = stream::iter(attempts).buffered(CONCURRENCY).collect().await;
        report(&records, &attempts, notice);
        progress.0 = records.iter().map(|stored| stored.id).zip(attempts).collect();
        !records.is_empty()
    }

    async fn advance(
        &self,
        cleaner: &impl Cleaner<T>,
        stored: &Stored<CleanupRecord<T>>,
        mut attempts: Attempts,
    ) -> Attempts {
        if attempts.wait > 0 {
            attempts.wait -= 1;
            return attempts;
        }
        let result = timeout(TASK_TIMEOUT, self.attempt(cleaner, stored, &mut attempts)).await;
        match result.unwrap_or_else(|_elapsed| Err(Status::deadline_exceeded("timed out"))) {
            Ok(()) => attempts.failures = 0,
            Err(status) => {
                attempts.failures += 1;
                attempts.wait = (attempts.failures * 2).min(BACKOFF_PASSES_MAX);
                status.message().clone_into(&mut attempts.last_error);
                tracing::debug!(task = ?stored.record.task, error = status.message(), "a cleanup failed");
            }
        }
        attempts
    }

    async fn attempt(
        &self,
        cleaner: &impl Cleaner<T>,
        stored: &Stored<CleanupRecord<T>>,
        attempts: &mut Attempts,
    ) -> Result<(), Status> {
        let CleanupRecord { subject, state, task } = &stored.record;
        if *state == State::Running {
            if !self.running.lock().contains(&stored.id) {
                self.interrupt(stored).await.map_err(to_status)?;
                tracing::info!(subject, ?task, "undoing a creation that was interrupted");
            }
            return Ok(());
        }
        cleaner.clean(&stored.project, task).await?;
        if *state == State::Interrupted && !attempts.has_succeeded {
            attempts.has_succeeded = true;
            attempts.wait = REPEAT_PASSES;
            return Ok(());
        }
        let key = self.key(&stored.project, stored.id);
        self.write(&key, stored.version, None).await.map(drop).map_err(to_status)
    }
}

fn report<T: CleanupTask>(records: &[Stored<CleanupRecord<T>>], attempts: &[Attempts], notice: &Condition) {
    let mut failing =
        records.iter().zip(attempts).filter(|(_, attempts)| attempts.failures >= WARNING_FAILURES);
    let Some((Stored { record, .. }, first)) = failing.next() else { return notice.ok() };
    let subject =
        if record.subject.is_empty() { format!("{:?}", record.task) } else { record.subject.clone() };
    let others = match failing.count() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    notice.warn(
        format!("cannot clean up after {subject}{others}: {}", first.last_error),
        "repair the other service; the cleanup then finishes by itself",
    );
}
