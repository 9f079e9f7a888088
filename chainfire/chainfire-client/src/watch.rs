//! Watches that deliver whole revisions exactly once and in order, across reconnects and leader changes.
//!
//! The stream tracks the first undelivered revision and resumes from it on any node. It ends only with an
//! error that reconnecting cannot fix.
//!
//! A server sends progress notifications only every ten minutes, so an idle watch sends progress requests.
//! The response is used only as a liveness check: etcd before 3.4.25 and 3.5.8 may send it ahead of queued
//! events, so its revision does not show what has been delivered.

use std::{
    collections::VecDeque,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use chainfire_proto::{
    KeyRange,
    etcdserverpb::{
        WatchCreateRequest, WatchProgressRequest, WatchRequest as StreamRequest, WatchResponse,
        watch_client::WatchClient, watch_request::RequestUnion,
    },
};
use futures::{Stream, StreamExt as _, stream};
use photon_dial::{Node, describe_status, pause, period_start};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout_at},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming, transport::Channel};

use crate::{
    Client, Error, Revision,
    client::CallOptions,
    kv::revision,
    outcome::{self, Outcome},
    revisions::RevisionAssembler,
};

/// Maximum response size. The server fragments larger responses, unless a single event exceeds it.
const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// Idle time after which a progress request is sent.
const PROGRESS_REQUEST_INTERVAL: Duration = Duration::from_millis(2_500);
/// Number of unanswered progress requests after which the connection is considered dead.
const UNANSWERED_REQUESTS_MAX: u32 = 4;
/// The watch ID in a progress response, which applies to all watches on the stream.
const BROADCAST_WATCH_ID: i64 = -1;
/// Capacity of the queue of unsent requests.
const REQUEST_QUEUE_CAPACITY: usize = 8;

/// The parameters of a watch.
#[derive(Debug, Clone)]
pub struct WatchRequest {
    /// The keys to watch.
    pub range: KeyRange,
    /// The first revision to deliver, or 0 for changes made after the watch is opened.
    pub from: i64,
    /// Whether events include the previous key-value pair.
    pub prev_kv: bool,
}

/// How a watch that ends with its connection checks that connection.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Liveness {
    /// The period of progress requests while the watch is idle.
    pub(crate) interval: Duration,
    /// How long the node has to respond to one.
    pub(crate) timeout: Duration,
}

/// A stream of revisions. While idle, it yields a revision without events every few seconds, meaning that
/// everything up to it has been delivered.
///
/// An error ends the stream. After [`Error::TooOld`], the caller must read the current state again.
pub struct Watch(Pin<Box<dyn Stream<Item = Result<Revision, Error>> + Send>>);

impl Stream for Watch {
    type Item = Result<Revision, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.as_mut().poll_next(context)
    }
}

impl std::fmt::Debug for Watch {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Watch").finish_non_exhaustive()
    }
}

impl Client {
    /// Opens a watch.
    ///
    /// # Errors
    /// [`Error::TooOld`], here or in the stream, if the start revision has been compacted. Otherwise any
    /// [`Error`] except [`Error::Indeterminate`].
    pub async fn watch(&self, request: WatchRequest) -> Result<Watch, Error> {
        self.open_watch(request, None).await
    }

    /// With `liveness`, the watch does not reconnect but ends with an error.
    pub(crate) async fn open_watch(
        &self,
        request: WatchRequest,
        liveness: Option<Liveness>,
    ) -> Result<Watch, Error> {
        // Fix the start revision now, so that it survives a connection that fails before its first response.
        let from = if request.from > 0 { request.from } else { self.revision_at(&request.range).await? + 1 };
        let mut state = WatchState {
            client: self.clone(),
            request,
            liveness,
            assembler: RevisionAssembler::starting_at(from),
            ready: VecDeque::new(),
            connection: None,
            failures: 0,
        };
        state.connection = Some(state.connect().await?);
        Ok(Watch(Box::pin(stream::unfold(Some(state), step))))
    }
}

struct WatchConnection {
    node: Arc<Node<()>>,
    id: i64,
    responses: Streaming<WatchResponse>,
    requests: mpsc::Sender<StreamRequest>,
    unanswered: u32,
}

