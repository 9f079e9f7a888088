//! Receives snapshots for one region, one at a time.
//!
//! Chunks are written to a spool file. The replica changes only after the last chunk has arrived and openraft
//! accepts the snapshot. A duplicate chunk is acknowledged but not stored again, so the sender can safely
//! retry. A new transfer replaces an unfinished one. A pipelined chunk waits for the chunks before it, and stays
//! compressed in the spool.
//!
//! An installation continues even if the sender stops waiting. Other transfers are rejected meanwhile,
//! because they would need disk space for another copy. A sender that supports polling (`asks`) gets an
//! `installing` response after a short wait. A sender from the first release gets only the final response,
//! also when it resends the last chunk.

use std::{
    io,
    path::PathBuf,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use bytes::Bytes;
use tokio::{
    sync::{Mutex, MutexGuard, Notify, watch},
    time::timeout,
};
use tonic::Status;

use crate::{
    codec::HostState,
    group::{Replica, current_metrics},
    machine::{
        SnapshotData,
        spool::{CHUNK_BYTES_MAX, SpoolWriter, decompressed_bytes},
    },
    proto::v1,
    simulation,
    types::{Raft, Snapshot, SnapshotMeta, Vote},
};

/// Maximum wait before responding to a polling sender. The wait is also capped at a quarter of the chunk
/// timeout.
const POLL_WAIT_MAX: Duration = Duration::from_secs(1);

/// The snapshot that a region is receiving.
#[derive(Debug)]
pub(crate) struct Incoming {
    dir: PathBuf,
    region_id: u64,
    /// Gives each spool a unique file name: a write from a cancelled request may still be running when the
    /// next transfer begins.
    next_spool_number: AtomicU64,
    transfer: Mutex<Option<Transfer>>,
    chunk_stored: Notify,
}

#[derive(Debug)]
struct Transfer {
    id: u64,
    next_sequence: u64,
    /// `None` once the installation has started, or after a failed write.
    spool: Option<SpoolWriter>,
    installation: Option<Installation>,
}

/// The replica's vote once the snapshot is installed.
type Outcome = Result<Vote, Status>;

/// Receives the outcome of an installation when it finishes.
type Installation = watch::Receiver<Option<Outcome>>;

fn storage_error(error: io::Error) -> Status {
    Status::internal(format!("the snapshot cannot be stored: {error}"))
}

impl Incoming {
    pub(crate) fn new(dir: PathBuf, region_id: u64) -> Self {
        Self {
            dir,
            region_id,
            next_spool_number: AtomicU64::new(0),
            transfer: Mutex::new(None),
            chunk_stored: Notify::new(),
        }
    }

    /// Handles one snapshot chunk. `replica` must be the owner of `self`.
    pub(crate) async fn receive_chunk(
        &self,
        replica: &Replica,
        chunk: v1::SnapshotChunk,
    ) -> Result<v1::SnapshotProgress, Status> {
        let vote = Vote::from(chunk.vote.ok_or_else(|| Status::invalid_argument("a chunk has no vote"))?);
        let local_vote = current_metrics(&replica.raft).vote;
        if local_vote > vote {
            return Ok(v1::SnapshotProgress { vote: Some((&local_vote).into()), ..Default::default() });
        }
        validate_chunk(&chunk)?;
        let wait_max = replica.network.timing.snapshot_chunk_timeout / 4;
        let wait_max = chunk.asks.then_some(wait_max.min(POLL_WAIT_MAX));
        let (next_sequence, installation) = self.store(replica, vote, chunk).await?;
        let progress = v1::SnapshotProgress {
            vote: Some((&vote).into()),
            next_sequence,
            accepts_pipelined: true,
            ..Default::default()
        };
        let Some(installation) = installation else { return Ok(progress) };
        match wait_for_outcome(installation, wait_max).await {
            Some(outcome) => {
                Ok(v1::SnapshotProgress { vote: Some((&outcome?).into()), installed: true, ..progress })
            }
            None => Ok(v1::SnapshotProgress { installing: true, ..progress }),
        }
    }

    /// Stores a chunk if it is the next in sequence, and starts the installation after the last one.
    async fn store(
        &self,
        replica: &Replica,
        vote: Vote,
        chunk: v1::SnapshotChunk,
    ) -> Result<(u64, Option<Installation>), Status> {
        let mut slot = match chunk.pipelined {
            true => timeout(replica.network.timing.snapshot_chunk_timeout, self.wait_for_turn(&chunk))
                .await
                .map_err(|_elapsed| Status::unavailable("an earlier chunk has not arrived"))?,
            false => self.transfer.lock().await,
        };
        if chunk.pipelined && slot.as_ref().is_none_or(|transfer| transfer.id != chunk.transfer_id) {
            // The sender starts again. A late chunk of an abandoned transfer must not replace its successor.
            return Ok((0, None));
        }
        let transfer = self.get_or_start_transfer(&mut slot, &chunk)?;
        if transfer.installation.is_none() && transfer.next_sequence == chunk.sequence {
            let result = transfer.store(chunk.data, chunk.pipelined).await;
            self.chunk_stored.notify_waiters();
            result?;
            if chunk.last {
                transfer.start_install(replica, vote, chunk.state)?;
            }
        }
        Ok((transfer.next_sequence, transfer.installation.clone()))
    }

    /// Locks the transfer once it no longer expects a chunk before this one.
    async fn wait_for_turn(&self, chunk: &v1::SnapshotChunk) -> MutexGuard<'_, Option<Transfer>> {
        loop {
            let slot = self.transfer.lock().await;
            let is_early = slot.as_ref().is_some_and(|transfer| {
                transfer.id == chunk.transfer_id
                    && transfer.spool.is_some()
                    && transfer.next_sequence < chunk.sequence
            });
            if !is_early {
                return slot;
            }
            let chunk_stored = self.chunk_stored.notified();
            drop(slot);
            chunk_stored.await;
        }
    }

    /// Returns the transfer that a chunk belongs to, starting a new one if necessary.
    fn get_or_start_transfer<'a>(
        &self,
        slot: &'a mut Option<Transfer>,
        chunk: &v1::SnapshotChunk,
    ) -> Result<&'a mut Transfer, Status> {
        let existing = slot.as_ref().filter(|transfer| transfer.id == chunk.transfer_id);
        let restarted =
            existing.is_some_and(|existing| chunk.sequence == 0 && existing.installation.is_none());
        if existing.is_none() && slot.as_ref().is_some_and(Transfer::is_installing) {
            return Err(Status::unavailable("another snapshot is being installed"));
        }
        if existing.is_none() || restarted {
            // Delete the old spool first, so that two large snapshots need not fit on the disk together.
            *slot = None;
            let number = self.next_spool_number.fetch_add(1, Ordering::Relaxed);
            let name = format!("region-{}-{number}.snapshot", self.region_id);
            let spool = SpoolWriter::create(self.dir.join(name)).map_err(storage_error)?;
            let id = chunk.transfer_id;
            return Ok(slot.insert(Transfer {
                id,
                next_sequence: 0,
                spool: Some(spool),
                installation: None,
            }));
        }
        slot.as_mut().ok_or_else(|| Status::internal("the current snapshot transfer is missing"))
    }
}

