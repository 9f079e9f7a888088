//! Sends one snapshot to one peer, chunk by chunk.
//!
//! The response to the first chunk tells whether the peer accepts compressed chunks, several at a time. An
//! older peer gets plain ones, one by one. A failed chunk is resent, which resumes the transfer. If the peer
//! has lost its partial snapshot, the same view is sent again from the start. Once the peer has all chunks,
//! it is polled for as long as the installation takes, and no data is resent.

use std::{io, pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{
    FutureExt as _, StreamExt as _,
    future::{Fuse, FusedFuture as _},
    stream::FuturesOrdered,
};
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
/// The maximum number of chunks in flight.
const WINDOW_MAX: usize = 8;
const COMPRESSION_LEVEL: i32 = 1;

/// The result of sending one chunk.
enum Delivery {
    Stored {
        accepts_pipelined: bool,
        /// Whether more chunks could share the link without timing out.
        is_fast: bool,
    },
    /// No more chunks are needed. Without a vote, the peer has lost its partial snapshot.
    Ended(Option<Vote>),
}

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
            if let Some(vote) = Box::pin(self.send_view(&view, &state)).await? {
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
        let first = read(view, Vec::new(), false).await?;
        let message = self.chunk_message(0, first.data, first.next.is_none(), state);
        let pipelined = match self.deliver(message).await? {
            Delivery::Stored { accepts_pipelined, .. } => accepts_pipelined,
            Delivery::Ended(vote) => return Ok(vote),
        };
        let mut reading = pin!(Fuse::terminated());
        let mut cursor = first.next;
        let mut sequence = 0;
        let mut ready: Option<SnapshotChunk> = None;
        let mut in_flight = FuturesOrdered::new();
        let mut window = 1;
        loop {
            // The last chunk goes alone, so that only its response reports the installation.
            let fits =
                |chunk: &mut SnapshotChunk| in_flight.len() < if chunk.next.is_some() { window } else { 1 };
            if let Some(chunk) = ready.take_if(fits) {
                sequence += 1;
                let message = self.chunk_message(sequence, chunk.data, chunk.next.is_none(), state);
                in_flight.push_back(self.deliver(v1::SnapshotChunk { pipelined, ..message }));
                cursor = chunk.next;
            }
            if let Some(cursor) = cursor.take() {
                reading.set(read(view, cursor, pipelined).fuse());
            }
            tokio::select! {
                biased;
                Some(delivery) = in_flight.next() => match delivery? {
                    Delivery::Stored { is_fast: true, .. } if pipelined => window = WINDOW_MAX.min(window + 1),
                    Delivery::Stored { .. } => window = 1,
                    Delivery::Ended(vote) => return Ok(vote),
                },
                chunk = &mut reading, if !reading.is_terminated() => ready = Some(chunk?),
                else => return Ok(None),
            }
        }
    }

    /// Sends a chunk, and after the last one waits for the installation.
    async fn deliver(&self, message: v1::SnapshotChunk) -> Result<Delivery, TransferError> {
        let next_sequence = message.sequence + 1;
        let sent_at = Instant::now();
        let progress = self.send_chunk(message).await?;
        let progress = self.poll_while_installing(progress, next_sequence).await?;
        let vote = progress.vote.map_or(self.vote, Vote::from);
        if vote > self.vote || progress.installed {
            return Ok(Delivery::Ended(Some(vote)));
        }
        if progress.next_sequence < next_sequence {
            return Ok(Delivery::Ended(None));
        }
        self.guard.record_progress(Instant::now());
        let is_fast = sent_at.elapsed() < self.chunk_timeout / 4;
        Ok(Delivery::Stored { accepts_pipelined: progress.accepts_pipelined, is_fast })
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
            pipelined: false,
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

async fn read(
    view: &Arc<dyn SnapshotReader>,
    cursor: Vec<u8>,
    compress: bool,
) -> Result<SnapshotChunk, TransferError> {
    let view = Arc::clone(view);
    let read = simulation::blocking(move || {
        let mut chunk = view.read(&cursor, SNAPSHOT_CHUNK_BYTES)?;
        if compress {
            chunk.data = zstd::bulk::compress(&chunk.data, COMPRESSION_LEVEL)?.into();
        }
        io::Result::Ok(chunk)
    });
    read.await.map_err(io::Error::other).flatten().map_err(TransferError::Read)
}