struct WatchState {
    client: Client,
    request: WatchRequest,
    liveness: Option<Liveness>,
    assembler: RevisionAssembler,
    ready: VecDeque<Revision>,
    connection: Option<WatchConnection>,
    /// Number of connection failures since the last response.
    failures: u32,
}

enum ConnectionEvent {
    Response(WatchResponse),
    Idle,
    Closed(Status),
}

/// Produces the next stream item. The stream ends after an error.
async fn step(state: Option<WatchState>) -> Option<(Result<Revision, Error>, Option<WatchState>)> {
    let mut state = state?;
    match state.next().await {
        Ok(revision) => Some((Ok(revision), Some(state))),
        Err(error) => Some((Err(error), None)),
    }
}

impl WatchState {
    async fn next(&mut self) -> Result<Revision, Error> {
        loop {
            if let Some(revision) = self.ready.pop_front() {
                return Ok(revision);
            }
            let Some(connection) = &mut self.connection else {
                if self.liveness.is_some() {
                    return Err(Error::NotNow { message: "the watch lost its connection".to_owned() });
                }
                self.reconnect().await?;
                continue;
            };
            match connection.next(self.liveness).await {
                ConnectionEvent::Response(response) => {
                    self.failures = 0;
                    connection.unanswered = 0;
                    self.handle_response(response)?;
                }
                ConnectionEvent::Idle => self.request_progress()?,
                ConnectionEvent::Closed(status) => self.handle_disconnect(&status)?,
            }
        }
    }

    fn handle_response(&mut self, response: WatchResponse) -> Result<(), Error> {
        let Some(connection) = &self.connection else { return Ok(()) };
        if response.canceled {
            return self.handle_cancel(&response);
        }
        let header_revision = revision(response.header.as_ref());
        if response.watch_id == BROADCAST_WATCH_ID {
            let revision = header_revision.min(self.assembler.delivered());
            self.ready.push_back(Revision { revision, events: Vec::new() });
        } else if response.events.is_empty() && !response.created && !response.fragment {
            self.ready.extend(self.assembler.progress(header_revision));
        } else {
            let endpoint = &connection.node.address;
            let revisions = self.assembler.push_response(response);
            self.ready.extend(revisions.map_err(|error| Error::protocol(endpoint, error.to_string()))?);
        }
        Ok(())
    }

    fn handle_cancel(&mut self, response: &WatchResponse) -> Result<(), Error> {
        let requested = self.assembler.delivered() + 1;
        let reason = response.cancel_reason.clone();
        if response.compact_revision > 0 {
            return Err(Error::TooOld { requested, oldest: response.compact_revision });
        }
        if reason.contains("permission denied") {
            return Err(Error::Denied { message: reason });
        }
        self.handle_disconnect(&Status::unavailable(format!("the watch was cancelled: {reason}")))
    }

    fn request_progress(&mut self) -> Result<(), Error> {
        let Some(connection) = &mut self.connection else { return Ok(()) };
        let unanswered_max = if self.liveness.is_some() { 1 } else { UNANSWERED_REQUESTS_MAX };
        if connection.unanswered >= unanswered_max {
            return self.handle_disconnect(&Status::unavailable("the stream timed out"));
        }
        connection.unanswered += 1;
        let request = RequestUnion::ProgressRequest(WatchProgressRequest {});
        // If the queue is full, earlier requests are still unsent. This one counts towards the timeout
        // anyway.
        if let Err(error) = connection.requests.try_send(StreamRequest { request_union: Some(request) }) {
            tracing::debug!(error = %error, "failed to queue a watch progress request");
        }
        Ok(())
    }

