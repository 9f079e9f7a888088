//! Adapts a [`StateMachine`] to openraft.
//!
//! Committed entries are applied in batches on a thread that may block, while the Raft core continues to
//! append. A snapshot is a handle to a consistent view, not a copy. It is returned only after its contents
//! have been flushed, because openraft purges the log up to it.

mod applier;
mod deferral;
pub(crate) mod spool;
pub(crate) mod stand_in;

use std::{
    io,
    path::Path,
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::{FutureExt as _, Stream, StreamExt as _};
use openraft::{
    RaftSnapshotBuilder,
    entry::RaftEntry as _,
    storage::{ApplyResponder, EntryResponder, RaftStateMachine},
};
use tokio::sync::{Notify, watch};

use self::{
    applier::Applier,
    deferral::Deferral,
    spool::{Sealed, Spool},
};
use crate::{
    codec::{HostState, invalid},
    entry::Entry,
    error::ProposeError,
    fatal::{FatalError, FatalHook},
    log::region::RegionLog,
    metrics::Metrics,
    planted::{self, Bug},
    simulation,
    state_machine::{CommandEntry, SnapshotReader, SnapshotWriter, StateMachine},
    types::{LogId, Snapshot, SnapshotMeta, StoredMembership, TypeConfig, position},
};

/// A batch is closed once its entries reach this size.
const APPLY_BYTES_MAX: usize = 1 << 20;
/// Maximum number of entries applied in one batch.
const APPLY_ENTRIES_MAX: usize = 1024;
/// Delay before retrying a flush that hit a full disk.
const FLUSH_RETRY_DELAY: Duration = Duration::from_millis(200);
/// Size of the snapshot chunks requested from the state machine.
pub(crate) const SNAPSHOT_CHUNK_BYTES: usize = 1 << 20;

/// The snapshot handle that is passed through openraft.
#[derive(Debug)]
pub(crate) enum SnapshotData {
    /// A view of this node's state machine.
    View(Box<dyn SnapshotReader>),
    /// Chunks that a peer has sent.
    Received(Spool),
}

/// A state machine and its Raft bookkeeping, shared by all clones of a [`StateMachineAdapter`].
#[derive(Debug)]
pub(crate) struct Shared {
    region_id: u64,
    inner: Arc<dyn StateMachine>,
    applier: Applier,
    state: Mutex<HostState>,
    applied: watch::Sender<u64>,
    deferral: Deferral,
    /// The log and this node's ID. Entries are not deferred before they are set.
    replica: OnceLock<(Arc<RegionLog>, u64)>,
    /// Bytes of log applied since the last checkpoint.
    unflushed_bytes: AtomicU64,
    checkpoint_bytes: u64,
    pub(crate) checkpoint_due: Notify,
    is_installing: AtomicBool,
    shutting_down: AtomicBool,
    fatal: FatalHook,
    metrics: Metrics,
}

/// The state machine of one region as openraft sees it.
#[derive(Clone, Debug)]
pub(crate) struct StateMachineAdapter(pub(crate) Arc<Shared>);

/// Completes a snapshot installation that a previous process left unfinished. Blocks.
pub(crate) fn finish_installation(spools: &Path, region_id: u64, inner: &dyn StateMachine) -> io::Result<()> {
    let Some(sealed) = Sealed::find(spools, region_id)? else { return Ok(()) };
    if sealed.is_ahead_of(inner.applied()?.index) && !planted::has(Bug::ForgetInstallation) {
        tracing::info!(region_id, "resuming an interrupted snapshot installation");
        sealed.install(inner)?;
    }
    sealed.delete();
    Ok(())
}

impl StateMachineAdapter {
    /// Wraps a state machine and reads its applied position. Blocks.
    pub(crate) fn open(
        region_id: u64,
        inner: Arc<dyn StateMachine>,
        checkpoint_bytes: u64,
        fatal: FatalHook,
        metrics: Metrics,
    ) -> io::Result<Self> {
        let state = HostState::from_applied(&inner.applied()?)?;
        let (applied, _) = watch::channel(position(state.last_applied.as_ref()));
        Ok(Self(Arc::new(Shared {
            region_id,
            inner,
            applier: Applier::start(region_id)?,
            state: Mutex::new(state),
            applied,
            deferral: Deferral::default(),
            replica: OnceLock::new(),
            unflushed_bytes: AtomicU64::new(0),
            checkpoint_bytes,
            checkpoint_due: Notify::new(),
            is_installing: AtomicBool::new(false),
            shutting_down: AtomicBool::new(false),
            fatal,
            metrics,
        })))
    }
}

impl Shared {
    pub(crate) fn watch_applied(&self) -> watch::Receiver<u64> {
        self.applied.subscribe()
    }

    /// Waits until `index` is applied.
    pub(crate) async fn wait_until_applied(&self, index: u64) {
        if *self.applied.borrow() < index {
            self.deferral.require(index);
            // This cannot fail, because `self` owns the sender.
            drop(self.watch_applied().wait_for(|applied| *applied >= index).await);
        }
    }

    /// From now on, node `node_id` may defer the entries of `log` while it follows another leader.
    pub(crate) fn allow_deferral(&self, log: Arc<RegionLog>, node_id: u64) {
        self.replica.get_or_init(|| (log, node_id));
    }

    /// Pauses after an `apply` if no caller waits for the next one; see [`deferral`].
    async fn pause_if_unobserved(&self) {
        let Some((log, node_id)) = self.replica.get() else { return };
        let is_follower = log.vote().is_some_and(|vote| vote.leader_id.node_id != *node_id);
        if is_follower && !self.inner.is_watched() {
            let applied = *self.applied.borrow();
            self.deferral.pause(applied, log.committed_position()).await;
        }
    }

    /// Runs the state machine's admission check on a forwarded command.
    pub(crate) fn admit(&self, command: &[u8]) -> Result<(), ProposeError> {
        self.inner.admit(command)
    }

    pub(crate) fn command_after_loss(&self) -> Option<bytes::Bytes> {
        self.inner.command_after_loss()
    }

    pub(crate) fn is_installing(&self) -> bool {
        self.is_installing.load(Ordering::Acquire)
    }

    pub(crate) fn flushed_index(&self) -> u64 {
        self.inner.flushed_index()
    }

    pub(crate) fn last_applied(&self) -> Option<LogId> {
        self.state().last_applied
    }

    /// The last applied log ID, if `node` is the only member (learners included) as of that entry.
    pub(crate) fn last_applied_if_sole_member(&self, node: u64) -> Option<LogId> {
        let state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.last_applied.filter(|_| state.membership.nodes().map(|(id, _)| *id).eq([node]))
    }

    pub(crate) fn state(&self) -> HostState {
        self.state.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Whether a committed membership that is newer than `log_end`, the node's last log ID, excludes `node`.
    pub(crate) fn has_removed(&self, node: u64, log_end: Option<LogId>) -> bool {
        let membership = self.state().membership;
        *membership.log_id() > log_end && membership.get_node(&node).is_none()
    }

    fn advance(&self, state: HostState) {
        let index = position(state.last_applied.as_ref());
        *self.state.lock().unwrap_or_else(PoisonError::into_inner) = state;
        self.applied.send_replace(index);
    }

    /// Fails the flushes that are waiting for disk space.
    pub(crate) fn cancel_space_waits(&self) {
        self.shutting_down.store(true, Ordering::Relaxed);
    }

    /// Returns a fully flushed snapshot, retrying while the disk is full.
    pub(crate) async fn flushed_snapshot(self: &Arc<Self>) -> io::Result<Snapshot> {
        let mut warned = false;
        loop {
            if let Some(view) = self.blocking(|shared| none_if_disk_full(shared.flushed_view())).await? {
                return Ok(view);
            }
            if self.shutting_down.load(Ordering::Relaxed) {
                return Err(io::ErrorKind::StorageFull.into());
            }
            if !std::mem::replace(&mut warned, true) {
                tracing::warn!(region_id = self.region_id, "the disk is full; the state is flushed later");
            }
            tokio::time::sleep(FLUSH_RETRY_DELAY).await;
        }
    }

    /// Reports a state machine error to the fatal hook, unless it is a full disk during shutdown.
    fn fail(&self, error: io::Error) -> io::Error {
        if error.kind() == io::ErrorKind::StorageFull && self.shutting_down.load(Ordering::Relaxed) {
            return error;
        }
        let copy = io::Error::new(error.kind(), error.to_string());
        self.fatal.trip(&FatalError::StateMachine { region_id: self.region_id, source: copy });
        error
    }

    /// Runs a blocking call of the state machine.
    async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        call: impl FnOnce(&Self) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let shared = Arc::clone(self);
        match simulation::blocking(move || call(&shared)).await {
            Ok(result) => result.map_err(|error| self.fail(error)),
            // The runtime is shutting down and cancelled the call.
            Err(error) if error.is_cancelled() => Err(io::Error::other(error)),
            Err(error) => Err(self.fail(io::Error::other(error))),
        }
    }

    async fn apply(self: &Arc<Self>, batch: Batch) -> io::Result<()> {
        let Batch { state, commands, responders, bytes } = batch;
        let count = commands.len();
        let applied = state.to_applied();
        let shared = Arc::clone(self);
        let apply_future = self.applier.run(move || shared.inner.apply(commands, applied));
        let responses =
            apply_future.await.map_err(io::Error::other).flatten().map_err(|error| self.fail(error))?;
        if responses.len() != count {
            return Err(self.fail(invalid("the state machine did not return one response per entry")));
        }
        self.advance(state);
        self.metrics.apply_batches.inc();
        self.metrics.applied_entries.inc_by(count as u64);
        for (responder, response) in responders.into_iter().zip(responses) {
            if let Some(responder) = responder {
                responder.send(response);
            }
        }
        self.add_unflushed_bytes(bytes as u64);
        Ok(())
    }

    fn add_unflushed_bytes(&self, bytes: u64) {
        let before = self.unflushed_bytes.fetch_add(bytes, Ordering::Relaxed);
        if before < self.checkpoint_bytes && before + bytes >= self.checkpoint_bytes {
            self.checkpoint_due.notify_one();
        }
    }

    /// Takes a snapshot and ensures that its contents are flushed. Blocks.
    fn flushed_view(&self) -> io::Result<Snapshot> {
        self.unflushed_bytes.store(0, Ordering::Relaxed);
        let view = self.inner.snapshot()?;
        let applied = view.applied();
        let flush_enabled = !planted::has(Bug::PurgeBeforeFlush);
        if flush_enabled && self.inner.flushed_index() < applied.index && self.inner.flush()? < applied.index
        {
            return Err(invalid("the flush did not persist all previously applied entries"));
        }
        let state = HostState::from_applied(&applied)?;
        let meta = SnapshotMeta { last_log_id: state.last_applied, last_membership: state.membership };
        Ok(Snapshot { meta, snapshot: SnapshotData::View(view) })
    }

    /// Replaces the state machine's data. Blocks.
    fn install(&self, state: &HostState, data: SnapshotData) -> io::Result<()> {
        match data {
            SnapshotData::View(view) => {
                let mut writer = self.inner.install()?;
                copy_view(&*view, &mut *writer)?;
                writer.finish(state.to_applied())
            }
            SnapshotData::Received(spool) => {
                let sealed = self.seal(spool, state)?;
                sealed.install(&*self.inner)?;
                sealed.delete();
                Ok(())
            }
        }
    }

    /// Makes a received snapshot durable until it is installed, retrying while the disk is full.
    fn seal(&self, mut spool: Spool, state: &HostState) -> io::Result<Sealed> {
        loop {
            match spool.seal(self.region_id, state) {
                Err(error)
                    if error.kind() == io::ErrorKind::StorageFull
                        && !self.shutting_down.load(Ordering::Relaxed) =>
                {
                    std::thread::sleep(FLUSH_RETRY_DELAY);
                }
                result => return result,
            }
        }
    }
}

/// Maps a disk-full error to `None`. Such a flush has no effect and can be retried.
fn none_if_disk_full<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::StorageFull => Ok(None),
        other => other.map(Some),
    }
}