fn validate_chunk(chunk: &v1::SnapshotChunk) -> Result<(), Status> {
    if chunk.data.len() > CHUNK_BYTES_MAX {
        return Err(Status::invalid_argument("a chunk is too large"));
    }
    if crc32fast::hash(&chunk.data) != chunk.checksum {
        return Err(Status::data_loss("a chunk does not match its checksum"));
    }
    if chunk.pipelined {
        decompressed_bytes(&chunk.data).map_err(|error| Status::invalid_argument(error.to_string()))?;
    }
    Ok(())
}

impl Transfer {
    fn is_installing(&self) -> bool {
        self.installation.as_ref().is_some_and(|installation| installation.borrow().is_none())
    }

    async fn store(&mut self, data: Bytes, is_compressed: bool) -> Result<(), Status> {
        let Some(mut spool) = self.spool.take() else { return Ok(()) };
        // A failed write drops the spool, so the sender must restart from the first chunk.
        let result = simulation::blocking(move || spool.write(&data, is_compressed).map(|()| spool)).await;
        match result.map_err(io::Error::other).flatten() {
            Ok(spool) => self.spool = Some(spool),
            Err(error) => {
                self.next_sequence = 0;
                return Err(storage_error(error));
            }
        }
        self.next_sequence += 1;
        Ok(())
    }

    /// Starts installing the received snapshot in a background task.
    fn start_install(
        &mut self,
        replica: &Replica,
        vote: Vote,
        state: Option<v1::HostState>,
    ) -> Result<(), Status> {
        let state = state.ok_or_else(|| Status::invalid_argument("the last chunk has no position"))?;
        let state =
            HostState::try_from(state).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let spool =
            self.spool.take().ok_or_else(|| Status::internal("the snapshot's spool was already consumed"))?;
        let (done, installation) = watch::channel(None);
        let raft = replica.raft.clone();
        replica.tasks.spawn(async move {
            let outcome = install(&raft, vote, state, spool).await;
            // The watch retains the outcome for later polls.
            done.send_replace(Some(outcome));
        });
        self.installation = Some(installation);
        Ok(())
    }
}

async fn install(raft: &Raft, vote: Vote, state: HostState, spool: SpoolWriter) -> Outcome {
    let spool = simulation::blocking(move || spool.finish()).await;
    let data = SnapshotData::Received(spool.map_err(io::Error::other).flatten().map_err(storage_error)?);
    let meta = SnapshotMeta { last_log_id: state.last_applied, last_membership: state.membership };
    let response = raft.install_full_snapshot(vote, Snapshot { meta, snapshot: data }).await;
    response.map(|response| response.vote).map_err(|fatal| Status::unavailable(fatal.to_string()))
}

/// Waits for the outcome of an installation. Returns `None` if `wait_max` elapses first.
async fn wait_for_outcome(mut installation: Installation, wait_max: Option<Duration>) -> Option<Outcome> {
    let outcome = async {
        let result = installation.wait_for(Option::is_some).await;
        result.map_or_else(
            |_dropped| Some(Err(Status::unavailable("the node is shutting down"))),
            |result| result.clone(),
        )
    };
    match wait_max {
        Some(wait_max) => timeout(wait_max, outcome).await.unwrap_or_default(),
        None => outcome.await,
    }
}
