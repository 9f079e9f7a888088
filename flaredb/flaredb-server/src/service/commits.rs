//! `KvCas.CommitEach`: a stream of batches, each committed independently.
//!
//! The overhead of an RPC (headers, tasks, frames) exceeds the cost of a small write, and a stream pays it
//! only once. The number of batches in flight per stream is bounded, so a client that sends too fast is
//! slowed by HTTP/2 flow control instead of receiving errors.
//!
//! Small batches that arrive together are proposed as a group ([`Region::write_group`]). Those of a member, and
//! those that are audited, are always handled one by one.
//!
//! Every accepted batch gets a response, in order, even during shutdown. If a stream ends with OK, the client
//! therefore knows that batches without a response were not applied.

use std::{
    mem,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    vec,
};

use flaredb_proto::v1::{
    CommitFailure, CommitOutcome, CommitRequest, CommitResponse, ErrorDetail, commit_outcome::Outcome,
};
use futures::{
    Stream, StreamExt as _,
    future::{self, BoxFuture},
    stream::{BoxStream, Fuse, FuturesOrdered},
};
use prost::Message as _;
use tonic::{Request, Response, Status, Streaming};

use super::{
    Api,
    caller::Caller,
    cas::{check_format_support, commit_command, commit_response},
    clients::ClientKind,
    shared_records::is_audited,
};
use crate::{
    region::{Region, Route},
    tenants::{Work, run_detached},
};

/// The maximum number of in-flight batches per stream.
const IN_FLIGHT_MAX: usize = 64;
/// A larger batch gains nothing from a group, and would keep the group from fitting its namespace's window.
const GROUPED_BYTES_MAX: usize = 4 << 10;

/// The response to one batch, or the error that ends the stream.
type Item = Result<CommitOutcome, Status>;

/// The response stream of `CommitEach`.
pub(crate) type Commits = Pin<Box<dyn Stream<Item = Item> + Send>>;

/// The parts of a `CommitEach` call that its batches share.
struct StreamCall {
    api: Api,
    caller: Caller,
    client: ClientKind,
    head: Request<()>,
}

/// Reads batches while there is capacity, and yields their responses in order.
struct CommitStream {
    call: Arc<StreamCall>,
    requests: Fuse<BoxStream<'static, Result<CommitRequest, Status>>>,
    /// Consecutive batches for one namespace that have not been started. Empty between polls.
    group: Vec<CommitRequest>,
    /// Groups and single batches.
    running: FuturesOrdered<BoxFuture<'static, Vec<Item>>>,
    finished: vec::IntoIter<Item>,
    in_flight: usize,
}

impl Api {
    /// Commits incoming batches until the client closes the stream or this node shuts down.
    pub(super) fn open_commits(
        &self,
        caller: Caller,
        client: ClientKind,
        request: Request<Streaming<CommitRequest>>,
    ) -> Commits {
        let (metadata, extensions, requests) = request.into_parts();
        let head = Request::from_parts(metadata, extensions, ());
        let call = Arc::new(StreamCall { api: self.clone(), caller, client, head });
        let shutdown = self.stop.clone().cancelled_owned();
        Box::pin(CommitStream {
            call,
            requests: requests.take_until(shutdown).boxed().fuse(),
            group: Vec::new(),
            running: FuturesOrdered::new(),
            finished: Vec::new().into_iter(),
            in_flight: 0,
        })
    }
}

impl Stream for CommitStream {
    type Item = Item;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Item>> {
        loop {
            if let Some(item) = self.finished.next() {
                self.in_flight -= 1;
                return Poll::Ready(Some(item));
            }
            while self.in_flight < IN_FLIGHT_MAX
                && let Poll::Ready(Some(request)) = self.requests.poll_next_unpin(context)
            {
                self.accept(request);
            }
            self.start_group();
            match ready!(self.running.poll_next_unpin(context)) {
                Some(items) => self.finished = items.into_iter(),
                None if self.requests.is_done() => return Poll::Ready(None),
                None => return Poll::Pending,
            }
        }
    }
}

