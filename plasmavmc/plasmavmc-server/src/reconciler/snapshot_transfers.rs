//! Copies an instance's snapshots to its replicas, in the background.
//!
//! The other node stages them in a new file. A replica that it has stays in use until the worker commits the
//! transfer, so a failed one costs nothing.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    task::JoinSet,
};
use tonic::Status;
use uuid::Uuid;

use super::replication::{TransferState, required_snapshots};
use crate::{plan::Instance, progress::percent, replicas::VolumeSender};

/// Bounds on the delay after a failure, for a replica that is in sync.
const RETRY_DELAY_MIN: Duration = Duration::from_secs(15);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(3_600);

/// The transfers of one instance, by disk.
#[derive(Debug, Default)]
pub(super) struct SnapshotTransfers(Mutex<BTreeMap<Uuid, Attempts>>);

#[derive(Debug, Default)]
struct Attempts {
    current: Option<Transfer>,
    /// The number of consecutive failures, and the time of the last.
    failures: Option<(u32, Instant)>,
    /// The last failure, until it has been reported.
    error: Option<String>,
}

#[derive(Debug)]
struct Transfer {
    node: String,
    snapshots: BTreeSet<Uuid>,
    /// Whether neither the disk's protection nor a move waits for the transfer.
    is_optional: bool,
    percent: Arc<AtomicU8>,
    phase: Phase,
}

#[derive(Debug)]
enum Phase {
    Sending(JoinSet<Result<Box<Connection>, Status>>),
    Staged(Box<Connection>),
}

#[derive(Debug)]
struct Connection {
    sender: VolumeSender,
    _permit: Option<OwnedSemaphorePermit>,
}

/// A transfer whose data has been sent.
#[derive(Debug)]
pub(super) struct StagedTransfer {
    pub(super) node: String,
    pub(super) snapshots: BTreeSet<Uuid>,
    pub(super) sender: VolumeSender,
}

impl SnapshotTransfers {
    /// Starts a disk's transfer. With a `slot`, it is optional, and waits for its turn on this node.
    pub(super) fn start(
        &self,
        disk: Uuid,
        node: &str,
        snapshots: BTreeSet<Uuid>,
        sender: impl Future<Output = Result<VolumeSender, Status>> + Send + 'static,
        slot: Option<Arc<Semaphore>>,
    ) {
        let is_optional = slot.is_some();
        let connection = async move {
            let mut permit = None;
            if let Some(slot) = slot {
                permit = slot.acquire_owned().await.ok();
            }
            Ok(Box::new(Connection { sender: sender.await?, _permit: permit }))
        };
        let percent = Arc::default();
        let phase = send(connection, &snapshots, &percent);
        let transfer = Transfer { node: node.to_owned(), snapshots, is_optional, percent, phase };
        self.0.lock().entry(disk).or_default().current = Some(transfer);
    }

    /// Returns the state of each disk's transfer. Cancels the outdated ones, and adds new snapshots to the others.
    /// `instance` is `None` unless it has a guest.
    pub(super) fn poll(
        &self,
        instance: Option<&Instance>,
        is_in_sync: impl Fn(Uuid) -> bool,
    ) -> BTreeMap<Uuid, TransferState> {
        let mut disks = self.0.lock();
        let Some(instance) = instance else {
            disks.clear();
            return BTreeMap::new();
        };
        let record = instance.record();
        disks.retain(|id, _| record.disks.iter().any(|disk| disk.volume == *id));
        for (disk, attempts) in disks.iter_mut() {
            let Some(transfer) = attempts.current.take() else { continue };
            let required = required_snapshots(instance, *disk);
            let replica_node = instance.volumes.get(disk).and_then(|volume| volume.twin.as_ref());
            let is_in_the_way = transfer.is_optional
                && matches!(transfer.phase, Phase::Sending(_))
                && (record.destination.is_some() || !is_in_sync(*disk));
            // A deleted snapshot's clusters can be reused while they are read.
            if is_in_the_way
                || replica_node != Some(&transfer.node)
                || !transfer.snapshots.is_subset(&required)
            {
                continue;
            }
            match transfer.advance(required) {
                Ok(transfer) => attempts.current = Some(transfer),
                Err(status) => attempts.fail(*disk, &status),
            }
        }
        disks.iter().filter_map(|(disk, attempts)| Some((*disk, attempts.state()?))).collect()
    }

