//! The single writer thread. It batches the queued commits into one engine write with one disk sync, and then
//! acknowledges them. Commits accumulate during the previous sync; there is no batching timer.
//!
//! After a failed write the thread rejects all further writes: the state on disk is unknown, so a retry could
//! acknowledge data that was not persisted. A restart recovers from disk.

use std::{
    io,
    sync::Arc,
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use bytes::Bytes;
use flaredb_engine::{Applied, EngineError, Entry, Region};
use flaredb_proto::v1::{
    CompactHistory, FlareRequest, Refused, flare_request::Command, flare_response::Outcome, refused::Reason,
};
use prost::Message as _;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch},
    time::{error::Elapsed, timeout_at},
};

use super::history::History;
use crate::{Cause, IdempotencyId, Namespace, StoreError, Version, wire};

/// Maximum number of queued commits.
const QUEUE_MAX: usize = 1_024;
/// Maximum total size of the commits that are queued or being written.
const QUEUE_KIB_MAX: u32 = 64 << 10;
/// Maximum size of the superseded records in history. Beyond it, the oldest are compacted regardless of age.
const HISTORY_BYTES_MAX: u64 = 1 << 30;
/// Size at which a batch is closed. Its last commit may exceed the limit.
const WRITE_BYTES_MAX: usize = 16 << 20;

/// A queued commit.
struct PendingCommit {
    command: Bytes,
    reply: oneshot::Sender<Result<Outcome, WriteFailure>>,
    _permit: OwnedSemaphorePermit,
}

#[derive(Debug, Clone)]
enum WriteFailure {
    /// The commit was in the failed write, so it may be on disk.
    InThisWrite(Arc<EngineError>),
    /// An earlier write failed, so the commit was not attempted.
    InEarlierWrite(Arc<EngineError>),
}

/// Submits commits to the writer thread. Dropping it blocks until the queue is drained.
pub(super) struct Writer {
    queue: Option<mpsc::Sender<PendingCommit>>,
    capacity: Arc<Semaphore>,
    newest: watch::Receiver<Version>,
    timeout: Duration,
    thread: Option<JoinHandle<()>>,
}

impl Writer {
    /// Starts the thread.
    pub(super) fn start(region: Region, namespace: Namespace, timeout: Duration) -> io::Result<Writer> {
        let (queue, receiver) = mpsc::channel(QUEUE_MAX);
        let revision = region.namespace(namespace.name).map_or(0, |info| info.revision);
        let (newest, newest_rx) = watch::channel(Version(revision));
        let state = WriterState {
            index: region.applied().index,
            history: History::default(),
            compact_up_to: None,
            fatal_error: None,
            region,
            namespace,
            newest,
        };
        let thread =
            thread::Builder::new().name("metadata-writer".to_owned()).spawn(|| state.run(receiver))?;
        let capacity = Arc::new(Semaphore::new(QUEUE_KIB_MAX as usize));
        Ok(Writer { queue: Some(queue), capacity, newest: newest_rx, timeout, thread: Some(thread) })
    }

    /// Subscribes to the newest durable revision.
    pub(super) fn newest(&self) -> watch::Receiver<Version> {
        self.newest.clone()
    }

    /// Applies a command that returns a revision.
    pub(super) async fn execute(
        &self,
        command: Command,
        id: Option<IdempotencyId>,
    ) -> Result<Version, StoreError> {
        match self.submit(command, id).await? {
            Outcome::Done(revision) => Ok(Version(revision)),
            Outcome::Conflicts(conflicts) => Err(wire::conflict(conflicts.conflicts)),
            Outcome::Refused(refused) => Err(rejection_error(refused)),
            Outcome::Namespace(_) => Err(unexpected_outcome()),
        }
    }

    /// Applies a command that returns the namespace.
    pub(super) async fn change_namespace(&self, command: Command) -> Result<(), StoreError> {
        match self.submit(command, None).await? {
            Outcome::Namespace(_) => Ok(()),
            Outcome::Refused(refused) => Err(rejection_error(refused)),
            _ => Err(unexpected_outcome()),
        }
    }

    /// Queues a command and waits for its outcome. Once it is queued, a timeout means that the outcome is
    /// unknown.
    async fn submit(&self, command: Command, id: Option<IdempotencyId>) -> Result<Outcome, StoreError> {
        let deadline = tokio::time::Instant::now() + self.timeout;
        let command = FlareRequest { command: Some(command) }.encode_to_vec().into();
        let queue_timeout = |_elapsed: Elapsed| StoreError::unavailable("the write queue is full");
        let outcome = timeout_at(deadline, self.enqueue(command)).await.map_err(queue_timeout)??;
        let indeterminate = |source: Cause| StoreError::Indeterminate { id: id.clone(), source };
        match timeout_at(deadline, outcome).await {
            Ok(Ok(Ok(outcome))) => Ok(outcome),
            Ok(Ok(Err(WriteFailure::InEarlierWrite(error)))) => Err(StoreError::unavailable(error)),
            Ok(Ok(Err(WriteFailure::InThisWrite(error)))) => Err(indeterminate(error.into())),
            Ok(Err(closed)) => Err(indeterminate(closed.into())),
            Err(elapsed) => Err(indeterminate(elapsed.into())),
        }
    }

