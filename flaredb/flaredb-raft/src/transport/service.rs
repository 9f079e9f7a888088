//! Answers the peers.
//!
//! Nothing is done before the route is checked: the cluster, the node that was meant, and a region that this
//! node hosts. A message that cannot be read ends its stream; openraft asks again.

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

/// The service of one node.
#[derive(Clone, Debug)]
pub struct Service {
    pub(crate) cluster_id: String,
    pub(crate) node_id: u64,
    pub(crate) regions: Arc<Regions>,
}

fn missing(field: &str) -> Status {
    Status::invalid_argument(format!("the message has no {field}"))
}

fn stopped(error: impl ToString) -> Status {
    Status::unavailable(error.to_string())
}

fn vote_of(vote: Option<v1::Vote>) -> Result<Vote, Status> {
    vote.map(Vote::from).ok_or_else(|| missing("vote"))
}

/// The vote of the leader that asked a candidate to take over, if one did.
///
/// Earlier releases only flag the transfer. Their candidate campaigns in the term after its leader's, so the flag
/// overrides the lease of that term and no other.
fn transfer_source(request: &v1::VoteRequest, own_vote: Option<Vote>) -> Option<Vote> {
    if let Some(leader) = request.leadership_transfer_from {
        return Some(leader.into());
    }
    let leader_term = request.vote?.term.checked_sub(1)?;
    own_vote.filter(|vote| request.leadership_transfer && vote.leader_id.term == leader_term)
}

impl Service {
    /// The replica that a message is for, if it takes part.
    fn replica(&self, route: Option<&v1::Route>) -> Result<Arc<Replica>, Status> {
        let replica = self.find(route)?;
        replica.newcomer.admit(route)?;
        if replica.region_log.tail() == Tail::Unchecked {
            replica.newcomer.meet(route);
            return Err(Status::unavailable("this node is checking the end of its log with its peers"));
        }
        Ok(replica)
    }

    /// The replica that a leader's message is for.
    fn follower(&self, route: Option<&v1::Route>) -> Result<Arc<Replica>, Status> {
        let replica = self.replica(route)?;
        replica.refuse_others(route)?;
        Ok(replica)
    }

