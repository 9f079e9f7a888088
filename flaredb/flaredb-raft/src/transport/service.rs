//! The server side of the Raft transport.
//!
//! Each request's route is validated first: it must name this cluster, this node and a region hosted here. An
//! unreadable message ends its stream, and openraft retries.

use std::{pin::Pin, sync::Arc};

use futures::{Stream, StreamExt as _, TryFutureExt as _, future, stream};
use openraft::raft::{TransferLeaderError, TransferLeaderRequest, VoteRequest};
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming};

use super::{AppendError, AppendResult, decode_append, encode_result, forward};
use crate::{
    group::{Group, Replica},
    log::region::Tail,
    node::Regions,
    proto::v1::{self, raft_transport_server::RaftTransport},
    types::{LogId, TypeConfig, Vote},
};

/// The gRPC service that handles Raft messages from a node's peers.
#[derive(Clone, Debug)]
pub struct Service {
    pub(crate) cluster_id: String,
    pub(crate) node_id: u64,
    pub(crate) regions: Arc<Regions>,
}

fn missing_field(field: &str) -> Status {
    Status::invalid_argument(format!("the message has no {field}"))
}

fn unavailable(error: impl ToString) -> Status {
    Status::unavailable(error.to_string())
}

fn require_vote(vote: Option<v1::Vote>) -> Result<Vote, Status> {
    vote.map(Vote::from).ok_or_else(|| missing_field("vote"))
}

/// The vote of the leader that asked a candidate to take over, if one did.
///
/// Earlier releases only flag the transfer. Their candidate campaigns in the term after its leader's, so the
/// flag overrides the lease of that term and no other.
fn transfer_source(request: &v1::VoteRequest, own_vote: Option<Vote>) -> Option<Vote> {
    if let Some(leader) = request.leadership_transfer_from {
        return Some(leader.into());
    }
    let leader_term = request.vote?.term.checked_sub(1)?;
    own_vote.filter(|vote| request.leadership_transfer && vote.leader_id.term == leader_term)
}

impl Service {
    /// Returns the addressed replica, if it is ready to participate in Raft.
    fn active_replica(&self, route: Option<&v1::Route>) -> Result<Arc<Replica>, Status> {
        let replica = self.find_replica(route)?;
        replica.empty_replica.admit(route)?;
        if replica.region_log.tail() == Tail::Unchecked {
            replica.empty_replica.record_peer(route);
            return Err(Status::unavailable("this node is checking the end of its log with its peers"));
        }
        Ok(replica)
    }

    /// Returns the addressed replica, if it accepts the sender as a leader.
    fn follower(&self, route: Option<&v1::Route>) -> Result<Arc<Replica>, Status> {
        let replica = self.active_replica(route)?;
        replica.reject_foreign_leader(route)?;
        if replica.state_condition.is_stand_in() {
            replica.empty_replica.record_peer(route);
        }
        Ok(replica)
    }

    /// Validates a route and returns its replica, even if that replica has not joined its group yet.
    fn find_replica(&self, route: Option<&v1::Route>) -> Result<Arc<Replica>, Status> {
        let route = route.ok_or_else(|| missing_field("route"))?;
        if route.cluster_id != self.cluster_id {
            let local_cluster = &self.cluster_id;
            let sender_cluster = &route.cluster_id;
            tracing::warn!(from = route.from, cluster = %sender_cluster, "a node of another cluster was refused");
            return Err(Status::failed_precondition(format!(
                "this node belongs to cluster {local_cluster:?}, the sender to cluster {sender_cluster:?}"
            )));
        }
        if route.to != self.node_id {
            let local_id = self.node_id;
            let recipient = route.to;
            return Err(Status::failed_precondition(format!(
                "this is node {local_id}, the message is for {recipient}"
            )));
        }
        let replica = self.regions.get(route.region_id);
        replica
            .ok_or_else(|| Status::not_found(format!("this node does not host region {}", route.region_id)))
    }

