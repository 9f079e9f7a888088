//! Sends one snapshot to one peer, chunk by chunk.
//!
//! One chunk is in memory at a time. A chunk that failed is sent again, which resumes the transfer where it
//! stopped; a peer that has lost what it had gets the same view again from its start. A peer that has all of it takes as
//! long as it needs to install it: it is asked now and then, and nothing is sent twice.

use std::{io, pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::time::Instant;
use tonic::{Code, Request, Status};

use super::{catch_ups::Sending, channels::Client};
use crate::{
    codec::{HostState, invalid},
    machine::{SNAPSHOT_CHUNK_BYTES, SnapshotData},
    proto::v1,
    simulation,
    state_machine::{SnapshotChunk, SnapshotReader},
    types::{Snapshot, Vote},
};

/// Attempts to send one chunk before openraft is asked what to do.
const ATTEMPTS_MAX: u32 = 20;
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// Times that a peer may lose what it had.
const RESTARTS_MAX: u32 = 3;

/// Why a snapshot did not arrive.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TransferError {
    /// This node's own state machine failed to read.
    #[error("the snapshot cannot be read")]
    Read(#[source] io::Error),
    /// The peer did not take a chunk.
    #[error("the peer did not take the snapshot: {0}")]
    Peer(#[source] Box<Status>),
    /// The peer wants chunks in an order that makes no sense.
    #[error("the peer has lost the snapshot too often")]
    Lost,
}

/// One transfer.
pub(crate) struct Transfer<'a> {
    pub(crate) client: Client,
    pub(crate) route: v1::Route,
    pub(crate) vote: Vote,
    pub(crate) id: u64,
    /// How long a chunk may take.
    pub(crate) chunk_timeout: Duration,
    /// How long the last one may, with a peer that does not say that it is installing the snapshot.
    pub(crate) install_timeout: Duration,
    /// Where progress is noted.
    pub(crate) sending: &'a Sending,
}

impl Transfer<'_> {
    /// Sends all of it; returns the peer's vote, newer than ours if we no longer lead.
    pub(crate) async fn send(self, snapshot: Snapshot) -> Result<Vote, TransferError> {
        let meta = snapshot.meta;
        let state = HostState { last_applied: meta.last_log_id, membership: meta.last_membership };
        let state = v1::HostState::from(&state);
        let SnapshotData::View(view) = snapshot.snapshot else {
            return Err(TransferError::Read(invalid("only a view can be sent")));
        };
        let view: Arc<dyn SnapshotReader> = Arc::from(view);
        for _attempt in 0..=RESTARTS_MAX {
            if let Some(vote) = self.send_view(&view, &state).await? {
                return Ok(vote);
            }
        }
        Err(TransferError::Lost)
    }

    /// Sends the chunks from the first to the last; `None` if the peer has lost what it had.
    async fn send_view(
        &self,
        view: &Arc<dyn SnapshotReader>,
        state: &v1::HostState,
    ) -> Result<Option<Vote>, TransferError> {
        let (mut cursor, mut sequence) = (Some(Vec::new()), 0);
        while let Some(at) = cursor {
            let chunk = read(view, at).await.map_err(TransferError::Read)?;
            cursor = chunk.next;
            let message = self.message(sequence, chunk.data, cursor.is_none(), state);
            sequence += 1;
            let progress = self.deliver(message).await?;
            let progress = self.until_installed(progress, sequence).await?;
            let vote = progress.vote.map_or(self.vote, Vote::from);
            if vote > self.vote || progress.installed {
                return Ok(Some(vote));
            }
            if progress.next_sequence != sequence {
                return Ok(None);
            }
            self.sending.advanced(Instant::now());
        }
        Ok(None)
    }

    /// Asks a peer that is installing the snapshot until it has, or says something else.
    async fn until_installed(
        &self,
        mut progress: v1::SnapshotProgress,
        end: u64,
    ) -> Result<v1::SnapshotProgress, TransferError> {
        while progress.installing {
            self.sending.advanced(Instant::now());
            // The chunk behind the last one: a peer that was started again takes it for no part of a snapshot.
            progress =
                self.deliver(self.message(end, Bytes::new(), false, &v1::HostState::default())).await?;
        }
        Ok(progress)
    }

    fn message(&self, sequence: u64, data: Bytes, last: bool, state: &v1::HostState) -> v1::SnapshotChunk {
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

    /// Sends one chunk until the peer has it.
    async fn deliver(&self, message: v1::SnapshotChunk) -> Result<v1::SnapshotProgress, TransferError> {
        let mut attempt = 0;
        loop {
            attempt += 1;
            match self.attempt(message.clone()).await {
                Ok(progress) => return Ok(progress),
                Err(status) if attempt < ATTEMPTS_MAX && is_transient(&status) => {
                    tracing::debug!(%status, attempt, "a snapshot chunk is sent again");
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                Err(status) => return Err(TransferError::Peer(Box::new(status))),
            }
        }
    }

    async fn attempt(&self, message: v1::SnapshotChunk) -> Result<v1::SnapshotProgress, Status> {
        // A peer of the first version says nothing before it has installed the snapshot, not even to heartbeats. One that is
        // gone is noticed by its connection.
        let patience = if message.last { self.install_timeout } else { self.chunk_timeout };
        let mut request = Request::new(message);
        request.set_timeout(patience);
        let (mut client, sent) = (self.client.clone(), Instant::now());
        let mut answer = pin!(client.install_snapshot(request));
        loop {
            match tokio::time::timeout(self.chunk_timeout, &mut answer).await {
                Ok(answer) => return answer.map(tonic::Response::into_inner),
                Err(_late) if sent.elapsed() < patience => self.sending.advanced(Instant::now()),
                Err(_late) => return Err(Status::deadline_exceeded("the peer does not respond")),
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