impl CommitStream {
    fn accept(&mut self, request: Result<CommitRequest, Status>) {
        self.in_flight += 1;
        let mut request = match request {
            Ok(request) => request,
            Err(status) => {
                self.start_group();
                return self.running.push_back(Box::pin(future::ready(vec![Err(status)])));
            }
        };
        self.call.caller.resolve(&mut request.namespace);
        let is_groupable = self.call.is_groupable(&request);
        if !is_groupable || self.group.first().is_some_and(|first| first.namespace != request.namespace) {
            self.start_group();
        }
        if is_groupable {
            self.group.push(request);
        } else {
            self.running.push_back(Box::pin(Arc::clone(&self.call).commit_alone(request)));
        }
    }

    fn start_group(&mut self) {
        if !self.group.is_empty() {
            let group = mem::take(&mut self.group);
            self.running.push_back(Box::pin(Arc::clone(&self.call).commit_group(group)));
        }
    }
}

impl StreamCall {
    /// Whether a batch passes all checks, and needs neither a turn nor an audit entry.
    fn is_groupable(&self, request: &CommitRequest) -> bool {
        let is_supported = |region: &Arc<Region>| check_format_support(region, request).is_ok();
        self.caller.project().is_none()
            && !is_audited(&request.namespace)
            && request.encoded_len() <= GROUPED_BYTES_MAX
            && self.api.authorize_commit(&self.caller, request).is_ok_and(is_supported)
    }

    /// Commits batches for one namespace, all of which are [groupable](Self::is_groupable).
    async fn commit_group(self: Arc<Self>, requests: Vec<CommitRequest>) -> Vec<Item> {
        let namespace = &requests[0].namespace;
        let region = match self.api.regions.for_namespace(namespace) {
            Ok(region) => region,
            Err(error) => return vec![Ok(outcome(Err(error.into()))); requests.len()],
        };
        let ts = self.api.clock.now();
        let command = |request: &CommitRequest, namespace_id| commit_command(request, namespace_id, ts);
        let mut items = Vec::with_capacity(requests.len());
        for result in region.write_group(namespace, &requests, command).await {
            let mut response = result.map(commit_response).map_err(Status::from);
            if let Ok(response) = &mut response {
                self.client.fit_response(response);
            }
            items.push(Ok(outcome(response)));
        }
        items
    }

    async fn commit_alone(self: Arc<Self>, request: CommitRequest) -> Vec<Item> {
        let result = match self.caller.project() {
            Some(_) => run_detached(Box::pin(async move { self.commit(request).await })).await,
            None => Ok(self.commit(request).await),
        };
        vec![result.map(outcome).map_err(Status::from)]
    }

    /// A stream's batches are never forwarded: its client must learn that the leader has changed.
    async fn commit(&self, request: CommitRequest) -> Result<CommitResponse, Status> {
        let audit = self.api.audit_commit(&self.head, &request);
        let region = audit.check(self.api.authorize_commit(&self.caller, &request))?;
        let turn = self.api.tenants.admit(self.caller.project(), || Work::batch(&request)).await?;
        audit.announce();
        let result = self.api.commit_one(region, self.client, Route::Local, turn, request).await;
        audit.finish(result, |response| response.success).await.map(Response::into_inner)
    }
}

fn outcome(result: Result<CommitResponse, Status>) -> CommitOutcome {
    let outcome = match result {
        Ok(response) => Outcome::Answer(response),
        Err(status) => Outcome::Failure(failure(&status)),
    };
    CommitOutcome { outcome: Some(outcome) }
}

fn failure(status: &Status) -> CommitFailure {
    // Missing details decode as an empty `ErrorDetail`, which is dropped.
    let detail = ErrorDetail::decode(status.details()).ok().filter(|detail| detail.kind.is_some());
    CommitFailure { code: status.code().into(), message: status.message().to_owned(), detail }
}
