//! The network as openraft sees it: one [`Peer`] for each region, target and purpose.
//!
//! A failure to reach the peer is reported as unreachable, so that openraft waits longer and longer between its
//! attempts; a late answer is reported as a timeout, so that it tries again at once.

use std::{
    collections::hash_map::RandomState,
    future::Future,
    hash::{BuildHasher as _, Hasher as _},
    sync::Arc,
    time::Duration,
};

use futures::{FutureExt as _, Stream, StreamExt as _, future, stream};
use openraft::{
    BasicNode, OptionalSend, RPCTypes, RaftNetworkFactory, RaftNetworkV2,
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
    channels::{Addresses, Channels, Client, Lane},
    decode_result, encode_append,
    followers::Unanswered,
    optional_peers::Heartbeat,
    outgoing,
    revocable::{Revoker, lend},
};
use crate::{
    config::Timing,
    log::region::RegionLog,
    machine::SnapshotData,
    metrics::Metrics,
    proto::v1,
    types::{LogId, Snapshot, TypeConfig, Vote, position},
};

/// First and longest pause after a snapshot that did not arrive. openraft asks for another one at once, and each of them
/// costs a flush of the state machine.
const SNAPSHOT_PAUSES: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(8));

type RpcError = RPCError<TypeConfig>;
type AppendResults<'s> = BoxStream<'s, Result<AppendResult, RpcError>>;

/// Makes clients for the peers of one region.
#[derive(Clone, Debug)]
pub(crate) struct Network {
    pub(crate) cluster_id: String,
    pub(crate) region_id: u64,
    pub(crate) node_id: u64,
    pub(crate) channels: Arc<Channels>,
    pub(crate) addresses: Arc<Addresses>,
    pub(crate) catch_ups: CatchUps,
    pub(crate) log: Arc<RegionLog>,
    pub(crate) timing: Timing,
    pub(crate) metrics: Metrics,
}

impl Network {
    pub(crate) fn route(&self, to: u64) -> v1::Route {
        let endpoint = Some(self.addresses.of(self.node_id).unwrap_or_default());
        let (cluster_id, region_id) = (self.cluster_id.clone(), self.region_id);
        v1::Route { cluster_id, region_id, from: self.node_id, to, endpoint }
    }

    fn peer(&self, target: u64, node: &BasicNode, purpose: Purpose) -> Peer {
        let pause = SNAPSHOT_PAUSES.0;
        Peer { network: self.clone(), target, endpoint: node.addr.clone(), purpose, pause }
    }

