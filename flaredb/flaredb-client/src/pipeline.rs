//! Pipelines the batches of many callers over one stream to a node.
//!
//! On both client and server, a unary RPC costs more than a small write. Concurrent batches to a node
//! therefore share a `KvCas.CommitEach` stream, which is opened once several are in flight or many follow
//! each other closely. If the stream is full or not open, a batch uses a unary RPC, so opening a stream never
//! delays a write.
//!
//! Callers get the same results as from a unary RPC. A node responds in request order, and if it closes the
//! stream cleanly it has accepted nothing after its last response. So a batch without a response was not
//! applied if it was never sent or the stream closed cleanly. If the stream broke, its outcome is unknown.

use std::{
    collections::VecDeque,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use flaredb_proto::v1::{CommitOutcome, CommitRequest, CommitResponse};
use futures::{Stream, stream};
use photon_dial::describe_status;
use tokio::{
    sync::{mpsc, oneshot},
    task::JoinSet,
    time::Instant,
};
use tonic::{Code, Request, Response, Status, Streaming, transport::Channel};

use crate::{RdbClient, burst::Burst, client::Node, commits, strong::cas_client};

/// Maximum batches in a stream, equal to the number a node processes concurrently. Further batches use unary
/// RPCs, which an overloaded node can reject, whereas a stream would only queue them.
const STREAM_CAPACITY: usize = 64;

/// Delay before the next attempt after a stream fails to open.
const REOPEN_DELAY: Duration = Duration::from_secs(1);

type CommitResult = Result<Response<CommitResponse>, Status>;

/// The commit pipeline to one node.
#[derive(Debug, Default)]
pub(crate) struct Pipeline {
    /// Batches in flight to the node, streamed or unary.
    in_flight: AtomicUsize,
    state: Arc<Mutex<StreamState>>,
    unary_calls: Burst,
    /// The tasks of the current stream and of streams that are still closing.
    tasks: Mutex<JoinSet<()>>,
}

#[derive(Debug, Default)]
enum StreamState {
    #[default]
    Closed,
    Opening,
    Open(OpenStream),
    /// Opening failed. No new attempt is made before this time.
    Backoff(Instant),
}

#[derive(Debug)]
struct OpenStream {
    batches: mpsc::Sender<Batch>,
    pending: Arc<PendingBatches>,
}

#[derive(Debug)]
struct Batch {
    request: CommitRequest,
    reply_tx: oneshot::Sender<CommitResult>,
}

/// The batches that were sent and are awaiting a response.
#[derive(Debug, Default)]
struct PendingBatches(Mutex<PendingState>);

#[derive(Debug, Default)]
struct PendingState {
    /// Reply channels, in send order.
    waiters: VecDeque<oneshot::Sender<CommitResult>>,
    /// True once the stream accepts no more batches.
    closed: bool,
}

/// Fails the pending batches if the stream's task is dropped, as when its runtime shuts down.
struct CloseOnDrop<'a>(&'a PendingBatches);

impl Drop for CloseOnDrop<'_> {
    fn drop(&mut self) {
        self.0.close(&stream_lost("its task was dropped"));
    }
}

/// Decrements an in-flight counter when dropped.
pub(crate) struct InFlight<'a>(pub(crate) &'a AtomicUsize);

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl RdbClient {
    /// Commits a batch on `node`. `timeout` is sent to the server with a unary RPC.
    pub(crate) async fn commit_at(
        &self,
        node: &Node,
        batch: CommitRequest,
        timeout: Option<Duration>,
    ) -> CommitResult {
        let unary =
            |batch| async move { cas_client(node.channel()).commit(self.request(batch, timeout)).await };
        self.stream_or(node, batch, |response| response, unary).await
    }

    /// Commits a batch through the node's stream and converts its response. Without a usable stream, calls
    /// `unary`, which must have the same effect.
    pub(crate) async fn stream_or<R, F>(
        &self,
        node: &Node,
        batch: CommitRequest,
        convert: fn(CommitResponse) -> R,
        unary: impl FnOnce(CommitRequest) -> F,
    ) -> Result<Response<R>, Status>
    where
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let is_concurrent = node.own.batches.in_flight.fetch_add(1, Ordering::Relaxed) > 0;
        let _in_flight = InFlight(&node.own.batches.in_flight);
        match self.try_enqueue(node, batch, is_concurrent) {
            // The reply channel is dropped only if the stream closed before sending the batch.
            Ok(reply_rx) => Ok(reply_rx.await.map_err(|_dropped| not_accepted())??.map(convert)),
            // Boxed so that the futures of streamed batches do not include this large one.
            Err(batch) => Box::pin(unary(batch)).await,
        }
    }

    /// Queues a batch on the node's stream, or returns it to be sent as a unary RPC. If there is no stream
    /// and the node is in heavy use, starts opening one for later batches.
    fn try_enqueue(
        &self,
        node: &Node,
        batch: CommitRequest,
        is_concurrent: bool,
    ) -> Result<oneshot::Receiver<CommitResult>, CommitRequest> {
        let mut state = lock(&node.own.batches.state);
        match &*state {
            StreamState::Open(open) => match open.send(batch) {
                Ok(reply_rx) => return Ok(reply_rx),
                Err((batch, false)) => return Err(batch),
                Err((batch, true)) => {
                    *state = StreamState::Closed;
                    return Err(batch);
                }
            },
            StreamState::Opening => {}
            StreamState::Backoff(until) if *until > Instant::now() => {}
            StreamState::Closed | StreamState::Backoff(_)
                if !is_concurrent && !node.own.batches.unary_calls.count_call() => {}
            StreamState::Closed | StreamState::Backoff(_) => {
                *state = StreamState::Opening;
                node.own.batches.open(node.channel(), self.request((), None));
            }
        }
        Err(batch)
    }
}