fn copy_view(view: &dyn SnapshotReader, writer: &mut dyn SnapshotWriter) -> io::Result<()> {
    let mut cursor = Some(Vec::new());
    while let Some(chunk_cursor) = cursor {
        let chunk = view.read(&chunk_cursor, SNAPSHOT_CHUNK_BYTES)?;
        writer.write(chunk.data)?;
        cursor = chunk.next;
    }
    Ok(())
}

/// Entries to apply in one call.
struct Batch {
    /// The host state after the batch.
    state: HostState,
    commands: Vec<CommandEntry>,
    responders: Vec<Option<ApplyResponder<TypeConfig>>>,
    bytes: usize,
}

impl Batch {
    fn new(state: HostState) -> Self {
        Self { state, commands: Vec::new(), responders: Vec::new(), bytes: 0 }
    }

    fn push(&mut self, entry: &Entry, responder: Option<ApplyResponder<TypeConfig>>) {
        let log_id = entry.log_id();
        if let Some(membership) = entry.get_membership() {
            self.state.membership = StoredMembership::new(Some(log_id), membership);
        }
        self.state.last_applied = Some(log_id);
        self.bytes += entry.record().len();
        self.commands.push(CommandEntry { index: position(Some(&log_id)), command: entry.command() });
        self.responders.push(responder);
    }