    /// Tells when a peer is lost and when it is there again, instead of at every heartbeat.
    fn note(&self, target: u64, error: Option<&RpcError>) {
        let region_id = self.region_id;
        match (self.addresses.note(target, error.is_some()), error) {
            (true, Some(error)) => tracing::warn!(region_id, target, %error, "a peer does not answer"),
            (true, None) => tracing::info!(region_id, target, "a peer answers again"),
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

    /// Whether a running election is still given time to finish.
    pub(super) fn withholds_pre_votes(&self) -> bool {
        self.log.election.is_paused(&self.timing, Instant::now())
    }

    /// Asks the leader for a read index.
    pub(crate) async fn read_index(&self, leader: u64, endpoint: &str) -> Result<u64, Status> {
        let mut client = self
            .channels
            .client(endpoint, Lane::Control)
            .map_err(|error| Status::unavailable(error.to_string()))?;
        let request = v1::ReadIndexRequest { route: Some(self.route(leader)) };
        let call = client.read_index(request);
        let answer = tokio::time::timeout(self.timing.election_max, call).await;
        let answer = answer.map_err(|_late| Status::deadline_exceeded("the leader does not respond"))?;
        answer.map(|response| response.into_inner().index)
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

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> Peer {
        self.peer(target, node, Purpose::Replicate)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &BasicNode) -> Peer {
        self.peer(target, node, Purpose::Heartbeat)
    }

    async fn new_snapshot_client(&mut self, target: u64, node: &BasicNode) -> Peer {
        self.peer(target, node, Purpose::Snapshot)
    }
}

/// One peer of one region.
#[derive(Debug)]
pub(crate) struct Peer {
    network: Network,
    target: u64,
    /// Where the target was when openraft asked for this client.
    endpoint: String,
    purpose: Purpose,
    /// After the next snapshot that does not arrive.
    pause: Duration,
}

fn unreachable(reason: impl ToString) -> RpcError {
    RpcError::Unreachable(Unreachable::from_string(reason))
}

impl Peer {
    fn client(&self, lane: Lane) -> Result<Client, RpcError> {
        let moved = self.network.addresses.of(self.target);
        let endpoint = moved.as_ref().unwrap_or(&self.endpoint);
        self.network.channels.client(endpoint, lane).map_err(unreachable)
    }

    fn route(&self) -> v1::Route {
        self.network.route(self.target)
    }

    fn late(&self, action: RPCTypes, timeout: Duration) -> RpcError {
        RpcError::Timeout(Timeout { action, id: self.network.node_id, target: self.target, timeout })
    }

    /// Runs a call within its deadline, which the peer is told as well.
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
        let answer = tokio::time::timeout(timeout, send(request)).await;
        let answer = answer.map_err(|_late| self.late(action, timeout))?;
        answer.map(Response::into_inner).map_err(|status| self.failed(action, timeout, &status))
    }

    fn failed(&self, action: RPCTypes, timeout: Duration, status: &Status) -> RpcError {
        match status.code() {
            Code::DeadlineExceeded | Code::Cancelled => self.late(action, timeout),
            _ => unreachable(format!("{action:?} at node {}: {status}", self.target)),
        }
    }

    async fn heartbeat(&self, rpc: AppendEntries, timeout: Duration) -> Result<AppendResult, RpcError> {
        let mut client = self.client(Lane::Control)?;
        let term = rpc.vote.leader_id.term;
        // A heartbeat names the last entry that the follower has acknowledged, which covers snapshots.
        self.network.addresses.reversions.acknowledge(self.target, term, position(rpc.prev_log_id.as_ref()));
        let message = encode_append(rpc, Some(self.route()));
        let send = |request| async move { client.heartbeat(request).await };
        let sent = Instant::now();
        let answer = self.call(RPCTypes::AppendEntries, timeout, message, send).await;
        let result = answer.and_then(|answer| {
            self.network.addresses.note_space(self.target, answer.short_of_space);
            self.answered(answer, term, Some(sent))
        });
        self.network.note(self.target, result.as_ref().err());
        result
    }

    /// A heartbeat whose answer is held back if reads can do without this peer.
    async fn beat(&self, rpc: AppendEntries, timeout: Duration) -> Result<AppendResult, RpcError> {
        let heartbeat =
            Heartbeat { from: self.network.node_id, to: self.target, sent: Instant::now(), timeout };
        let result = self.heartbeat(rpc, timeout).await?;
        if result.is_ok()
            && let Some(until) = self.network.addresses.spares.answered(heartbeat, Instant::now())
        {
            tokio::time::sleep_until(until).await;
        }
        Ok(result)
    }

    /// Reads an answer to an append, and notes that the peer followed this node when it got it.
    fn answered(
        &self,
        answer: v1::AppendResponse,
        term: u64,
        sent: Option<Instant>,
    ) -> Result<AppendResult, RpcError> {
        let rebuilding = answer.rebuilding;
        let result = decode_result(answer).map_err(unreachable)?;
        self.check_reversion(&result, term, rebuilding)?;
        if let (Some(sent), false) = (sent, matches!(result, Err(AppendError::HigherVote(_)))) {
            self.network.addresses.followers.note(self.target, sent);
        }
        Ok(result)
    }

    fn check_reversion(
        &self,
        result: &AppendResult,
        term: u64,
        rebuilding: Option<bool>,
    ) -> Result<(), RpcError> {
        let guard = &self.network.addresses.reversions;
        let peer = self.target;
        match result {
            Ok(matching) => guard.acknowledge(peer, term, position(matching.as_ref())),
            Err(AppendError::Conflict { log_id, .. }) => {
                let lost = position(Some(log_id));
                if !guard.allows_conflict(peer, term, lost, rebuilding) {
                    let reason = format!("node {peer} has lost acknowledged entry {lost} and must rejoin");
                    return Err(unreachable(reason));
                }
            }
            Err(AppendError::HigherVote(_)) => {}
        }
        Ok(())
    }

    /// Ends the stream to a peer that is so far behind that the log would become too long: openraft purges nothing that it
    /// sends, and goes on with a snapshot.
    ///
    /// Ends one whose next entries are gone as well. openraft has given that up for a snapshot, and looks for newer orders
    /// only when a stream has nothing to send (`replication/stream_state.rs`). A peer that has the snapshot agrees with every
    /// old position, so the stream would send requests without entries for ever.
    fn waited_for(&self, result: AppendResult) -> Result<AppendResult, RpcError> {
        let Network { catch_ups, log, .. } = &self.network;
        match result.as_ref().map(|log_id| position(log_id.as_ref())) {
            Ok(has) if catch_ups.has_left_behind(has) || has < log.purged_position() => {
                Err(unreachable(format!("node {} is too far behind", self.target)))
            }
            _ => Ok(result),
        }
    }

    async fn open_stream<S>(&self, term: u64, input: S) -> Result<Answers, RpcError>
    where
        S: Stream<Item = AppendEntries> + OptionalSend + Unpin + 'static,
    {
        let mut client = self.client(Lane::Log)?;
        let unanswered = Unanswered::default();
        let sent = unanswered.clone();
        let mut route = Some(self.route());
        let (lender, input) = lend(input);
        let requests = input.map(move |request| {
            sent.sent(Instant::now());
            encode_append(request, route.take())
        });
        let stall_timeout = self.network.timing.append_stall_timeout;
        let opened = tokio::time::timeout(stall_timeout, client.append(requests)).await;
        let opened = opened.map_err(|_late| self.late(RPCTypes::AppendEntries, stall_timeout))?;
        let opened = opened.map_err(|status| self.failed(RPCTypes::AppendEntries, stall_timeout, &status))?;
        Ok(Answers { stream: opened.into_inner(), term, unanswered, _requests: lender })
    }

    /// Sends a snapshot; returns the peer's vote.
    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot,
    ) -> Result<Vote, StreamingError<TypeConfig>> {
        let Network { addresses, catch_ups, timing, metrics, .. } = &self.network;
        if addresses.is_silent(self.target) {
            return Err(unreachable(format!("node {} is silent", self.target)).into());
        }
        let sending = catch_ups.begin(self.target, Instant::now());
        let transfer = outgoing::Transfer {
            client: self.client(Lane::Snapshot)?,
            route: self.route(),
            vote,
            id: RandomState::new().build_hasher().finish(),
            chunk_timeout: timing.snapshot_chunk_timeout,
            install_timeout: timing.snapshot_install_timeout,
            sending: &sending,
        };
        let theirs = transfer.send(snapshot).await.map_err(|error| NetworkError::new(&error))?;
        if theirs == vote {
            metrics.snapshots_sent.inc();
        }
        Ok(theirs)
    }

    /// Waits before another snapshot is made for the peer: until it answers, and longer each time.
    async fn rest(&mut self) {
        let pause = self.pause;
        self.pause = (2 * pause).min(SNAPSHOT_PAUSES.1);
        tokio::time::sleep(pause).await;
        self.network.addresses.heard(self.target).await;
    }

    async fn ask_vote(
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
        let answer = self.call(RPCTypes::Vote, timeout, message, send).await?;
        if answer.removed && self.network.addresses.note_removal() {
            let region_id = self.network.region_id;
            tracing::error!(region_id, "this node has been removed from the cluster; it cannot be elected");
        }
        let vote = answer.vote.ok_or_else(|| unreachable("a vote's answer is empty"))?;
        Ok(VoteResponse::new(Vote::from(vote), answer.last_log_id.map(LogId::from), answer.granted))
    }
}

/// How far an append stream is.
enum Appending<S> {
    /// It has had no request yet.
    Not(S),
    /// Requests go out, answers come in.
    Open(Box<Answers>),
    /// It is of no use any more.
    Ended,
}

/// The answers on an append stream.
struct Answers {
    stream: Streaming<v1::AppendResponse>,
    /// The leader's term.
    term: u64,
    unanswered: Unanswered,
    /// They end with the answers.
    _requests: Revoker<AppendEntries>,
}

impl Answers {
    /// The next answer; an error if none came for a whole timeout in which one was owed from the start.
    async fn next(&mut self, peer: &Peer) -> Option<Result<AppendResult, RpcError>> {
        let mut owed = false;
        loop {
            let Network { metrics, timing, .. } = &peer.network;
            let stall_timeout = metrics.sync_latency.extend(timing.append_stall_timeout);
            match tokio::time::timeout(stall_timeout, self.stream.message()).await {
                Ok(Ok(Some(answer))) => {
                    let result = peer.answered(answer, self.term, self.unanswered.answered());
                    return Some(result.and_then(|result| peer.waited_for(result)));
                }
                // openraft would take the end for an answer, and send again what it has sent last, however old that is.
                Ok(Ok(None)) if !self.unanswered.is_empty() => {
                    return Some(Err(unreachable(format!(
                        "node {} has left requests unanswered",
                        peer.target
                    ))));
                }
                Ok(Ok(None)) => return None,
                Ok(Err(status)) => {
                    return Some(Err(peer.failed(RPCTypes::AppendEntries, stall_timeout, &status)));
                }
                Err(_late) if owed => {
                    return Some(Err(peer.late(RPCTypes::AppendEntries, stall_timeout)));
                }
                Err(_late) => owed = !self.unanswered.is_empty(),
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
            let answers = async move {
                let Some(request) = input.next().await else { return stream::empty().boxed() };
                // All of the time until the next one: an answer that is a little late still renews the lease.
                let answer = peer.beat(request, option.hard_ttl()).await;
                stream::iter([answer]).boxed()
            };
            return answers.map(Ok).boxed();
        }
        let results = stream::unfold(Appending::Not(input), async move |state| {
            let mut answers = match state {
                Appending::Not(mut input) => {
                    // openraft delays its first request after a failure, so nothing is dialled before it comes.
                    let first = input.next().await?;
                    let term = first.vote.leader_id.term;
                    match peer.open_stream(term, stream::iter([first]).chain(input)).await {
                        Ok(answers) => Box::new(answers),
                        Err(error) => return Some((Err(error), Appending::Ended)),
                    }
                }
                Appending::Open(answers) => answers,
                Appending::Ended => return None,
            };
            let result = answers.next(peer).await?;
            let ended = !matches!(result, Ok(Ok(_)));
            Some((result, if ended { Appending::Ended } else { Appending::Open(answers) }))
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
        let response = self.ask_vote(rpc, timeout, false).await;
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
        self.ask_vote(rpc, option.soft_ttl(), true).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let sending = async {
            match self.send_snapshot(vote, snapshot).await {
                Ok(theirs) => Ok(SnapshotResponse::new(theirs)),
                Err(error) => {
                    self.rest().await;
                    Err(error)
                }
            }
        };
        tokio::select! {
            sent = sending => sent,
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
        let answer =
            self.call(RPCTypes::TransferLeader, self.network.transfer_timeout(), message, send).await?;
        match answer.rejected.is_empty() {
            true => Ok(Ok(())),
            false => Err(unreachable(answer.rejected)),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        let delays = [20, 40, 80, 160, 320].into_iter().chain(std::iter::repeat(500));
        Some(Backoff::new(delays.map(Duration::from_millis)))
    }
}
