//! Saving and restoring cluster snapshots as chunk streams, and per-node diagnostics.
//!
//! A snapshot can be of any size, so transfers have an idle timeout instead of a deadline. Transfers are not
//! retried: a partial save cannot be resumed, and the chunks to restore can be read only once.

use std::{
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use flaredb_proto::v1::{
    ExamineRequest, ExamineResponse, RestoreSnapshotResponse, SaveSnapshotRequest, SnapshotChunk,
    StateHashRequest, StatusResponse, maintenance_client::MaintenanceClient,
};
use futures::{Stream, StreamExt as _, stream};
use photon_dial::{Route, describe_status};
use tokio::time::timeout;
use tonic::{Status, Streaming};

use crate::{
    Error, NodeError, RdbClient,
    client::{CallPolicy, RESPONSE_BYTES_MAX},
    outcome::{self, Outcome},
};

/// The server limits hashing to ten minutes.
const HASH_TIMEOUT: Duration = Duration::from_secs(630);

/// The snapshot and diagnostics API, from [`RdbClient::maintenance`].
#[derive(Debug, Clone)]
pub struct Maintenance(pub(crate) RdbClient);

/// The chunks of a snapshot, in order, up to the one marked as the last. An error is the last item.
pub struct Snapshot(Pin<Box<dyn Stream<Item = Result<SnapshotChunk, Error>> + Send>>);

impl Stream for Snapshot {
    type Item = Result<SnapshotChunk, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.as_mut().poll_next(context)
    }
}

impl std::fmt::Debug for Snapshot {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Snapshot").finish_non_exhaustive()
    }
}

impl Maintenance {
    /// Returns one replica's applied index and the SHA-256 of its state at that index. Replicas at the same
    /// index have the same hash. A client with a single endpoint queries only that node.
    pub async fn state_hash(&self) -> Result<(u64, Bytes), Error> {
        let send =
            |channel, request| async move { MaintenanceClient::new(channel).state_hash(request).await };
        let policy = CallPolicy { timeout: Some(HASH_TIMEOUT), ..CallPolicy::READ };
        let response = self.0.call(policy, StateHashRequest::default(), send).await?;
        Ok((response.applied_index, response.sha256))
    }

    /// Returns diagnostics about one node's host. The node writes and syncs a small file to collect them. A
    /// client with a single endpoint queries only that node.
    pub async fn examine(&self) -> Result<ExamineResponse, Error> {
        let send = |channel, request| async move { MaintenanceClient::new(channel).examine(request).await };
        self.0.call(CallPolicy::READ, ExamineRequest {}, send).await
    }

    /// Starts streaming a point-in-time snapshot of the whole cluster.
    pub async fn save_snapshot(&self) -> Result<Snapshot, Error> {
        let send = |channel, request| async move {
            let mut client = MaintenanceClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
            client.save_snapshot(request).await
        };
        let policy = CallPolicy { stream: true, ..CallPolicy::READ };
        let (node, chunks) = self.0.call_node(policy, SaveSnapshotRequest {}, send).await?;
        let idle_timeout = self.0.shared.request_timeout;
        let download =
            SnapshotDownload { node: node.address.clone(), chunks, idle_timeout, next_sequence: 0 };
        Ok(Snapshot(Box::pin(stream::unfold(Some(download), next_chunk))))
    }

    /// Restores a snapshot into a cluster that has no namespaces.
    ///
    /// # Errors
    /// [`Error::NotNow`] if the cluster has namespaces. After [`Error::Unavailable`] the cluster is
    /// unchanged.
    pub async fn restore_snapshot(
        &self,
        chunks: impl Stream<Item = SnapshotChunk> + Send + 'static,
    ) -> Result<RestoreSnapshotResponse, Error> {
        // The chunks can be sent only once, so find the leader first.
        self.find_leader().await?;
        let node = self.0.shared.pool.pick(Route::Leader);
        let sent = Arc::new(AtomicU64::new(0));
        let counter = Arc::clone(&sent);
        let counted_chunks = chunks.inspect(move |_| {
            counter.fetch_add(1, Ordering::Relaxed);
        });
        let request = self.0.request(counted_chunks, None);
        let mut client = MaintenanceClient::new(node.channel());
        let call = client.restore_snapshot(request);
        match with_idle_timeout(call, &sent, self.0.shared.request_timeout).await {
            Ok(response) => Ok(response.into_inner()),
            Err(status) => Err(restore_error(&status, &node.address)),
        }
    }