    /// The replica that a message is for, even one that has only begun.
    fn find(&self, route: Option<&v1::Route>) -> Result<Arc<Replica>, Status> {
        let route = route.ok_or_else(|| missing("route"))?;
        if route.cluster_id != self.cluster_id {
            let (ours, theirs) = (&self.cluster_id, &route.cluster_id);
            tracing::warn!(from = route.from, cluster = %theirs, "a node of another cluster was refused");
            return Err(Status::failed_precondition(format!(
                "this node belongs to cluster {ours:?}, the sender to cluster {theirs:?}"
            )));
        }
        if route.to != self.node_id {
            let (ours, meant) = (self.node_id, route.to);
            return Err(Status::failed_precondition(format!(
                "this is node {ours}, the message is for {meant}"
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
        let replica = self.find(message.route.as_ref())?;
        if let Some(answer) = replica.newcomer.refuse_vote(message.route.as_ref()) {
            return Ok(Response::new(answer));
        }
        let tail = replica.region_log.tail();
        if tail != Tail::Intact {
            replica.newcomer.meet(message.route.as_ref());
        }
        let transfer_from = transfer_source(&message, replica.region_log.vote());
        let (from, log_end) = (message.route.map(|route| route.from), message.last_log_id.map(LogId::from));
        let removed = from.is_some_and(|from| replica.machine.has_removed(from, log_end));
        let mut request = VoteRequest::new(vote_of(message.vote)?, log_end);
        request.leadership_transfer_from = transfer_from;
        // Whoever leads a region alone has no vote in another one of the same name.
        let abstains = replica.leads_alone() || !tail.is_covered_by(log_end);
        let answer = match pre_vote || abstains {
            true => replica.raft.pre_vote(request).await,
            false => replica.raft.vote(request).await,
        };
        let answer = answer.map_err(stopped)?;
        let withheld = pre_vote && replica.network.withholds_pre_votes();
        Ok(Response::new(v1::VoteResponse {
            vote: Some((&answer.vote).into()),
            granted: answer.vote_granted && !abstains && !withheld,
            last_log_id: answer.last_log_id.as_ref().map(Into::into),
            removed,
            voters: if pre_vote { replica.voters() } else { Vec::new() },
            // By the log's word: a leader that was started again does not count itself as one any more.
            had_leader: pre_vote && replica.region_log.vote().is_some_and(|vote| vote.committed),
        }))
    }
}

type Answers = Pin<Box<dyn Stream<Item = Result<v1::AppendResponse, Status>> + Send>>;

/// Feeds a stream of appends, the first of which is already here, to the replica.
fn append_all(
    replica: &Arc<Replica>,
    first: v1::AppendRequest,
    rest: Streaming<v1::AppendRequest>,
) -> Answers {
    let requests = stream::iter([Ok(first)]).chain(rest).map(|message| {
        let request = message.and_then(|message| decode_append(message).map_err(stopped));
        request.inspect_err(|error| tracing::debug!(%error, "an append stream ended")).ok()
    });
    let requests = requests.take_while(|request| future::ready(request.is_some())).filter_map(future::ready);
    let rebuilding = replica.region_log.lacks_missed();
    let results = replica.raft.stream_append(requests).boxed();
    let replica = Arc::clone(replica);
    results.map(move |result| answer(&replica, result, rebuilding)).boxed()
}

/// `rebuilding` is the state before the request was handled: the rebuild may have finished since the conflict.
fn answer(
    replica: &Replica,
    result: Result<AppendResult, impl ToString>,
    rebuilding: bool,
) -> Result<v1::AppendResponse, Status> {
    let result = result.map_err(stopped)?;
    if !matches!(result, Err(AppendError::HigherVote(_))) {
        replica.heard_from_leader();
    }
    let rebuilding = matches!(result, Err(AppendError::Conflict { .. })).then_some(rebuilding);
    Ok(v1::AppendResponse { rebuilding, ..encode_result(&result) })
}

#[tonic::async_trait]
impl RaftTransport for Service {
    type AppendStream = Answers;

    async fn append(
        &self,
        request: Request<Streaming<v1::AppendRequest>>,
    ) -> Result<Response<Answers>, Status> {
        let mut messages = request.into_inner();
        let service = self.clone();
        // The answer starts at once: the first request of an idle region may be long in coming.
        let answers = async move {
            let Some(first) = messages.message().await? else { return Ok(stream::empty().boxed()) };
            let replica = service.follower(first.route.as_ref())?;
            Ok::<_, Status>(append_all(&replica, first, messages))
        };
        Ok(Response::new(answers.try_flatten_stream().boxed()))
    }

    async fn heartbeat(
        &self,
        request: Request<v1::AppendRequest>,
    ) -> Result<Response<v1::AppendResponse>, Status> {
        let message = request.into_inner();
        let replica = self.follower(message.route.as_ref())?;
        // A leader of the first release does not say where it can be asked, and accepts any reversion.
        let can_rejoin = message.route.as_ref().is_some_and(|route| route.endpoint.is_some());
        let request = decode_append(message).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let rebuilding = replica.region_log.lacks_missed();
        let result = replica.raft.append_entries(request).await;
        // A heartbeat names the last entry that this replica has acknowledged.
        if can_rejoin && !rebuilding && matches!(result, Ok(Err(AppendError::Conflict { .. }))) {
            replica.log_reverted.notify_waiters();
        }
        let answer = answer(&replica, result, rebuilding)?;
        let short_of_space = replica.log.space().is_short();
        Ok(Response::new(v1::AppendResponse { short_of_space, ..answer }))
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
        let from = vote_of(message.from_leader)?;
        let request =
            TransferLeaderRequest::<TypeConfig>::new(from, message.to, message.last_log_id.map(Into::into));
        replica.network.yield_to_transfer();
        let deadline = Instant::now() + replica.network.transfer_timeout();
        let answer = loop {
            // Each call waits one minimum election timeout for the leader's last entries to be synced.
            match replica.raft.handle_transfer_leader(request.clone()).await.map_err(stopped)? {
                Err(TransferLeaderError::LogNotFlushed { .. }) if Instant::now() < deadline => {}
                answer => break answer,
            }
        };
        let rejected = answer.err().map(|reason| reason.to_string()).unwrap_or_default();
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
            let replica = service.replica(first.route.as_ref())?;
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
        let progress = replica.incoming.take(&replica, chunk).await?;
        replica.heard_from_leader();
        Ok(Response::new(progress))
    }

    async fn read_index(
        &self,
        request: Request<v1::ReadIndexRequest>,
    ) -> Result<Response<v1::ReadIndexResponse>, Status> {
        let replica = self.replica(request.get_ref().route.as_ref())?;
        let index = replica.leader_index().await.map_err(stopped)?;
        let index = index.ok_or_else(|| Status::unavailable("no majority confirmed the leader in time"))?;
        Ok(Response::new(v1::ReadIndexResponse { index }))
    }
}

#[cfg(test)]
mod tests;
