//! Streaming commits, which save bulk writers the cost of one RPC per batch.
//!
//! There are no automatic retries. The stream is tied to one leader, and if that leader fails, every
//! unacknowledged batch has an unknown outcome. The caller can safely resend batches that have idempotency
//! ids.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll},
};

use flaredb_proto::v1::{CommitFailure, CommitOutcome, CommitRequest, CommitResponse, commit_outcome};
use futures::{Stream, stream};
use photon_dial::describe_status;
use prost::Message as _;
use tokio::sync::mpsc;
use tonic::{Code, Request, Response, Status, Streaming};

use crate::{
    Error, NodeError, RdbClient, check,
    client::CallPolicy,
    outcome::{self, Outcome},
    strong::{cas_client, committed_revision},
};

/// Capacity of the send queue. Senders wait when it is full.
const SEND_QUEUE_CAPACITY: usize = 64;

/// Opening a stream has no side effects, so it is retried like a read.
const OPEN_POLICY: CallPolicy = CallPolicy { stream: true, ..CallPolicy::READ };

/// The revisions of a stream's batches, in send order.
///
/// A failed batch does not stop the others. After [`Error::Unavailable`] the node may no longer be the
/// leader, so open a new stream. If the last item is [`Error::Unavailable`], no unacknowledged batch was
/// applied. If it is [`Error::Indeterminate`], every unacknowledged batch has an unknown outcome.
pub struct Commits(Pin<Box<dyn Stream<Item = Result<u64, Error>> + Send>>);

impl Stream for Commits {
    type Item = Result<u64, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.as_mut().poll_next(context)
    }
}

impl std::fmt::Debug for Commits {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Commits").finish_non_exhaustive()
    }
}

/// The sending half of a commit stream. After it is dropped, the stream ends once every batch has a response.
#[derive(Debug)]
pub struct CommitSender {
    requests: mpsc::Sender<CommitRequest>,
    sent: Arc<AtomicU64>,
}

impl CommitSender {
    /// Queues a batch, waiting if the queue is full.
    ///
    /// # Errors
    /// [`Error::Invalid`] or [`Error::TooLarge`] if the batch fails validation, [`Error::Unavailable`] if the
    /// stream is closed. In these cases the batch was not sent.
    pub async fn send(&self, request: CommitRequest) -> Result<(), Error> {
        check::batch(&request)?;
        let result = self.requests.send(request).await;
        result.map_err(|_closed| unavailable(String::new(), "the stream is closed".to_owned()))?;
        self.sent.fetch_add(1, Ordering::Release);
        Ok(())
    }
}

impl RdbClient {
    /// Opens a commit stream to the leader. Up to 64 batches are in flight, and they may be applied in any
    /// order.
    ///
    /// # Errors
    /// Never a conflict or an unknown outcome.
    pub async fn commit_each(&self) -> Result<(CommitSender, Commits), Error> {
        let send = |channel, request: Request<()>| async move {
            let (requests, receiver) = mpsc::channel(SEND_QUEUE_CAPACITY);
            let request = request.map(|()| stream::unfold(receiver, next_request));
            let response = cas_client(channel).commit_each(request).await?;
            Ok(response.map(|responses| (requests, responses)))
        };
        let (node, (requests, responses)) = self.call_node(OPEN_POLICY, (), send).await?;
        let sent = Arc::new(AtomicU64::new(0));
        let state = ResponseStream {
            endpoint: node.address.clone(),
            responses,
            received: 0,
            sent: Arc::clone(&sent),
        };
        let results = stream::unfold(Some(state), next_result);
        Ok((CommitSender { requests, sent }, Commits(Box::pin(results))))
    }
}

async fn next_request<T>(mut receiver: mpsc::Receiver<T>) -> Option<(T, mpsc::Receiver<T>)> {
    Some((receiver.recv().await?, receiver))
}

/// The receiving state of an open commit stream.
struct ResponseStream {
    endpoint: String,
    responses: Streaming<CommitOutcome>,
    received: u64,
    sent: Arc<AtomicU64>,
}

async fn next_result(state: Option<ResponseStream>) -> Option<(Result<u64, Error>, Option<ResponseStream>)> {
    let mut state = state?;
    match state.responses.message().await {
        Ok(Some(outcome)) => {
            state.received += 1;
            Some((outcome_to_revision(outcome, &state.endpoint), Some(state)))
        }
        Ok(None) if state.all_received() => None,
        Ok(None) => {
            let message = "the stream ended".to_owned();
            let clean = closed_cleanly(&mut state.responses).await;
            let error =
                if clean { unavailable(state.endpoint, message) } else { state.disconnect_error(message) };
            Some((Err(error), None))
        }
        Err(status) => Some((Err(state.disconnect_error(describe_status(&status))), None)),
    }
}

impl ResponseStream {
    fn all_received(&self) -> bool {
        self.received >= self.sent.load(Ordering::Acquire)
    }

    fn disconnect_error(&self, message: String) -> Error {
        if self.all_received() {
            return unavailable(self.endpoint.clone(), message);
        }
        Error::Indeterminate { source: NodeError { endpoint: self.endpoint.clone(), message } }
    }
}

fn unavailable(endpoint: String, message: String) -> Error {
    Error::Unavailable { source: NodeError { endpoint, message } }
}

/// Whether the server itself closed the stream, with trailers. If so, it accepted only the batches it
/// responded to.
pub(crate) async fn closed_cleanly(responses: &mut Streaming<CommitOutcome>) -> bool {
    matches!(responses.trailers().await, Ok(Some(_)))
}

/// Converts a streamed outcome to the result that a unary `Commit` call would return.
pub(crate) fn to_unary_result(outcome: CommitOutcome) -> Result<Response<CommitResponse>, Status> {
    match outcome.outcome {
        Some(commit_outcome::Outcome::Answer(response)) => Ok(Response::new(response)),
        Some(commit_outcome::Outcome::Failure(failure)) => Err(failure_to_status(failure)),
        None => Err(Status::unknown("unknown commit outcome type")),
    }
}

fn failure_to_status(failure: CommitFailure) -> Status {
    let details = failure.detail.map(|detail| detail.encode_to_vec()).unwrap_or_default();
    Status::with_details(Code::from_i32(failure.code), failure.message, details.into())
}

fn outcome_to_revision(outcome: CommitOutcome, endpoint: &str) -> Result<u64, Error> {
    match to_unary_result(outcome) {
        Ok(response) => committed_revision(response.into_inner()),
        Err(status) => Err(status_to_error(&status, endpoint)),
    }
}

fn status_to_error(status: &Status, endpoint: &str) -> Error {
    let source = || NodeError { endpoint: endpoint.to_owned(), message: describe_status(status) };
    match outcome::from_status(status, endpoint) {
        Outcome::Refused(error) => error,
        Outcome::Unknown => Error::Indeterminate { source: source() },
        Outcome::Redirected(_) | Outcome::Unreachable | Outcome::Unavailable | Outcome::Busy => {
            Error::Unavailable { source: source() }
        }
    }
}
