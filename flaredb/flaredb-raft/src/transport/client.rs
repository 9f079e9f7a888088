//! openraft's network implementation: one [`Peer`] per region, target and purpose.
//!
//! A failure to reach the peer is reported as unreachable, so that openraft backs off. A late response is
//! reported as a timeout, so that openraft retries immediately.

use std::{
    collections::hash_map::RandomState,
    future::Future,
    hash::{BuildHasher as _, Hasher as _},
    sync::Arc,
    time::Duration,
};

use futures::{FutureExt as _, Stream, StreamExt as _, future, stream};
use openraft::{
    OptionalSend, RPCTypes, RaftNetworkFactory, RaftNetworkV2,
    base::{BoxFuture, BoxStream},
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable},
    network::{Backoff, RPCOption},
    raft::{SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse},
};
use tokio::time::Instant;
use tonic::{Code, Request, Response, Status, Streaming};

use super::{
    AppendEntries, AppendError, AppendResult,
    catch_ups::CatchUps,
    channels::{Channels, Client, Lane, PeerStates},
    commit_notices, decode_result, encode_append,
    followers::InFlightRequests,
    heartbeats::Heartbeats,
    optional_peers::Heartbeat,
    outgoing,
    revocable::{Revoker, make_revocable},
};
use crate::{
    config::Timing,
    log::region::RegionLog,
    machine::SnapshotData,
    metrics::Metrics,
    proto::v1,
    types::{LogId, MemberNode, Snapshot, TypeConfig, Vote, position},
};

/// Initial and maximum backoff after a failed snapshot transfer. openraft retries immediately, and each
/// attempt costs a flush of the state machine.
const SNAPSHOT_BACKOFF_RANGE: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(8));

type RpcError = RPCError<TypeConfig>;
type AppendResults<'s> = BoxStream<'s, Result<AppendResult, RpcError>>;

/// Creates clients for the peers of one region.
#[derive(Clone, Debug)]
pub(crate) struct Network {
    pub(crate) cluster_id: String,
    pub(crate) region_id: u64,
    pub(crate) node_id: u64,
    pub(crate) channels: Arc<Channels>,
    pub(crate) peers: Arc<PeerStates>,
    pub(crate) catch_ups: CatchUps,
    pub(crate) log: Arc<RegionLog>,
    pub(crate) timing: Timing,
    pub(crate) metrics: Metrics,
}

impl Network {
    pub(crate) fn route(&self, to: u64) -> v1::Route {
        let endpoint = Some(self.peers.endpoint(self.node_id).unwrap_or_default());
        let cluster_id = self.cluster_id.clone();
        let region_id = self.region_id;
        v1::Route { cluster_id, region_id, from: self.node_id, to, endpoint }
    }

    fn peer(&self, target: u64, node: &MemberNode, purpose: Purpose) -> Peer {
        let snapshot_backoff = SNAPSHOT_BACKOFF_RANGE.0;
        let endpoint = node.addr.clone();
        let heartbeats = Heartbeats::default();
        Peer { network: self.clone(), target, endpoint, purpose, snapshot_backoff, heartbeats }
    }

    /// Records whether a peer responded, and logs only changes.
    fn record_reachability(&self, target: u64, error: Option<&RpcError>) {
        let region_id = self.region_id;
        match (self.peers.set_unresponsive(target, error.is_some()), error) {
            (true, Some(error)) => tracing::warn!(region_id, target, %error, "a peer is not responding"),
            (true, None) => tracing::info!(region_id, target, "a peer is responding again"),
            (false, _) => {}
        }
    }

    /// How long a leadership transfer may take.
    pub(crate) fn transfer_timeout(&self) -> Duration {
        self.metrics.sync_latency.extend(3 * self.timing.election_max)
    }

    /// Leaves the next election to the target of a leadership transfer.
    pub(crate) fn yield_to_transfer(&self) {
        self.log.election.transfer_started(self.metrics.sync_latency.latest(), Instant::now());
    }

    /// Whether pre-votes are paused so that an ongoing election can finish.
    pub(super) fn withholds_pre_votes(&self) -> bool {
        self.log.election.is_paused(&self.timing, Instant::now())
    }