    async fn find_leader(&self) -> Result<(), Error> {
        let status = self.0.cluster().status().await?;
        if let Some(leader) = leader_endpoint(&status) {
            self.0.shared.pool.follow(leader);
        }
        Ok(())
    }
}

fn leader_endpoint(status: &StatusResponse) -> Option<&str> {
    let region = status.regions.first()?;
    let leader = region.members.iter().find(|member| member.node_id == region.leader_id)?;
    Some(&leader.endpoint)
}

/// Awaits `call`, failing if it consumes no chunk during one `idle_timeout` period.
async fn with_idle_timeout<T>(
    call: impl Future<Output = Result<T, Status>>,
    sent: &AtomicU64,
    idle_timeout: Duration,
) -> Result<T, Status> {
    let mut call = pin!(call);
    let mut last_count = 0;
    loop {
        if let Ok(response) = timeout(idle_timeout, &mut call).await {
            return response;
        }
        let count = sent.load(Ordering::Relaxed);
        if count == last_count {
            let message = format!("no progress within {} ms after chunk {count}", idle_timeout.as_millis());
            return Err(Status::deadline_exceeded(message));
        }
        last_count = count;
    }
}

/// Classifies a restore failure. A snapshot takes effect atomically with its last chunk, so a definite
/// failure leaves the cluster empty.
fn restore_error(status: &Status, address: &str) -> Error {
    let source = NodeError { endpoint: address.to_owned(), message: describe_status(status) };
    match outcome::from_status(status, address) {
        Outcome::Refused(error) => error,
        Outcome::Unknown => Error::Indeterminate { source },
        _ => Error::Unavailable { source },
    }
}

struct SnapshotDownload {
    node: String,
    chunks: Streaming<SnapshotChunk>,
    idle_timeout: Duration,
    next_sequence: u64,
}

/// The next chunk; an error or the last chunk ends the stream.
async fn next_chunk(
    download: Option<SnapshotDownload>,
) -> Option<(Result<SnapshotChunk, Error>, Option<SnapshotDownload>)> {
    let mut download = download?;
    match download.receive_chunk().await {
        Ok(chunk) => {
            download.next_sequence += 1;
            let rest = (!chunk.last).then_some(download);
            Some((Ok(chunk), rest))
        }
        Err(error) => Some((Err(error), None)),
    }
}

impl SnapshotDownload {
    async fn receive_chunk(&mut self) -> Result<SnapshotChunk, Error> {
        let idle_timeout = self.idle_timeout;
        let message = match timeout(idle_timeout, self.chunks.message()).await {
            Ok(Ok(message)) => message,
            Ok(Err(status)) => return Err(self.status_to_error(&status)),
            Err(_elapsed) => {
                return Err(
                    self.unavailable_error(format!("no chunk within {} ms", idle_timeout.as_millis()))
                );
            }
        };
        match message {
            Some(chunk) if chunk.sequence == self.next_sequence => Ok(chunk),
            Some(chunk) => Err(self.unavailable_error(format!(
                "received chunk {}, expected {}",
                chunk.sequence, self.next_sequence
            ))),
            None => Err(self.unavailable_error(format!(
                "the snapshot ended before its last chunk, after {}",
                self.next_sequence
            ))),
        }
    }

    fn status_to_error(&self, status: &Status) -> Error {
        match outcome::from_status(status, &self.node) {
            Outcome::Refused(error) => error,
            _ => self.unavailable_error(describe_status(status)),
        }
    }

    fn unavailable_error(&self, message: String) -> Error {
        Error::Unavailable { source: NodeError { endpoint: self.node.clone(), message } }
    }
}
