//! `KvCas.CommitEach`: a stream of batches, each committed independently.
//!
//! The overhead of an RPC (headers, tasks, frames) exceeds the cost of a small write, and a stream pays it
//! only once. The number of batches in flight per stream is bounded, so a client that sends too fast is
//! slowed by HTTP/2 flow control instead of receiving errors.
//!
//! Every accepted batch gets a response, in order, even during shutdown. If a stream ends with OK, the client
//! therefore knows that batches without a response were not applied.

use std::{pin::Pin, sync::Arc};

use flaredb_proto::v1::{
    CommitFailure, CommitOutcome, CommitRequest, CommitResponse, ErrorDetail, commit_outcome::Outcome,
};
use futures::{Stream, StreamExt as _};
use prost::Message as _;
use tonic::{Request, Response, Status, Streaming};

use super::{Api, caller::Caller, clients::ClientKind};
use crate::{
    region::Route,
    tenants::{Work, run_detached},
};

/// The maximum number of in-flight batches per stream.
const IN_FLIGHT_MAX: usize = 64;

/// The response stream of `CommitEach`.
pub(crate) type Commits = Pin<Box<dyn Stream<Item = Result<CommitOutcome, Status>> + Send>>;

/// The parts of a `CommitEach` call that its batches share.
struct StreamCall {
    api: Api,
    caller: Caller,
    client: ClientKind,
    head: Request<()>,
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
        let commit = move |request: Result<CommitRequest, Status>| {
            let call = Arc::clone(&call);
            async move {
                let request = request?;
                let result = match call.caller.project().is_some() {
                    true => run_detached(Box::pin(async move { call.commit(request).await })).await?,
                    false => call.commit(request).await,
                };
                Ok(outcome(result))
            }
        };
        Box::pin(requests.take_until(shutdown).map(commit).buffered(IN_FLIGHT_MAX))
    }
}

impl StreamCall {
    /// A stream's batches are never forwarded: its client must learn that the leader has changed.
    async fn commit(&self, mut request: CommitRequest) -> Result<CommitResponse, Status> {
        self.caller.resolve(&mut request.namespace);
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
