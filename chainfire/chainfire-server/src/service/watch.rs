//! The `Watch` service: a bidirectional stream on which a client creates and cancels watches.
//!
//! Delivery is pull-based, so events cannot be dropped. A stream reads a bounded batch from where its watches
//! stopped, and gRPC flow control determines when it reads again.

use std::pin::Pin;

use chainfire_proto::etcdserverpb::{WatchRequest, WatchResponse, watch_server::Watch};
use futures::{Stream, StreamExt as _, stream};
use tonic::{Request, Response, Status, Streaming};

use super::watch_stream::Session;
use crate::api::{Api, LeaderRequirement};

type WatchResponses = Pin<Box<dyn Stream<Item = Result<WatchResponse, Status>> + Send>>;

#[tonic::async_trait]
impl Watch for Api {
    type WatchStream = WatchResponses;

    async fn watch(
        &self,
        request: Request<Streaming<WatchRequest>>,
    ) -> Result<Response<WatchResponses>, Status> {
        let stream_caller = self.stream_caller(&request)?;
        let leader = LeaderRequirement::new(self, &request);
        let session = Session::new(self.clone(), stream_caller, leader, request.into_inner());
        Ok(Response::new(stream::unfold(Some(session), step).fuse().boxed()))
    }
}

/// Produces the next stream item. The stream ends after an error.
async fn step(session: Option<Session>) -> Option<(Result<WatchResponse, Status>, Option<Session>)> {
    let mut session = session?;
    match session.next().await {
        Ok(Some(response)) => Some((Ok(response), Some(session))),
        Ok(None) => None,
        Err(status) => Some((Err(status), None)),
    }
}