    /// Requests a read index from the leader.
    pub(crate) async fn read_index(&self, leader: u64, endpoint: &str) -> Result<u64, Status> {
        let mut client = self
            .channels
            .client(endpoint, Lane::Control)
            .map_err(|error| Status::unavailable(error.to_string()))?;
        let request = v1::ReadIndexRequest { route: Some(self.route(leader)) };
        let call = client.read_index(request);
        let response = tokio::time::timeout(self.timing.election_max, call).await;
        let response =
            response.map_err(|_elapsed| Status::deadline_exceeded("the leader does not respond"))?;
        response.map(|response| response.into_inner().index)
    }
}

/// What openraft uses a client for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Purpose {
    Replicate,
    Heartbeat,
    Snapshot,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, node: &MemberNode) -> Peer {
        self.peer(target, node, Purpose::Replicate)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &MemberNode) -> Peer {
        self.peer(target, node, Purpose::Heartbeat)
    }

    async fn new_snapshot_client(&mut self, target: u64, node: &MemberNode) -> Peer {
        self.peer(target, node, Purpose::Snapshot)
    }
}

/// One peer of one region.
#[derive(Debug)]
pub(crate) struct Peer {
    network: Network,
    target: u64,
    /// The target's endpoint when openraft created this client.
    endpoint: String,
    purpose: Purpose,
    /// The delay after the next failed snapshot transfer.
    snapshot_backoff: Duration,
    heartbeats: Heartbeats,
}

fn unreachable(reason: impl ToString) -> RpcError {
    RpcError::Unreachable(Unreachable::from_string(reason))
}

impl Peer {
    fn client(&self, lane: Lane) -> Result<Client, RpcError> {
        let latest_endpoint = self.network.peers.endpoint(self.target);
        let endpoint = latest_endpoint.as_ref().unwrap_or(&self.endpoint);
        self.network.channels.client(endpoint, lane).map_err(unreachable)
    }

    fn route(&self) -> v1::Route {
        self.network.route(self.target)
    }

    fn timeout_error(&self, action: RPCTypes, timeout: Duration) -> RpcError {
        RpcError::Timeout(Timeout { action, id: self.network.node_id, target: self.target, timeout })
    }

