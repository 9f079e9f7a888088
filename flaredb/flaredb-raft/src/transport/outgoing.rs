//! Sends one snapshot to one peer, chunk by chunk.
//!
//! Only one chunk is in memory at a time. A failed chunk is resent, which resumes the transfer. If the peer
//! has lost its partial snapshot, the same view is sent again from the start. Once the peer has all chunks,
//! it is polled for as long as the installation takes, and no data is resent.

use std::{io, pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::time::Instant;
use tonic::{Code, Request, Status};

use super::{catch_ups::TransferGuard, channels::Client};
use crate::{
    codec::{HostState, invalid},
    machine::{SNAPSHOT_CHUNK_BYTES, SnapshotData},
    proto::v1,
    simulation,
    state_machine::{SnapshotChunk, SnapshotReader},
    types::{Snapshot, Vote},
};

/// Attempts to send one chunk before the error is returned to openraft.
const ATTEMPTS_MAX: u32 = 20;
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// How many times a transfer restarts after the peer has lost its partial snapshot.
const RESTARTS_MAX: u32 = 3;

/// Why a snapshot transfer failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TransferError {
    /// Reading from the local state machine failed.
    #[error("the snapshot cannot be read")]
    Read(#[source] io::Error),
    /// The peer did not accept a chunk.
    #[error("the peer did not accept the snapshot: {0}")]
    Peer(#[source] Box<Status>),
    /// The transfer needed more than [`RESTARTS_MAX`] restarts.
    #[error("the peer has lost the snapshot too often")]
    Lost,
}

/// An outgoing snapshot transfer.
pub(crate) struct Transfer<'a> {
    pub(crate) client: Client,
    pub(crate) route: v1::Route,
    pub(crate) vote: Vote,
    pub(crate) id: u64,
    pub(crate) chunk_timeout: Duration,
    /// Timeout for the last chunk, for peers that respond only after installing the snapshot.
    pub(crate) install_timeout: Duration,
    /// Records progress, so that the log is retained for this peer.
    pub(crate) guard: &'a TransferGuard,
}

impl Transfer<'_> {
    /// Sends the whole snapshot and returns the peer's vote, which is higher than ours if this node is no
    /// longer the leader.
    pub(crate) async fn send(self, snapshot: Snapshot) -> Result<Vote, TransferError> {
        let meta = snapshot.meta;
        let state = HostState { last_applied: meta.last_log_id, membership: meta.last_membership };
        let state = v1::HostState::from(&state);
        let SnapshotData::View(view) = snapshot.snapshot else {
            return Err(TransferError::Read(invalid("a spooled snapshot cannot be sent")));
        };
        let view: Arc<dyn SnapshotReader> = Arc::from(view);
        for _attempt in 0..=RESTARTS_MAX {
            if let Some(vote) = self.send_view(&view, &state).await? {
                return Ok(vote);
            }
        }
        Err(TransferError::Lost)
    }

    /// Sends all chunks in order. Returns `None` if the peer has lost its partial snapshot.
    async fn send_view(
        &self,
        view: &Arc<dyn SnapshotReader>,
        state: &v1::HostState,
    ) -> Result<Option<Vote>, TransferError> {
        let mut cursor = Some(Vec::new());
        let mut sequence = 0;
        while let Some(chunk_cursor) = cursor {
            let chunk = read(view, chunk_cursor).await.map_err(TransferError::Read)?;
            cursor = chunk.next;
            let message = self.chunk_message(sequence, chunk.data, cursor.is_none(), state);
            sequence += 1;
            let progress = self.send_chunk(message).await?;
            let progress = self.poll_while_installing(progress, sequence).await?;
            let vote = progress.vote.map_or(self.vote, Vote::from);
            if vote > self.vote || progress.installed {
                return Ok(Some(vote));
            }
            if progress.next_sequence != sequence {
                return Ok(None);
            }
            self.guard.record_progress(Instant::now());
        }
        Ok(None)
    }

    /// Polls the peer for as long as it reports that it is installing the snapshot.
    async fn poll_while_installing(
        &self,
        mut progress: v1::SnapshotProgress,
        end: u64,
    ) -> Result<v1::SnapshotProgress, TransferError> {
        while progress.installing {
            self.guard.record_progress(Instant::now());
            // Poll with the sequence number after the last chunk, which a restarted peer cannot mistake for
            // snapshot data.
            let poll = self.chunk_message(end, Bytes::new(), false, &v1::HostState::default());
            progress = self.send_chunk(poll).await?;
        }
        Ok(progress)
    }

    fn chunk_message(
        &self,
        sequence: u64,
        data: Bytes,
        last: bool,
        state: &v1::HostState,
    ) -> v1::SnapshotChunk {
        v1::SnapshotChunk {
            route: Some(self.route.clone()),
            vote: Some((&self.vote).into()),
            transfer_id: self.id,
            sequence,
            checksum: crc32fast::hash(&data),
            data,
            last,
            state: (last || sequence == 0).then(|| state.clone()),
            asks: true,
        }
    }

    /// Sends one chunk, retrying transient errors.
    async fn send_chunk(&self, message: v1::SnapshotChunk) -> Result<v1::SnapshotProgress, TransferError> {
        let mut attempt = 0;
        loop {
            attempt += 1;
            match self.try_send_chunk(message.clone()).await {
                Ok(progress) => return Ok(progress),
                Err(status) if attempt < ATTEMPTS_MAX && is_transient(&status) => {
                    tracing::debug!(%status, attempt, "resending a snapshot chunk");
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                Err(status) => return Err(TransferError::Peer(Box::new(status))),
            }
        }
    }

    async fn try_send_chunk(&self, message: v1::SnapshotChunk) -> Result<v1::SnapshotProgress, Status> {
        // A peer from the first release does not respond, even to heartbeats, until it has installed the
        // snapshot. A dead peer is detected when its connection fails.
        let timeout = if message.last { self.install_timeout } else { self.chunk_timeout };
        let mut request = Request::new(message);
        request.set_timeout(timeout);
        let mut client = self.client.clone();
        let sent_at = Instant::now();
        let mut response = pin!(client.install_snapshot(request));
        loop {
            match tokio::time::timeout(self.chunk_timeout, &mut response).await {
                Ok(response) => return response.map(tonic::Response::into_inner),
                Err(_elapsed) if sent_at.elapsed() < timeout => self.guard.record_progress(Instant::now()),
                Err(_elapsed) => return Err(Status::deadline_exceeded("the peer does not respond")),
            }
        }
    }
}

fn is_transient(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::DataLoss)
}

async fn read(view: &Arc<dyn SnapshotReader>, cursor: Vec<u8>) -> io::Result<SnapshotChunk> {
    let view = Arc::clone(view);
    let read = simulation::blocking(move || view.read(&cursor, SNAPSHOT_CHUNK_BYTES));
    read.await.map_err(io::Error::other).flatten()
}