    async fn enqueue(
        &self,
        command: Bytes,
    ) -> Result<oneshot::Receiver<Result<Outcome, WriteFailure>>, StoreError> {
        let kib = u32::try_from(command.len() / 1024 + 1).unwrap_or(QUEUE_KIB_MAX).min(QUEUE_KIB_MAX);
        let permit = Arc::clone(&self.capacity).acquire_many_owned(kib).await;
        let permit = permit.map_err(StoreError::unavailable)?;
        let (reply, outcome) = oneshot::channel();
        let writer_exited = || StoreError::unavailable("the writer thread has exited");
        let queue = self.queue.as_ref().ok_or_else(writer_exited)?;
        let result = queue.send(PendingCommit { command, reply, _permit: permit }).await;
        result.map(|()| outcome).map_err(|_closed| writer_exited())
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        drop(self.queue.take());
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the metadata writer thread panicked");
        }
    }
}

fn rejection_error(refused: Refused) -> StoreError {
    match refused.reason() {
        Reason::QuotaExceeded => StoreError::NoSpace { what: refused.message },
        Reason::NoSuchNamespace => StoreError::NotFound { key: refused.message },
        Reason::OutsideKeyPrefix => {
            StoreError::invalid("key", refused.message, "keys of the namespace's prefix")
        }
        reason => StoreError::invalid("commit", refused.message, format!("not {}", reason.as_str_name())),
    }
}

fn unexpected_outcome() -> StoreError {
    StoreError::corrupt("embedded store", "the outcome does not match the command")
}

/// State owned by the writer thread.
struct WriterState {
    region: Region,
    namespace: Namespace,
    /// The index of the last applied entry.
    index: u64,
    newest: watch::Sender<Version>,
    history: History,
    /// The revision up to which history is being compacted incrementally.
    compact_up_to: Option<u64>,
    fatal_error: Option<Arc<EngineError>>,
}

impl WriterState {
    fn run(mut self, mut receiver: mpsc::Receiver<PendingCommit>) {
        while let Some(first) = receiver.blocking_recv() {
            let mut bytes = first.command.len();
            let mut batch = vec![first];
            while bytes < WRITE_BYTES_MAX
                && let Ok(next) = receiver.try_recv()
            {
                bytes += next.command.len();
                batch.push(next);
            }
            self.write(batch);
            self.compact_history();
        }
    }

    fn write(&mut self, batch: Vec<PendingCommit>) {
        let (commands, replies): (Vec<_>, Vec<_>) =
            batch.into_iter().map(|pending| (pending.command, pending.reply)).unzip();
        match self.apply(&commands) {
            Ok(outcomes) => {
                self.publish();
                for (reply, outcome) in replies.into_iter().zip(outcomes) {
                    // A caller that timed out has already received `Indeterminate`.
                    let _ignored = reply.send(Ok(outcome));
                }
            }
            Err(failure) => {
                for reply in replies {
                    let _ignored = reply.send(Err(failure.clone()));
                }
            }
        }
    }

    /// Applies the commands in one engine write, which is durable on return.
    fn apply(&mut self, commands: &[Bytes]) -> Result<Vec<Outcome>, WriteFailure> {
        if let Some(error) = &self.fatal_error {
            return Err(WriteFailure::InEarlierWrite(Arc::clone(error)));
        }
        let first = self.index + 1;
        let entries: Vec<Entry<'_>> =
            (first..).zip(commands).map(|(index, command)| Entry { index, command: Some(command) }).collect();
        let index = first + entries.len() as u64 - 1;
        let result = self.region.apply(&entries, Applied { index, host: Bytes::new() });
        let outcomes = result.and_then(|responses| {
            let outcomes = responses.into_iter().map(|response| response.outcome);
            let complete: Option<Vec<Outcome>> = outcomes.collect();
            complete.ok_or(EngineError::Corrupt { what: "outcome" })
        });
        self.index = index;
        outcomes.map_err(|error| self.fail(error))
    }

    fn fail(&mut self, error: EngineError) -> WriteFailure {
        tracing::error!(
            error = &error as &dyn std::error::Error,
            "metadata write failed; further writes are rejected until a restart"
        );
        let error = Arc::new(error);
        self.fatal_error = Some(Arc::clone(&error));
        WriteFailure::InThisWrite(error)
    }

    fn publish(&self) {
        if let Some(info) = self.region.namespace(self.namespace.name) {
            self.newest.send_replace(Version(info.revision));
        }
    }

    /// Compacts part of the expired history after each write. One step removes more than a write adds.
    fn compact_history(&mut self) {
        let Some(info) = self.region.namespace(self.namespace.name) else { return };
        let now = Instant::now();
        let age_target = self.history.compaction_target(now, info.revision, info.oldest_revision);
        let surplus = info.history_bytes.saturating_sub(HISTORY_BYTES_MAX);
        let size_target = (surplus > 0).then(|| self.region.history_up_to(info.id, surplus).ok()).flatten();
        self.compact_up_to = age_target
            .max(size_target)
            .max(self.compact_up_to)
            .filter(|revision| *revision >= info.oldest_stored_revision());
        let Some(revision) = self.compact_up_to else { return };
        // Idempotency ids expire only by age: a commit may be retried after its revision is compacted.
        let ids_revision = Some(self.history.expired_revision(now));
        let compact = CompactHistory { namespace_id: info.id.0, revision, ids_revision };
        let command = FlareRequest { command: Some(Command::CompactHistory(compact)) }.encode_to_vec().into();
        if self.apply(&[command]).is_ok() {
            tracing::debug!(revision, "compacted history");
        }
    }
}