    /// Runs an RPC with a timeout, which is also sent to the peer as the gRPC deadline.
    async fn call<M, T, F>(
        &self,
        action: RPCTypes,
        timeout: Duration,
        message: M,
        send: impl FnOnce(Request<M>) -> F,
    ) -> Result<T, RpcError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let mut request = Request::new(message);
        request.set_timeout(timeout);
        let response = tokio::time::timeout(timeout, send(request)).await;
        let response = response.map_err(|_elapsed| self.timeout_error(action, timeout))?;
        response.map(Response::into_inner).map_err(|status| self.rpc_error(action, timeout, &status))
    }

    fn rpc_error(&self, action: RPCTypes, timeout: Duration, status: &Status) -> RpcError {
        match status.code() {
            Code::DeadlineExceeded | Code::Cancelled => self.timeout_error(action, timeout),
            _ => unreachable(format!("{action:?} at node {}: {status}", self.target)),
        }
    }

    async fn heartbeat(&self, rpc: AppendEntries, timeout: Duration) -> Result<AppendResult, RpcError> {
        let term = rpc.vote.leader_id.term;
        // A heartbeat carries the last log ID that the follower acknowledged, including through a snapshot.
        self.network.peers.reversions.acknowledge(self.target, term, position(rpc.prev_log_id.as_ref()));
        let sent_at = Instant::now();
        let response = self.send_heartbeat(encode_append(rpc, None), timeout).await;
        let result = response.and_then(|response| self.handle_append_response(response, term, Some(sent_at)));
        self.network.record_reachability(self.target, result.as_ref().err());
        result
    }

    async fn send_heartbeat(
        &self,
        message: v1::AppendRequest,
        timeout: Duration,
    ) -> Result<v1::AppendResponse, RpcError> {
        let connect = || Some((self.client(Lane::Control).ok()?, self.route()));
        let streamed = self.heartbeats.send(&message, self.network.timing.heartbeat / 2, connect);
        let streamed = tokio::time::timeout(timeout, streamed).await;
        if let Some(response) =
            streamed.map_err(|_elapsed| self.timeout_error(RPCTypes::AppendEntries, timeout))?
        {
            return Ok(response);
        }
        let mut client = self.client(Lane::Control)?;
        let message = v1::AppendRequest { route: Some(self.route()), ..message };
        let send = |request| async move { client.heartbeat(request).await };
        let response = self.call(RPCTypes::AppendEntries, timeout, message, send).await?;
        self.network.peers.set_short_of_space(self.target, response.short_of_space);
        Ok(response)
    }

    /// Sends a heartbeat, and delays returning its result if reads can reach a quorum without this peer.
    async fn throttled_heartbeat(
        &self,
        rpc: AppendEntries,
        timeout: Duration,
    ) -> Result<AppendResult, RpcError> {
        let heartbeat =
            Heartbeat { from: self.network.node_id, to: self.target, sent_at: Instant::now(), timeout };
        let result = self.heartbeat(rpc, timeout).await?;
        if result.is_ok()
            && let Some(until) = self.network.peers.optional_peers.record_response(heartbeat, Instant::now())
        {
            tokio::time::sleep_until(until).await;
        }
        Ok(result)
    }

    /// Decodes an append response, and records it as a leadership confirmation unless the peer has a higher
    /// vote.
    fn handle_append_response(
        &self,
        response: v1::AppendResponse,
        term: u64,
        sent_at: Option<Instant>,
    ) -> Result<AppendResult, RpcError> {
        let rebuilding = response.rebuilding;
        let result = decode_result(response).map_err(unreachable)?;
        self.check_reversion(&result, term, rebuilding)?;
        if let (Some(sent_at), false) = (sent_at, matches!(result, Err(AppendError::HigherVote(_)))) {
            self.network.peers.followers.record_ack(self.target, sent_at);
        }
        Ok(result)
    }

    fn check_reversion(
        &self,
        result: &AppendResult,
        term: u64,
        rebuilding: Option<bool>,
    ) -> Result<(), RpcError> {
        let guard = &self.network.peers.reversions;
        let peer = self.target;
        match result {
            Ok(matching) => guard.acknowledge(peer, term, position(matching.as_ref())),
            Err(AppendError::Conflict { log_id, .. }) => {
                let lost_position = position(Some(log_id));
                if !guard.allows_conflict(peer, term, lost_position, rebuilding) {
                    let reason =
                        format!("node {peer} has lost acknowledged entry {lost_position} and must rejoin");
                    return Err(unreachable(reason));
                }
            }
            Err(AppendError::HigherVote(_)) => {}
        }
        Ok(())
    }

    /// Fails the stream if the peer is so far behind that the log would grow too long. openraft does not
    /// purge entries that it is sending; after the failure it falls back to a snapshot.
    ///
    /// Also fails the stream if the peer's next entries are already purged. openraft has then switched to a
    /// snapshot, but checks for new commands only when a stream has nothing to send
    /// (`replication/stream_state.rs`). A peer that has the snapshot matches every old position, so the
    /// stream would send empty requests forever.
    fn fail_if_too_far_behind(&self, result: AppendResult) -> Result<AppendResult, RpcError> {
        let Network { catch_ups, log, .. } = &self.network;
        match result.as_ref().map(|log_id| position(log_id.as_ref())) {
            Ok(matched_position)
                if catch_ups.is_below_cutoff(matched_position)
                    || matched_position < log.purged_position() =>
            {
                Err(unreachable(format!("node {} is too far behind", self.target)))
            }
            _ => Ok(result),
        }
    }

    async fn open_stream<S>(&self, term: u64, input: S) -> Result<AppendResponses, RpcError>
    where
        S: Stream<Item = AppendEntries> + OptionalSend + 'static,
    {
        let mut client = self.client(Lane::Log)?;
        let in_flight = InFlightRequests::default();
        let send_times = in_flight.clone();
        let mut route = Some(self.route());
        let (revoker, input) = make_revocable(input);
        let requests = input.map(move |request| {
            send_times.push(Instant::now());
            encode_append(request, route.take())
        });
        let stall_timeout = self.network.timing.append_stall_timeout;
        let response = tokio::time::timeout(stall_timeout, client.append(requests)).await;
        let response =
            response.map_err(|_elapsed| self.timeout_error(RPCTypes::AppendEntries, stall_timeout))?;
        let response =
            response.map_err(|status| self.rpc_error(RPCTypes::AppendEntries, stall_timeout, &status))?;
        Ok(AppendResponses { stream: response.into_inner(), term, in_flight, _requests: revoker })
    }

    /// Sends a snapshot; returns the peer's vote.
    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot,
    ) -> Result<Vote, StreamingError<TypeConfig>> {
        let Network { peers, catch_ups, timing, metrics, .. } = &self.network;
        if peers.is_unresponsive(self.target) {
            return Err(unreachable(format!("node {} is not responding", self.target)).into());
        }
        let guard = catch_ups.begin_transfer(self.target, Instant::now());
        let transfer = outgoing::Transfer {
            client: self.client(Lane::Snapshot)?,
            route: self.route(),
            vote,
            id: RandomState::new().build_hasher().finish(),
            chunk_timeout: timing.snapshot_chunk_timeout,
            install_timeout: timing.snapshot_install_timeout,
            guard: &guard,
        };
        let peer_vote = transfer.send(snapshot).await.map_err(|error| NetworkError::new(&error))?;
        if peer_vote == vote {
            metrics.snapshots_sent.inc();
        }
        Ok(peer_vote)
    }

    /// Backs off exponentially before the next snapshot attempt, then waits until the peer responds.
    async fn wait_before_snapshot_retry(&mut self) {
        let snapshot_backoff = self.snapshot_backoff;
        self.snapshot_backoff = (2 * snapshot_backoff).min(SNAPSHOT_BACKOFF_RANGE.1);
        tokio::time::sleep(snapshot_backoff).await;
        self.network.peers.wait_until_responsive(self.target).await;
    }

    async fn send_vote_request(
        &self,
        rpc: VoteRequest<TypeConfig>,
        timeout: Duration,
        pre_vote: bool,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let mut client = self.client(Lane::Control)?;
        let message = v1::VoteRequest {
            route: Some(self.route()),
            vote: Some((&rpc.vote).into()),
            last_log_id: rpc.last_log_id.as_ref().map(Into::into),
            leadership_transfer: rpc.leadership_transfer_from.is_some(),
            leadership_transfer_from: rpc.leadership_transfer_from.as_ref().map(Into::into),
        };
        let send = |request| async move {
            match pre_vote {
                true => client.pre_vote(request).await,
                false => client.request_vote(request).await,
            }
        };
        let response = self.call(RPCTypes::Vote, timeout, message, send).await?;
        if response.removed && self.network.peers.mark_removed() {
            let region_id = self.network.region_id;
            tracing::error!(region_id, "this node has been removed from the cluster; it cannot be elected");
        }
        let vote = response.vote.ok_or_else(|| unreachable("the vote response has no vote"))?;
        Ok(VoteResponse::new(Vote::from(vote), response.last_log_id.map(LogId::from), response.granted))
    }
}