impl Pipeline {
    fn open(&self, channel: Channel, request: Request<()>) {
        let mut tasks = lock(&self.tasks);
        while tasks.try_join_next().is_some() {}
        tasks.spawn(run_stream(Arc::clone(&self.state), channel, request));
    }
}

impl OpenStream {
    /// Queues a batch. On failure returns the batch, and true if the stream is closed rather than full.
    fn send(&self, request: CommitRequest) -> Result<oneshot::Receiver<CommitResult>, (CommitRequest, bool)> {
        let (closed, sent) = self.pending.state();
        let queued = self.batches.max_capacity() - self.batches.capacity();
        if closed || sent + queued >= STREAM_CAPACITY {
            return Err((request, closed));
        }
        let (reply_tx, reply_rx) = oneshot::channel();
        match self.batches.try_send(Batch { request, reply_tx }) {
            Ok(()) => Ok(reply_rx),
            Err(mpsc::error::TrySendError::Full(batch)) => Err((batch.request, false)),
            Err(mpsc::error::TrySendError::Closed(batch)) => Err((batch.request, true)),
        }
    }
}

/// Opens a stream and dispatches its responses until it closes.
async fn run_stream(state: Arc<Mutex<StreamState>>, channel: Channel, request: Request<()>) {
    let (batches, receiver) = mpsc::channel(STREAM_CAPACITY);
    let pending = Arc::new(PendingBatches::default());
    let requests = request_stream(receiver, Arc::clone(&pending));
    match cas_client(channel).commit_each(request.map(|()| requests)).await {
        Ok(response) => {
            *lock(&state) = StreamState::Open(OpenStream { batches, pending: Arc::clone(&pending) });
            let _guard = CloseOnDrop(&pending);
            let status = pending.dispatch_responses(response.into_inner()).await;
            pending.close(&status);
        }
        Err(status) => {
            tracing::debug!(error = %describe_status(&status), "cannot open a commit stream; falling back to unary calls");
            *lock(&state) = StreamState::Backoff(Instant::now() + REOPEN_DELAY);
        }
    }
}

/// Yields the queued batches, registering each as pending before it is sent.
fn request_stream(
    receiver: mpsc::Receiver<Batch>,
    pending: Arc<PendingBatches>,
) -> impl Stream<Item = CommitRequest> {
    stream::unfold((receiver, pending), |(mut receiver, pending)| async move {
        loop {
            let batch = receiver.recv().await?;
            // Skip batches whose caller has cancelled.
            if batch.reply_tx.is_closed() {
                continue;
            }
            return pending.register(batch.reply_tx).then_some((batch.request, (receiver, pending)));
        }
    })
}

impl PendingBatches {
    /// Returns whether the stream is closed, and the number of pending batches.
    fn state(&self) -> (bool, usize) {
        let state = lock(&self.0);
        (state.closed, state.waiters.len())
    }

    /// Registers the reply channel of the next batch. Returns false if the stream is closed.
    fn register(&self, reply_tx: oneshot::Sender<CommitResult>) -> bool {
        let mut state = lock(&self.0);
        if !state.closed {
            state.waiters.push_back(reply_tx);
        }
        !state.closed
    }

    /// Dispatches responses until the stream closes. Returns the status for batches that are still pending.
    async fn dispatch_responses(&self, mut outcomes: Streaming<CommitOutcome>) -> Status {
        loop {
            match outcomes.message().await {
                Ok(Some(outcome)) => {
                    if !self.complete_oldest(commits::to_unary_result(outcome)) {
                        return stream_lost("a response without a request");
                    }
                }
                Ok(None) if commits::closed_cleanly(&mut outcomes).await => return not_accepted(),
                Ok(None) => return stream_lost("it ended without a status"),
                Err(status) => return stream_lost(&describe_status(&status)),
            }
        }
    }

    /// Delivers a result to the oldest pending batch. Returns false if no batch is pending.
    fn complete_oldest(&self, result: CommitResult) -> bool {
        let mut state = lock(&self.0);
        // A node that is not the leader, or is stepping down, will also reject later batches.
        state.closed |= result.as_ref().is_err_and(|status| status.code() == Code::Unavailable);
        // The send fails only if the caller has cancelled.
        let Some(waiter) = state.waiters.pop_front() else { return false };
        drop(waiter.send(result));
        true
    }

    /// Stops accepting batches and fails all pending ones with `status`.
    fn close(&self, status: &Status) {
        let mut state = lock(&self.0);
        state.closed = true;
        for waiter in state.waiters.drain(..) {
            drop(waiter.send(Err(status.clone())));
        }
    }
}

/// The status of a batch that was definitely not applied.
fn not_accepted() -> Status {
    Status::unavailable("the commit stream closed before this batch was accepted")
}

/// The status of a batch that may have been applied.
fn stream_lost(reason: &str) -> Status {
    Status::unknown(format!("the commit stream was lost: {reason}"))
}