    fn is_at_boundary(&self, machine: &dyn StateMachine) -> bool {
        self.commands.last().is_some_and(|last| machine.ends_batch(&last.command))
    }

    fn is_full(&self) -> bool {
        self.bytes >= APPLY_BYTES_MAX || self.commands.len() >= APPLY_ENTRIES_MAX
    }
}

impl RaftStateMachine<TypeConfig> for StateMachineAdapter {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let state = self.0.state();
        Ok((state.last_applied, state.membership))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + Send,
    {
        let mut entries = entries.fuse();
        while let Some(first) = entries.next().await {
            let mut batch = Batch::new(self.0.state());
            let (entry, responder) = first?;
            batch.push(&entry, responder);
            while !batch.is_full() && !batch.is_at_boundary(&*self.0.inner) {
                let Some(Some(next)) = entries.next().now_or_never() else { break };
                let (entry, responder) = next?;
                batch.push(&entry, responder);
            }
            self.0.apply(batch).await?;
        }
        self.0.pause_if_unobserved().await;
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotData) -> io::Result<()> {
        let state = HostState { last_applied: meta.last_log_id, membership: meta.last_membership.clone() };
        let snapshot_state = state.clone();
        // A failed installation stops the replica, so the flag need not be cleared then.
        self.0.is_installing.store(true, Ordering::Release);
        self.0.blocking(move |shared| shared.install(&snapshot_state, snapshot)).await?;
        self.0.metrics.snapshots_installed.inc();
        self.0.advance(state);
        self.0.is_installing.store(false, Ordering::Release);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let view = self.0.flushed_snapshot().await?;
        Ok(view.meta.last_log_id.is_some().then_some(view))
    }
}

impl RaftSnapshotBuilder<TypeConfig> for StateMachineAdapter {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        self.0.flushed_snapshot().await
    }
}

#[cfg(test)]
mod tests;
