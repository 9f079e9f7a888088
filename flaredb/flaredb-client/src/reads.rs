//! Coalesces concurrent reads into one RPC to a node.
//!
//! On both client and server, an RPC costs more than reading a record, so concurrent reads share a
//! `KvCas.GetMany` call. If no other read is in flight, a read is sent immediately as a plain `Get`.
//! Otherwise it joins its namespace's queue. A queue has one call in flight, and reads that arrive meanwhile
//! form the next batch. There is no batching delay. Frequent calls of either kind use a
//! [stream](crate::read_streams).
//!
//! A call is sent only after all its reads were issued, so each read sees every write acknowledged before it.
//! Callers keep their own deadlines and retries, and get the same result as from a plain `Get`. If a shared
//! call's result is ambiguous, they fall back to one.

use std::{
    mem,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use flaredb_proto::{
    limits::GET_KEYS_MAX,
    v1::{GetManyRequest, GetRequest, GetResponse},
};
use futures::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use photon_dial::{Bearer, is_local};
use tokio::{
    sync::{mpsc, oneshot},
    task::{AbortHandle, JoinSet, yield_now},
    time::{sleep, timeout},
};
use tonic::{Code, Request, Response, Status, transport::Channel};

use crate::{
    RdbClient,
    client::{Node, build_request},
    pipeline::{InFlight, lock},
    read_streams::ReadStreams,
    strong::cas_client,
};

/// Callers wait when the queue is full.
const QUEUE_CAPACITY: usize = 4_096;

/// Calls in flight per queue. The next batch accumulates meanwhile. A second call does not serve hundreds of
/// readers any faster, and costs 25% more CPU with a few readers.
const CALLS_MAX: usize = 1;

/// After this time a call stops blocking the next batch, because it may be stuck on its own or be returning
/// large records.
const SLOW_CALL_THRESHOLD: Duration = Duration::from_millis(20);

/// Maximum number of namespace queues per node. Reads in further namespaces are not batched.
const QUEUES_MAX: usize = 16;

/// How long batching stays disabled for a node that does not implement `GetMany`.
const UNSUPPORTED_BACKOFF: Duration = Duration::from_secs(10);

type GetResult = Result<Response<GetResponse>, Status>;

/// A call that serves one batch of reads. Resolves to false if the node does not implement `GetMany`.
type BatchCall = BoxFuture<'static, bool>;

/// The read queues of one node.
#[derive(Debug, Default)]
pub(crate) struct ReadQueues {
    /// Reads in flight to the node, queued or not.
    in_flight: AtomicUsize,
    open: Mutex<OpenQueues>,
    streams: Arc<ReadStreams>,
}

#[derive(Debug, Default)]
struct OpenQueues {
    /// Dropped first, so that no task outlives its queue.
    tasks: JoinSet<()>,
    queues: Vec<ReadQueue>,
}

/// The read queue of one namespace.
#[derive(Debug)]
struct ReadQueue {
    namespace: String,
    /// Closed while batching is disabled.
    sender: mpsc::Sender<QueuedRead>,
    task: AbortHandle,
}

/// A queued read. If it is dropped without a reply, its caller falls back to a plain `Get`.
#[derive(Debug)]
struct QueuedRead {
    key: Bytes,
    /// The timeout to send to the server.
    rpc_timeout: Option<Duration>,
    reply_tx: oneshot::Sender<GetResult>,
}

/// Sends the RPCs of one queue.
struct BatchReader {
    channel: Channel,
    /// The caller's credentials.
    authorization: Option<Bearer>,
    namespace: String,
    streams: Arc<ReadStreams>,
}

impl RdbClient {
    /// Reads a record from `node`, batched with concurrent reads if possible.
    pub(crate) async fn get_at(
        &self,
        node: &Node,
        request: &GetRequest,
        rpc_timeout: Option<Duration>,
    ) -> GetResult {
        let is_concurrent = node.own.reads.in_flight.fetch_add(1, Ordering::Relaxed) > 0;
        let _in_flight = InFlight(&node.own.reads.in_flight);
        if is_concurrent && let Some(queue) = self.read_queue(node, &request.namespace) {
            let (reply_tx, reply_rx) = oneshot::channel();
            let read = QueuedRead { key: request.key.clone(), rpc_timeout, reply_tx };
            if queue.send(read).await.is_ok()
                && let Ok(result) = reply_rx.await
            {
                return result;
            }
        }
        // Boxed so that the futures of queued reads do not include this large fallback future.
        Box::pin(self.get_alone(node, request, rpc_timeout)).await
    }

    async fn get_alone(&self, node: &Node, request: &GetRequest, rpc_timeout: Option<Duration>) -> GetResult {
        let batch =
            || GetManyRequest { namespace: request.namespace.clone(), keys: vec![request.key.clone()] };
        let connect = || (node.channel(), self.request((), None));
        let streamed = node.own.reads.streams.read(batch, connect).await.transpose()?;
        match streamed.and_then(|response| response.reads.into_iter().next()) {
            Some(response) => Ok(Response::new(response)),
            None => cas_client(node.channel()).get(self.request(request.clone(), rpc_timeout)).await,
        }
    }

    /// Returns a namespace's queue, creating it if needed. `None` if batching is disabled or there are too
    /// many queues.
    fn read_queue(&self, node: &Node, namespace: &str) -> Option<mpsc::Sender<QueuedRead>> {
        let mut open = lock(&node.own.reads.open);
        let existing = open.queues.iter().find(|queue| queue.namespace == namespace);
        if let Some(queue) = existing.filter(|queue| !queue.task.is_finished()) {
            return (!queue.sender.is_closed()).then(|| queue.sender.clone());
        }
        while open.tasks.try_join_next().is_some() {}
        open.queues.retain(|queue| !queue.task.is_finished());
        if open.queues.len() >= QUEUES_MAX {
            return None;
        }
        let (sender, reads) = mpsc::channel(QUEUE_CAPACITY);
        let authorization = self.shared.authorization.clone();
        let streams = Arc::clone(&node.own.reads.streams);
        let reader =
            BatchReader { channel: node.channel(), authorization, namespace: namespace.to_owned(), streams };
        let task = open.tasks.spawn(run_queue(Arc::new(reader), reads));
        open.queues.push(ReadQueue { namespace: namespace.to_owned(), sender: sender.clone(), task });
        Some(sender)
    }
}

/// A queue's task. The queue can be replaced only after this returns.
async fn run_queue(reader: Arc<BatchReader>, mut reads: mpsc::Receiver<QueuedRead>) {
    send_batches(reader, &mut reads).await;
    close_and_drain(reads).await;
    tracing::debug!("the node does not implement GetMany; sending reads individually");
    sleep(UNSUPPORTED_BACKOFF).await;
}

/// Sends queued reads in batches, until the node reports that it does not implement `GetMany`.
async fn send_batches(reader: Arc<BatchReader>, reads: &mut mpsc::Receiver<QueuedRead>) {
    let mut running = FuturesUnordered::new();
    let mut slow: FuturesUnordered<BatchCall> = FuturesUnordered::new();
    let mut batch = Vec::new();
    loop {
        if !batch.is_empty() {
            let call: BatchCall = Arc::clone(&reader).read_batch(mem::take(&mut batch)).boxed();
            running.push(await_unless_slow(call));
        }
        let is_supported = tokio::select! {
            count = reads.recv_many(&mut batch, GET_KEYS_MAX), if running.len() < CALLS_MAX => count > 0,
            Some(result) = running.next() => match result {
                Ok(is_supported) => {
                    // Let the callers that just got a response add their next reads to the batch.
                    yield_now().await;
                    is_supported
                }
                Err(call) => {
                    slow.push(call);
                    true
                }
            },
            Some(is_supported) = slow.next() => is_supported,
        };
        if !is_supported {
            return;
        }
    }
}

/// Closes the queue and drops its reads, so their callers fall back to a plain `Get`. Just dropping the
/// receiver can miss a read that is being enqueued, whose caller would then hang until the queue is removed.
async fn close_and_drain(mut reads: mpsc::Receiver<QueuedRead>) {
    reads.close();
    while reads.recv().await.is_some() {}
}

/// Awaits `call`, or returns it unfinished if it is slow.
async fn await_unless_slow(mut call: BatchCall) -> Result<bool, BatchCall> {
    let result = timeout(SLOW_CALL_THRESHOLD, &mut call).await;
    result.map_err(|_elapsed| call)
}

impl BatchReader {
    /// Replies to `reads`, or drops them so that their callers fall back to a plain `Get`. Returns false if
    /// the node does not implement `GetMany`.
    async fn read_batch(self: Arc<Self>, mut reads: Vec<QueuedRead>) -> bool {
        // Skip reads whose caller has cancelled.
        reads.retain(|read| !read.reply_tx.is_closed());
        let mut remaining = reads.into_iter();
        while !remaining.as_slice().is_empty() {
            match self.get_many(remaining.as_slice()).await {
                // An empty response violates the protocol, and this loop would make no progress.
                Ok(responses) if responses.is_empty() => return true,
                Ok(responses) => {
                    for (response, read) in responses.into_iter().zip(remaining.by_ref()) {
                        drop(read.reply_tx.send(Ok(Response::new(response))));
                    }
                }
                Err(status) if status.code() == Code::Unimplemented => return false,
                Err(status) if remaining.len() == 1 || affects_all_reads(&status) => {
                    for read in remaining {
                        drop(read.reply_tx.send(Err(status.clone())));
                    }
                    return true;
                }
                Err(_key_error) => return true,
            }
        }
        true
    }

    /// Reads the keys in one call. The responses may cover only a prefix of `reads`.
    async fn get_many(&self, reads: &[QueuedRead]) -> Result<Vec<GetResponse>, Status> {
        let rpc_timeout = reads.iter().filter_map(|read| read.rpc_timeout).max();
        let batch = || GetManyRequest {
            namespace: self.namespace.clone(),
            keys: reads.iter().map(|read| read.key.clone()).collect(),
        };
        let streamed = self.streams.read(batch, || (self.channel.clone(), self.request((), None)));
        let streamed = timeout(rpc_timeout.unwrap_or(Duration::MAX), streamed).await;
        if let Some(result) =
            streamed.map_err(|_elapsed| Status::deadline_exceeded("no response to a read"))?
        {
            return result.map(|response| response.reads);
        }
        let mut client = cas_client(self.channel.clone());
        if let [read] = reads {
            let request = GetRequest { key: read.key.clone(), namespace: self.namespace.clone() };
            return Ok(vec![client.get(self.request(request, rpc_timeout)).await?.into_inner()]);
        }
        let response = client.get_many(self.request(batch(), rpc_timeout)).await?;
        Ok(response.into_inner().reads)
    }

    fn request<T>(&self, message: T, rpc_timeout: Option<Duration>) -> Request<T> {
        build_request(message, self.authorization.as_ref(), rpc_timeout)
    }
}

/// Whether the node or the connection failed, so that every read would fail the same way. Other errors may be
/// caused by a single key.
fn affects_all_reads(status: &Status) -> bool {
    is_local(status) || matches!(status.code(), Code::Unavailable | Code::ResourceExhausted)
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use super::*;

    #[tokio::test]
    async fn read_enqueued_during_close_is_released() {
        let (sender, reads) = mpsc::channel(1);
        let permit = sender.reserve().await.unwrap();
        let mut closing = pin!(close_and_drain(reads));
        assert!(closing.as_mut().now_or_never().is_none(), "closing must wait for the reserved send");
        let (reply_tx, reply_rx) = oneshot::channel();
        permit.send(QueuedRead { key: Bytes::new(), rpc_timeout: None, reply_tx });
        closing.await;
        assert!(reply_rx.await.is_err());
    }
}