enum AppendStreamState<S> {
    /// Waiting for the first request.
    Idle(S),
    Open(Box<AppendResponses>),
    /// Closed after an error or a rejected append.
    Closed,
}

/// The response side of an append stream.
struct AppendResponses {
    stream: Streaming<v1::AppendResponse>,
    /// The leader's term.
    term: u64,
    in_flight: InFlightRequests,
    /// Ends the request stream when the responses are dropped.
    _requests: Revoker<AppendEntries>,
}

impl AppendResponses {
    /// Returns the next response, or a timeout error if a request stays in flight for a whole stall timeout.
    async fn next(&mut self, peer: &Peer) -> Option<Result<AppendResult, RpcError>> {
        let mut was_pending = false;
        loop {
            let Network { metrics, timing, .. } = &peer.network;
            let stall_timeout = metrics.sync_latency.extend(timing.append_stall_timeout);
            match tokio::time::timeout(stall_timeout, self.stream.message()).await {
                Ok(Ok(Some(response))) => {
                    let result =
                        peer.handle_append_response(response, self.term, self.in_flight.pop_oldest());
                    return Some(result.and_then(|result| peer.fail_if_too_far_behind(result)));
                }
                // openraft would treat a clean end of stream as a response and resend its last request,
                // however old.
                Ok(Ok(None)) if !self.in_flight.is_empty() => {
                    return Some(Err(unreachable(format!(
                        "node {} closed the stream with requests in flight",
                        peer.target
                    ))));
                }
                Ok(Ok(None)) => return None,
                Ok(Err(status)) => {
                    return Some(Err(peer.rpc_error(RPCTypes::AppendEntries, stall_timeout, &status)));
                }
                Err(_elapsed) if was_pending => {
                    return Some(Err(peer.timeout_error(RPCTypes::AppendEntries, stall_timeout)));
                }
                Err(_elapsed) => was_pending = !self.in_flight.is_empty(),
            }
        }
    }
}

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        rpc: AppendEntries,
        option: RPCOption,
    ) -> Result<AppendResult, RpcError> {
        self.heartbeat(rpc, option.soft_ttl()).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        mut input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<AppendResults<'s>, RpcError>>
    where
        S: Stream<Item = AppendEntries> + OptionalSend + Unpin + 'static,
    {
        let peer = &*self;
        if self.purpose == Purpose::Heartbeat {
            let responses = async move {
                let Some(request) = input.next().await else { return stream::empty().boxed() };
                // Wait until the next heartbeat is due: a slightly late response still renews the lease.
                let response = peer.throttled_heartbeat(request, option.hard_ttl()).await;
                stream::iter([response]).boxed()
            };
            return responses.map(Ok).boxed();
        }
        let results = stream::unfold(AppendStreamState::Idle(input), async move |state| {
            let mut responses = match state {
                AppendStreamState::Idle(mut input) => {
                    // openraft backs off by delaying the first request, so do not connect before it arrives.
                    let first = input.next().await?;
                    let term = first.vote.leader_id.term;
                    let requests = stream::iter([first]).chain(commit_notices::coalesce(input));
                    match peer.open_stream(term, requests).await {
                        Ok(responses) => Box::new(responses),
                        Err(error) => return Some((Err(error), AppendStreamState::Closed)),
                    }
                }
                AppendStreamState::Open(responses) => responses,
                AppendStreamState::Closed => return None,
            };
            let result = responses.next(peer).await?;
            let ended = !matches!(result, Ok(Ok(_)));
            Some((result, if ended { AppendStreamState::Closed } else { AppendStreamState::Open(responses) }))
        });
        future::ready(Ok(results.boxed())).boxed()
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let Network { log, metrics, timing, region_id, .. } = &self.network;
        // openraft's deadline leaves no time for the voter's sync, but it accepts later responses.
        let timeout = metrics.sync_latency.extend(log.election.vote_timeout(timing));
        let _pending = log.election.vote_requested(self.target);
        let started = Instant::now();
        let response = self.send_vote_request(rpc, timeout, false).await;
        let waited = started.elapsed();
        if waited >= timing.election_min && matches!(response, Ok(_) | Err(RpcError::Timeout(_))) {
            tracing::warn!(
                region_id,
                peer = self.target,
                ?waited,
                answered = response.is_ok(),
                "slow vote: the peer must sync its vote first; check its disk and the network"
            );
        }
        response
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        if self.network.withholds_pre_votes() || self.network.log.election.awaits_vote(self.target) {
            return Err(unreachable("the previous election may still succeed"));
        }
        self.send_vote_request(rpc, option.soft_ttl(), true).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let transfer = async {
            match self.send_snapshot(vote, snapshot).await {
                Ok(peer_vote) => Ok(SnapshotResponse::new(peer_vote)),
                Err(error) => {
                    self.wait_before_snapshot_retry().await;
                    Err(error)
                }
            }
        };
        tokio::select! {
            result = transfer => result,
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }

    async fn transfer_leader(
        &mut self,
        rpc: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        self.network.yield_to_transfer();
        let mut client = self.client(Lane::Control)?;
        let message = v1::TransferLeaderRequest {
            route: Some(self.route()),
            from_leader: Some(rpc.from_leader().into()),
            to: *rpc.to_node_id(),
            last_log_id: rpc.last_log_id().map(Into::into),
        };
        let send = |request| async move { client.transfer_leader(request).await };
        let response =
            self.call(RPCTypes::TransferLeader, self.network.transfer_timeout(), message, send).await?;
        match response.rejected.is_empty() {
            true => Ok(Ok(())),
            false => Err(unreachable(response.rejected)),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        let delays = [20, 40, 80, 160, 320].into_iter().chain(std::iter::repeat(500));
        Some(Backoff::new(delays.map(Duration::from_millis)))
    }
}