    /// Connects at the first revision that was not delivered.
    async fn connect(&mut self) -> Result<WatchConnection, Error> {
        let (key, range_end) = self.request.range.clone().into_request();
        let from = self.assembler.resume();
        let create = WatchCreateRequest {
            key,
            range_end,
            start_revision: from,
            progress_notify: true,
            prev_kv: self.request.prev_kv,
            fragment: true,
            ..WatchCreateRequest::default()
        };
        let options = CallOptions::READ.at_revision(from).streaming();
        let (node, opened_stream) = self.client.call_node(options, create, open_stream).await?;
        let OpenedStream { first, responses, requests } = opened_stream;
        let connection = WatchConnection { node, id: first.watch_id, responses, requests, unanswered: 0 };
        if first.canceled {
            self.connection = Some(connection);
            self.handle_cancel(&first)?;
            return Err(Error::NotNow { message: first.cancel_reason });
        }
        Ok(connection)
    }

    async fn reconnect(&mut self) -> Result<(), Error> {
        if let Some(round) = self.failures.checked_sub(2) {
            // The first reconnect has no backoff, because another node is usually available.
            sleep(pause(round, rand::random())).await;
        }
        match self.connect().await {
            Ok(connection) => self.connection = Some(connection),
            Err(error) if error.is_definite() => return Err(error),
            Err(error) => {
                tracing::warn!(%error, "failed to reconnect a watch; retrying");
                self.failures = self.failures.saturating_add(1);
            }
        }
        Ok(())
    }

    fn handle_disconnect(&mut self, status: &Status) -> Result<(), Error> {
        let Some(WatchConnection { node, .. }) = self.connection.take() else { return Ok(()) };
        let request_info = outcome::RequestInfo { revision: self.assembler.delivered() + 1, read_only: true };
        match outcome::classify_status(status, &node.address, request_info) {
            // A token error is not fatal: the next connection fetches a new token.
            Outcome::Refused(error) if !outcome::needs_token(status) => return Err(error),
            _ => {}
        }
        tracing::debug!(node = node.address, words = describe_status(status), "a watch lost its connection");
        self.client.fail_over_from(&node);
        self.failures = self.failures.saturating_add(1);
        Ok(())
    }
}

impl WatchConnection {
    async fn next(&mut self, liveness: Option<Liveness>) -> ConnectionEvent {
        loop {
            let now = Instant::now();
            let idle_at = match liveness {
                None => now + PROGRESS_REQUEST_INTERVAL,
                Some(Liveness { timeout, .. }) if self.unanswered > 0 => now + timeout,
                Some(Liveness { interval, .. }) => period_start(now, interval) + interval,
            };
            match timeout_at(idle_at, self.responses.message()).await {
                Ok(Ok(Some(response))) if self.is_for_this_watch(&response) => {
                    return ConnectionEvent::Response(response);
                }
                Ok(Ok(Some(_))) => {}
                Ok(Ok(None)) => return ConnectionEvent::Closed(Status::unavailable("the stream ended")),
                Ok(Err(status)) => return ConnectionEvent::Closed(status),
                Err(_elapsed) => return ConnectionEvent::Idle,
            }
        }
    }

    fn is_for_this_watch(&self, response: &WatchResponse) -> bool {
        response.watch_id == self.id || response.watch_id == BROADCAST_WATCH_ID
    }
}

/// A newly opened watch stream and its first response.
struct OpenedStream {
    first: WatchResponse,
    responses: Streaming<WatchResponse>,
    requests: mpsc::Sender<StreamRequest>,
}

/// Opens a stream, sends the create request and reads the first response.
async fn open_stream(
    channel: Channel,
    request: Request<WatchCreateRequest>,
) -> Result<Response<OpenedStream>, Status> {
    let (requests, receiver) = mpsc::channel(REQUEST_QUEUE_CAPACITY);
    let request = request.map(|create| {
        let create = StreamRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        stream::iter([create]).chain(ReceiverStream::new(receiver))
    });
    let mut client = WatchClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
    let mut responses = client.watch(request).await?.into_inner();
    match responses.message().await? {
        Some(first) if first.canceled && first.compact_revision == 0 => {
            let retryable_status = outcome::retryable_watch_status(&first.cancel_reason);
            retryable_status
                .map_or_else(|| Ok(Response::new(OpenedStream { first, responses, requests })), Err)
        }
        Some(first) if first.created => Ok(Response::new(OpenedStream { first, responses, requests })),
        _ => Err(Status::unavailable("the stream did not begin with the watch's creation")),
    }
}