    async fn vote(
        &self,
        message: v1::VoteRequest,
        pre_vote: bool,
    ) -> Result<Response<v1::VoteResponse>, Status> {
        let replica = self.find_replica(message.route.as_ref())?;
        if let Some(response) = replica.empty_replica.refuse_vote(message.route.as_ref()) {
            return Ok(Response::new(response));
        }
        let tail = replica.region_log.tail();
        if tail != Tail::Intact {
            replica.empty_replica.record_peer(message.route.as_ref());
        }
        let transfer_from = transfer_source(&message, replica.region_log.vote());
        let from = message.route.map(|route| route.from);
        let log_end = message.last_log_id.map(LogId::from);
        let removed = from.is_some_and(|from| replica.machine.has_removed(from, log_end));
        let mut request = VoteRequest::new(require_vote(message.vote)?, log_end);
        request.leadership_transfer_from = transfer_from;
        // The leader of a single-node group must not vote in another group with the same name.
        let abstains = replica.leads_alone() || !tail.is_covered_by(log_end);
        let response = match pre_vote || abstains {
            true => replica.raft.pre_vote(request).await,
            false => replica.raft.vote(request).await,
        };
        let response = response.map_err(unavailable)?;
        let withheld = pre_vote && replica.network.withholds_pre_votes();
        Ok(Response::new(v1::VoteResponse {
            vote: Some((&response.vote).into()),
            granted: response.vote_granted && !abstains && !withheld,
            last_log_id: response.last_log_id.as_ref().map(Into::into),
            removed,
            voters: if pre_vote { replica.voters() } else { Vec::new() },
            // Use the stored vote, because a restarted leader no longer reports itself as a leader.
            had_leader: pre_vote && replica.region_log.vote().is_some_and(|vote| vote.committed),
        }))
    }
}

type AppendResponseStream = Pin<Box<dyn Stream<Item = Result<v1::AppendResponse, Status>> + Send>>;

/// Feeds `first` and the rest of an append stream to the replica.
fn append_all(
    replica: &Arc<Replica>,
    first: v1::AppendRequest,
    rest: Streaming<v1::AppendRequest>,
) -> AppendResponseStream {
    let requests = stream::iter([Ok(first)]).chain(rest).map(|message| {
        let request = message.and_then(|message| decode_append(message).map_err(unavailable));
        request.inspect_err(|error| tracing::debug!(%error, "an append stream ended")).ok()
    });
    let requests = requests.take_while(|request| future::ready(request.is_some())).filter_map(future::ready);
    let rebuilding = replica.region_log.is_catching_up();
    let results = replica.raft.stream_append(requests).boxed();
    let replica = Arc::clone(replica);
    results.map(move |result| append_response(&replica, result, rebuilding)).boxed()
}

/// Builds the response to an append. `rebuilding` is the state before the request was handled, because the
/// rebuild may have finished since the conflict.
fn append_response(
    replica: &Replica,
    result: Result<AppendResult, impl ToString>,
    rebuilding: bool,
) -> Result<v1::AppendResponse, Status> {
    let result = result.map_err(unavailable)?;
    if !matches!(result, Err(AppendError::HigherVote(_))) {
        replica.record_leader_contact();
    }
    let rebuilding = matches!(result, Err(AppendError::Conflict { .. })).then_some(rebuilding);
    Ok(v1::AppendResponse { rebuilding, ..encode_result(&result) })
}

#[tonic::async_trait]
impl RaftTransport for Service {
    type AppendStream = AppendResponseStream;

    async fn append(
        &self,
        request: Request<Streaming<v1::AppendRequest>>,
    ) -> Result<Response<AppendResponseStream>, Status> {
        let mut messages = request.into_inner();
        let service = self.clone();
        // Send the response headers immediately: an idle region may not send its first request for a long
        // time.
        let responses = async move {
            let Some(first) = messages.message().await? else { return Ok(stream::empty().boxed()) };
            let replica = service.follower(first.route.as_ref())?;
            Ok::<_, Status>(append_all(&replica, first, messages))
        };
        Ok(Response::new(responses.try_flatten_stream().boxed()))
    }