    /// Removes a disk's transfer if it is staged. The caller reports the outcome with [`Self::finish`].
    pub(super) fn take_staged(&self, disk: Uuid) -> Option<StagedTransfer> {
        let Transfer { node, snapshots, phase, .. } = self.0.lock().get_mut(&disk)?.current.take()?;
        let Phase::Staged(connection) = phase else { return None };
        Some(StagedTransfer { node, snapshots, sender: connection.sender })
    }

    pub(super) fn finish(&self, disk: Uuid, result: &Result<(), Status>) {
        let mut disks = self.0.lock();
        match result {
            Ok(()) => drop(disks.remove(&disk)),
            Err(status) => disks.entry(disk).or_default().fail(disk, status),
        }
    }

    /// Returns the reason of a disk's last failure, once.
    pub(super) fn take_error(&self, disk: Uuid) -> Option<String> {
        self.0.lock().get_mut(&disk)?.error.take()
    }

    pub(super) fn failure_count(&self, disk: Uuid) -> u32 {
        self.0.lock().get(&disk).and_then(|attempts| attempts.failures).map_or(0, |(count, _)| count)
    }
}

impl Attempts {
    fn fail(&mut self, disk: Uuid, status: &Status) {
        tracing::warn!(volume = %disk, why = status.message(), "could not copy snapshots to a replica");
        self.failures = Some((self.failures.map_or(1, |(count, _)| count.saturating_add(1)), Instant::now()));
        self.error = Some(format!("its snapshots cannot be copied: {}", status.message()));
    }

    fn state(&self) -> Option<TransferState> {
        match &self.current {
            Some(Transfer { phase: Phase::Staged(_), .. }) => Some(TransferState::Staged),
            Some(transfer) => Some(TransferState::Sending(transfer.percent.load(Ordering::Relaxed))),
            None => {
                let (count, failed_at) = self.failures?;
                let delay =
                    RETRY_DELAY_MIN.saturating_mul(2_u32.saturating_pow(count - 1)).min(RETRY_DELAY_MAX);
                (failed_at.elapsed() < delay).then_some(TransferState::RecentlyFailed)
            }
        }
    }
}

impl Transfer {
    fn advance(self, required: BTreeSet<Uuid>) -> Result<Self, Status> {
        let mut connection = match self.phase {
            Phase::Sending(mut task) => match task.try_join_next() {
                Some(result) => result.map_err(io::Error::from)??,
                None => return Ok(Self { phase: Phase::Sending(task), ..self }),
            },
            Phase::Staged(connection) => connection,
        };
        connection.sender.check()?;
        let added = &required - &self.snapshots;
        if added.is_empty() {
            return Ok(Self { phase: Phase::Staged(connection), ..self });
        }
        let phase = send(async { Ok(connection) }, &added, &self.percent);
        Ok(Self { phase, snapshots: required, ..self })
    }
}

/// Sends snapshots in the order of their IDs, which is that of their creation.
fn send(
    connection: impl Future<Output = Result<Box<Connection>, Status>> + Send + 'static,
    snapshots: &BTreeSet<Uuid>,
    progress: &Arc<AtomicU8>,
) -> Phase {
    let states: Vec<_> = snapshots.iter().copied().map(Some).collect();
    let progress = Arc::clone(progress);
    let mut task = JoinSet::new();
    task.spawn(async move {
        let mut connection = connection.await?;
        let report = |done, total| progress.store(percent(done, total), Ordering::Relaxed);
        connection.sender.send_states(&states, &report).await?;
        Ok(connection)
    });
    Phase::Sending(task)
}