    async fn heartbeat(
        &self,
        request: Request<v1::AppendRequest>,
    ) -> Result<Response<v1::AppendResponse>, Status> {
        let message = request.into_inner();
        let replica = self.follower(message.route.as_ref())?;
        // A leader from the first release does not send its endpoint, and accepts any reversion.
        let can_rejoin = message.route.as_ref().is_some_and(|route| route.endpoint.is_some());
        let request = decode_append(message).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let rebuilding = replica.region_log.is_catching_up();
        let result = replica.raft.append_entries(request).await;
        // A heartbeat carries the last log ID that this replica acknowledged, so a conflict means that its
        // log has reverted.
        if can_rejoin && !rebuilding && matches!(result, Ok(Err(AppendError::Conflict { .. }))) {
            replica.log_reverted.notify_waiters();
        }
        let response = append_response(&replica, result, rebuilding)?;
        let short_of_space = replica.log.space().is_short();
        Ok(Response::new(v1::AppendResponse { short_of_space, ..response }))
    }

    async fn request_vote(
        &self,
        request: Request<v1::VoteRequest>,
    ) -> Result<Response<v1::VoteResponse>, Status> {
        self.vote(request.into_inner(), false).await
    }

    async fn pre_vote(
        &self,
        request: Request<v1::VoteRequest>,
    ) -> Result<Response<v1::VoteResponse>, Status> {
        self.vote(request.into_inner(), true).await
    }

    async fn transfer_leader(
        &self,
        request: Request<v1::TransferLeaderRequest>,
    ) -> Result<Response<v1::TransferLeaderResponse>, Status> {
        let message = request.into_inner();
        let replica = self.follower(message.route.as_ref())?;
        let from = require_vote(message.from_leader)?;
        let request =
            TransferLeaderRequest::<TypeConfig>::new(from, message.to, message.last_log_id.map(Into::into));
        replica.network.yield_to_transfer();
        let deadline = Instant::now() + replica.network.transfer_timeout();
        let result = loop {
            // Each call waits one minimum election timeout for the leader's last entries to be synced.
            match replica.raft.handle_transfer_leader(request.clone()).await.map_err(unavailable)? {
                Err(TransferLeaderError::LogNotFlushed { .. }) if Instant::now() < deadline => {}
                result => break result,
            }
        };
        let rejected = result.err().map(|reason| reason.to_string()).unwrap_or_default();
        Ok(Response::new(v1::TransferLeaderResponse { rejected }))
    }

    type ForwardStream = forward::Outcomes;

    async fn forward(
        &self,
        request: Request<Streaming<v1::ForwardRequest>>,
    ) -> Result<Response<forward::Outcomes>, Status> {
        let mut messages = request.into_inner();
        let service = self.clone();
        let outcomes = async move {
            let Some(first) = messages.message().await? else { return Ok(stream::empty().boxed()) };
            let replica = service.active_replica(first.route.as_ref())?;
            Ok::<_, Status>(forward::propose_all(Group(replica), first, messages))
        };
        Ok(Response::new(outcomes.try_flatten_stream().boxed()))
    }

    async fn install_snapshot(
        &self,
        request: Request<v1::SnapshotChunk>,
    ) -> Result<Response<v1::SnapshotProgress>, Status> {
        let chunk = request.into_inner();
        let replica = self.follower(chunk.route.as_ref())?;
        if replica.state_condition.is_damaged() {
            return Err(Status::failed_precondition(
                "this node's state is damaged, and is rebuilt from files",
            ));
        }
        let progress = replica.incoming.receive_chunk(&replica, chunk).await?;
        replica.record_leader_contact();
        Ok(Response::new(progress))
    }

    async fn read_index(
        &self,
        request: Request<v1::ReadIndexRequest>,
    ) -> Result<Response<v1::ReadIndexResponse>, Status> {
        let replica = self.active_replica(request.get_ref().route.as_ref())?;
        let index = replica.leader_index().await.map_err(unavailable)?;
        let index = index.ok_or_else(|| Status::unavailable("no majority confirmed the leader in time"))?;
        Ok(Response::new(v1::ReadIndexResponse { index }))
    }
}

#[cfg(test)]
mod tests;
