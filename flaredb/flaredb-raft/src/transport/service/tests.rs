//! Tests the transport service by sending it individual peer messages.

use std::{
    collections::BTreeMap,
    sync::{
        OnceLock,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::{BufMut as _, Bytes};
use futures::{FutureExt as _, future::BoxFuture};
use openraft::{RaftNetworkFactory as _, RaftNetworkV2 as _, entry::RaftPayload as _, network::RPCOption};
use photon_testkit::wait_for;
use tempfile::TempDir;
use tokio::{
    sync::{mpsc, oneshot},
    task::JoinSet,
};
use tonic::{
    Code,
    codegen::{Service as _, http},
};

use super::{
    super::{AppendEntries, AppendError, decode_result},
    *,
};
use crate::{
    ChangeError, CommandEntry, Connector, FatalHook, Group, Node, NodeConfig, ProposeError,
    StateMachine as _, TransportServer,
    codec::HostState,
    entry::Payload,
    journal::Journal,
    machine::SnapshotData,
    simulation::{Body, Link, LinkError},
    types::{CommittedLeaderId, MemberNode, Membership, Snapshot, SnapshotMeta, StoredMembership, position},
};

const REGION: u64 = 3;

struct Fixture {
    service: Service,
    node: Node,
    group: Group,
    journal: Journal,
    _dir: TempDir,
}

impl Fixture {
    async fn new() -> Self {
        Self::with_connector(1, Connector::plain()).await
    }

    async fn with_connector(node_id: u64, connector: Connector) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut config = NodeConfig { connector, ..NodeConfig::new("ours", node_id, dir.path()) };
        config.log.prefill_bytes = 0;
        config.fatal = FatalHook::new(|error| panic!("{error}"));
        let node = Node::open(config).await.unwrap();
        let journal = Journal::default();
        let group = node.region(REGION, Arc::new(journal.clone())).await.unwrap();
        let regions = Arc::clone(&group.0.regions);
        let service = Service { cluster_id: "ours".to_owned(), node_id, regions };
        Self { service, node, group, journal, _dir: dir }
    }
}

fn route() -> v1::Route {
    v1::Route { cluster_id: "ours".to_owned(), region_id: REGION, from: 2, to: 1, endpoint: None }
}

fn leader_vote(term: u64) -> Option<v1::Vote> {
    Some(v1::Vote { term, node: 2, committed: true })
}

/// Calls every unary RPC with `route` and returns the status codes.
async fn unary_rpc_codes(service: &Service, route: v1::Route) -> Vec<Code> {
    let route = Some(route);
    let append = v1::AppendRequest { route: route.clone(), vote: leader_vote(1), ..Default::default() };
    let vote = v1::VoteRequest { route: route.clone(), vote: leader_vote(1), ..Default::default() };
    let transfer =
        v1::TransferLeaderRequest { route: route.clone(), from_leader: leader_vote(1), ..Default::default() };
    let chunk = v1::SnapshotChunk { route: route.clone(), vote: leader_vote(1), ..Default::default() };
    let results = [
        service.heartbeat(Request::new(append)).await.err(),
        service.request_vote(Request::new(vote.clone())).await.err(),
        service.pre_vote(Request::new(vote)).await.err(),
        service.transfer_leader(Request::new(transfer)).await.err(),
        service.install_snapshot(Request::new(chunk)).await.err(),
        service.read_index(Request::new(v1::ReadIndexRequest { route })).await.err(),
    ];
    results.into_iter().map(|error| error.map_or(Code::Ok, |status| status.code())).collect()
}

#[tokio::test]
async fn every_rpc_rejects_misrouted_message() {
    let fixture = Fixture::new().await;
    let other_cluster = v1::Route { cluster_id: "theirs".to_owned(), ..route() };
    assert_eq!(unary_rpc_codes(&fixture.service, other_cluster).await, [Code::FailedPrecondition; 6]);
    let other_node = v1::Route { to: 4, ..route() };
    assert_eq!(unary_rpc_codes(&fixture.service, other_node).await, [Code::FailedPrecondition; 6]);
    let other_region = v1::Route { region_id: 99, ..route() };
    assert_eq!(unary_rpc_codes(&fixture.service, other_region).await, [Code::NotFound; 6]);
    assert_eq!(fixture.group.status().term, 0, "a refused message has changed the term");
    fixture.node.shutdown().await;
}

#[test]
fn legacy_transfer_flag_overrides_only_previous_term_lease() {
    let leader = Vote::new_committed(4, 2);
    let newer_leader = Vote::new_committed(5, 1);
    let mut request = v1::VoteRequest { vote: Some((&Vote::new(5, 3)).into()), ..Default::default() };
    assert_eq!(transfer_source(&request, Some(leader)), None);

    request.leadership_transfer = true;
    assert_eq!(transfer_source(&request, Some(leader)), Some(leader));
    assert_eq!(transfer_source(&request, Some(newer_leader)), None);

    request.leadership_transfer_from = Some((&leader).into());
    assert_eq!(transfer_source(&request, Some(newer_leader)), Some(leader));
}

/// The host state of the test snapshots: two voters, at position 9.
fn snapshot_state() -> v1::HostState {
    let log_id = LogId::new(CommittedLeaderId { term: 1, node_id: 2 }, 8);
    let nodes = BTreeMap::from([(1, MemberNode::new("n1:1")), (2, MemberNode::new("n2:1"))]);
    let membership = Membership::new(vec![[1, 2].into()], nodes).unwrap();
    let membership = StoredMembership::new(Some(log_id), membership);
    (&HostState { last_applied: Some(log_id), membership }).into()
}

fn chunk(transfer_id: u64, sequence: u64, command: &[u8], last: bool) -> Request<v1::SnapshotChunk> {
    let mut data = Vec::new();
    data.put_u32(u32::try_from(command.len()).unwrap());
    data.put_slice(command);
    Request::new(v1::SnapshotChunk {
        route: Some(route()),
        vote: leader_vote(1),
        transfer_id,
        sequence,
        checksum: crc32fast::hash(&data),
        data: data.into(),
        last,
        state: Some(snapshot_state()),
        asks: false,
        pipelined: false,
    })
}

/// The empty chunk with which a sender polls an ongoing installation.
fn poll_request(transfer_id: u64, end: u64) -> Request<v1::SnapshotChunk> {
    let route = Some(route());
    let vote = leader_vote(1);
    Request::new(v1::SnapshotChunk {
        route,
        vote,
        transfer_id,
        sequence: end,
        asks: true,
        ..Default::default()
    })
}

async fn send_chunk(service: &Service, chunk: Request<v1::SnapshotChunk>) -> (u64, bool) {
    let progress = service.install_snapshot(chunk).await.unwrap().into_inner();
    (progress.next_sequence, progress.installed)
}

#[tokio::test]
async fn snapshot_resumes_and_ignores_duplicate_chunks() {
    let fixture = Fixture::new().await;
    let service = &fixture.service;
    assert_eq!(send_chunk(service, chunk(5, 0, b"zero", false)).await, (1, false));
    assert_eq!(send_chunk(service, chunk(5, 2, b"two", true)).await, (1, false), "a chunk was left out");
    assert_eq!(send_chunk(service, chunk(5, 1, b"one", false)).await, (2, false));
    assert_eq!(send_chunk(service, chunk(5, 1, b"one", false)).await, (2, false), "a repeated chunk");
    assert!(fixture.journal.commands().is_empty(), "an unfinished snapshot is visible");
    assert_eq!(send_chunk(service, chunk(5, 2, b"two", true)).await, (3, true));
    assert_eq!(fixture.journal.commands(), ["zero", "one", "two"]);
    assert_eq!(send_chunk(service, chunk(5, 2, b"two", true)).await, (3, true), "the repeated last chunk");
    assert_eq!(fixture.group.status().applied_index, 9);
    fixture.node.shutdown().await;
}

fn pipelined(mut request: Request<v1::SnapshotChunk>) -> Request<v1::SnapshotChunk> {
    let chunk = request.get_mut();
    chunk.data = zstd::bulk::compress(&chunk.data, 1).unwrap().into();
    chunk.checksum = crc32fast::hash(&chunk.data);
    chunk.pipelined = true;
    request
}

#[tokio::test]
async fn pipelined_chunks_are_stored_in_order() {
    let fixture = Fixture::new().await;
    let service = &fixture.service;
    assert_eq!(send_chunk(service, chunk(5, 0, b"zero", false)).await, (1, false));
    let abandoned = pipelined(chunk(4, 1, b"stale", false));
    assert_eq!(send_chunk(service, abandoned).await, (0, false));
    let mut uncompressed = chunk(5, 1, b"one", false);
    uncompressed.get_mut().pipelined = true;
    assert_eq!(service.install_snapshot(uncompressed).await.unwrap_err().code(), Code::InvalidArgument);

    let early = send_chunk(service, pipelined(chunk(5, 2, b"two", true)));
    let late = send_chunk(service, pipelined(chunk(5, 1, b"one", false)));

    assert_eq!(future::join(early, late).await, ((3, true), (2, false)));
    assert_eq!(fixture.journal.commands(), ["zero", "one", "two"]);
    fixture.node.shutdown().await;
}

#[tokio::test]
async fn polling_sender_sees_installation_in_progress() {
    let fixture = Fixture::new().await;
    let service = &fixture.service;
    fixture.journal.hold_installations(true);
    let mut only_chunk = chunk(5, 0, b"only", true);
    only_chunk.get_mut().asks = true;
    let response = service.install_snapshot(only_chunk).await.unwrap().into_inner();
    assert!(response.installing && !response.installed);
    let response = service.install_snapshot(poll_request(5, 1)).await.unwrap().into_inner();
    assert!(response.installing && !response.installed);
    let result = service.install_snapshot(chunk(6, 0, b"other", false)).await;
    assert_eq!(result.unwrap_err().code(), Code::Unavailable, "the disk holds one snapshot at a time");
    fixture.journal.hold_installations(false);
    // A sender from the first release resends the last chunk and waits.
    assert_eq!(send_chunk(service, chunk(5, 0, b"only", true)).await, (1, true));
    let response = service.install_snapshot(poll_request(5, 1)).await.unwrap().into_inner();
    assert!(response.installed && !response.installing);
    assert_eq!(fixture.journal.commands(), ["only"]);
    fixture.node.shutdown().await;
}

#[tokio::test]
async fn poll_for_unknown_transfer_is_not_stored() {
    let fixture = Fixture::new().await;
    let response = fixture.service.install_snapshot(poll_request(5, 1)).await.unwrap().into_inner();
    assert_eq!((response.next_sequence, response.installing, response.installed), (0, false, false));
    assert_eq!(fixture.group.status().applied_index, 0);
    fixture.node.shutdown().await;
}

#[tokio::test]
async fn new_transfer_replaces_an_unfinished_one() {
    let fixture = Fixture::new().await;
    let service = &fixture.service;
    assert_eq!(send_chunk(service, chunk(5, 0, b"old", false)).await, (1, false));
    assert_eq!(send_chunk(service, chunk(6, 0, b"new", false)).await, (1, false));
    assert_eq!(send_chunk(service, chunk(6, 1, b"end", true)).await, (2, true));
    assert_eq!(fixture.journal.commands(), ["new", "end"]);
    fixture.node.shutdown().await;
}

#[tokio::test]
async fn corrupt_and_stale_chunks_are_rejected() {
    let fixture = Fixture::new().await;
    let service = &fixture.service;
    let mut damaged = chunk(5, 0, b"zero", false);
    damaged.get_mut().checksum ^= 1;
    assert_eq!(service.install_snapshot(damaged).await.unwrap_err().code(), Code::DataLoss);

    let vote = v1::VoteRequest {
        route: Some(route()),
        vote: Some(v1::Vote { term: 7, node: 2, committed: false }),
        ..Default::default()
    };
    assert!(service.request_vote(Request::new(vote)).await.unwrap().into_inner().granted);
    let mut leadership = fixture.group.watch_leadership();
    leadership.wait_for(|status| status.term == 7).await.unwrap();
    let response = service.install_snapshot(chunk(5, 0, b"zero", true)).await.unwrap().into_inner();
    assert_eq!(response.vote.unwrap().term, 7);
    assert!(!response.installed && fixture.journal.commands().is_empty());
    fixture.node.shutdown().await;
}

#[tokio::test]
async fn undecodable_entries_are_rejected() {
    let fixture = Fixture::new().await;
    let entries = vec![Bytes::from_static(b"short")];
    let append =
        v1::AppendRequest { route: Some(route()), vote: leader_vote(1), entries, ..Default::default() };
    let status = fixture.service.heartbeat(Request::new(append)).await.unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument);
    assert_eq!(fixture.group.status().last_log_index, 0);
    fixture.node.shutdown().await;
}

/// A link to an in-process node. `None` is an unreachable node.
struct DirectLink(Option<TransportServer>);

impl Link for DirectLink {
    fn call(
        &self,
        request: http::Request<Body>,
    ) -> BoxFuture<'static, Result<http::Response<Body>, LinkError>> {
        let server = self.0.clone();
        async move {
            let mut server = server.ok_or("the node is unreachable")?;
            Ok::<_, LinkError>(server.call(request).await?)
        }
        .boxed()
    }
}

#[tokio::test]
async fn dropping_responses_drops_request_stream() {
    let follower = Fixture::new().await;
    // A first heartbeat activates the empty replica.
    let heartbeat = v1::AppendRequest { route: Some(route()), vote: leader_vote(1), ..Default::default() };
    follower.service.heartbeat(Request::new(heartbeat)).await.unwrap();
    let server = follower.node.service();
    let connector = Connector::links(move |_endpoint| Arc::new(DirectLink(Some(server.clone()))));
    let leader = Fixture::with_connector(2, connector).await;
    let log_id = |index| LogId::new(CommittedLeaderId { term: 1, node_id: 2 }, index);
    let conflicting_append = AppendEntries {
        vote: Vote::new_committed(1, 2),
        prev_log_id: Some(log_id(7)),
        entries: Vec::new(),
        leader_commit: None,
    };
    let resource = Arc::new(());
    let captured_resource = Arc::clone(&resource);
    let requests = stream::iter([conflicting_append])
        .chain(stream::pending())
        .inspect(move |_| drop(Arc::clone(&captured_resource)));
    let mut network = leader.group.0.network.clone();
    let mut peer = network.new_client(1, &MemberNode::new("one")).await;
    let option = RPCOption::new(Duration::from_secs(5));
    let mut responses = peer.stream_append(requests.boxed(), option).await.unwrap();
    let conflict = responses.next().await;
    assert!(matches!(conflict, Some(Ok(Err(AppendError::Conflict { .. })))), "{conflict:?}");
    drop(responses);
    assert_eq!(Arc::strong_count(&resource), 1, "the follower still holds the request stream");
    leader.node.shutdown().await;
    follower.node.shutdown().await;
}

#[tokio::test]
async fn wiped_member_does_not_bootstrap_with_peer_that_had_leader() {
    let lagging = Fixture::new().await;
    // The follower knows a leader but has no entries yet, as during a snapshot transfer.
    let heartbeat =
        v1::AppendRequest { route: Some(route()), vote: leader_vote(1), ..v1::AppendRequest::default() };
    lagging.service.heartbeat(Request::new(heartbeat)).await.unwrap();
    assert_eq!(lagging.group.status().last_log_index, 0);

    let server = lagging.node.service();
    let connector =
        Connector::links(move |endpoint| Arc::new(DirectLink((endpoint == "one").then(|| server.clone()))));
    let wiped = Fixture::with_connector(3, connector).await;
    let members = [(1, "one"), (2, "silent"), (3, "own")].map(|(id, endpoint)| (id, endpoint.to_owned()));
    let bootstrap = wiped.group.form(members.into());
    assert!(tokio::time::timeout(Duration::from_secs(3), bootstrap).await.is_err());
    assert!(wiped.group.is_new(), "the node bootstrapped without the unreachable leader's log");
    wiped.node.shutdown().await;
    lagging.node.shutdown().await;
}

#[tokio::test]
async fn half_removed_leader_hands_over_instead_of_changing_members() {
    let servers = Arc::new(OnceLock::<BTreeMap<String, TransportServer>>::new());
    let peers = Arc::clone(&servers);
    let connector =
        Connector::links(move |endpoint| Arc::new(DirectLink(peers.get().unwrap().get(endpoint).cloned())));
    let nodes = future::join_all((1..=3).map(|id| Fixture::with_connector(id, connector.clone()))).await;
    servers.get_or_init(|| {
        nodes.iter().map(|fixture| (fixture.node.id().to_string(), fixture.node.service())).collect()
    });
    let members: BTreeMap<u64, String> = (1..=3).map(|id| (id, id.to_string())).collect();
    future::try_join_all(nodes.iter().map(|fixture| fixture.group.form(members.clone()))).await.unwrap();
    let leader = || nodes.iter().map(|fixture| &fixture.group).find(|group| group.leads());

    // An earlier release leaves this joint configuration if its leader dies halfway through removing node 1.
    let endpoints: BTreeMap<u64, MemberNode> =
        (1..=3).map(|id| (id, MemberNode::new(id.to_string()))).collect();
    let joint = Membership::new(vec![[1, 2, 3].into(), [2, 3].into()], endpoints).unwrap();
    wait_for("the joint configuration is committed", async || {
        leader()?.0.raft.append_membership(joint.clone(), Payload::blank(), []).await.ok()
    })
    .await;
    wait_for("the leaving node leads", async || {
        leader()?.transfer_leader(Some(1)).await.ok().filter(|id| *id == 1)
    })
    .await;
    nodes[0].group.read_index().await.unwrap();

    let result = nodes[0].group.remove(3).await;
    assert!(matches!(result, Err(ChangeError::NotLeader { .. })), "{result:?}");
    wait_for("the next leader finishes the removal", async || leader()?.remove(1).await.ok()).await;
    nodes[1].group.propose_anywhere("after".into()).await.unwrap();
    wait_for("two voters remain", async || (nodes[1].group.0.voters() == [2, 3]).then_some(())).await;
    for fixture in &nodes {
        fixture.node.shutdown().await;
    }
}

/// A link that counts the snapshot data for a follower.
#[derive(Clone)]
struct SnapshotLink {
    follower: Service,
    /// Whether the follower answers like a release without pipelined chunks.
    is_older: bool,
    bytes: Arc<AtomicUsize>,
}

impl Link for SnapshotLink {
    fn call(
        &self,
        request: http::Request<Body>,
    ) -> BoxFuture<'static, Result<http::Response<Body>, LinkError>> {
        let link = self.clone();
        let codec = tonic_prost::ProstCodec::<v1::SnapshotProgress, v1::SnapshotChunk>::default();
        async move { Ok(tonic::server::Grpc::new(codec).unary(link, request).await) }.boxed()
    }
}

impl tonic::server::UnaryService<v1::SnapshotChunk> for SnapshotLink {
    type Response = v1::SnapshotProgress;
    type Future = BoxFuture<'static, Result<Response<v1::SnapshotProgress>, Status>>;

    fn call(&mut self, mut request: Request<v1::SnapshotChunk>) -> Self::Future {
        let link = self.clone();
        async move {
            link.bytes.fetch_add(request.get_ref().data.len(), Ordering::Relaxed);
            request.get_mut().pipelined &= !link.is_older;
            let mut response = link.follower.install_snapshot(request).await?;
            response.get_mut().accepts_pipelined &= !link.is_older;
            Ok(response)
        }
        .boxed()
    }
}

#[tokio::test]
async fn snapshot_is_compressed_unless_the_peer_is_older() {
    let source = Journal::default();
    let entries =
        (1..=8).map(|byte| CommandEntry { index: u64::from(byte), command: vec![byte; 1 << 20].into() });
    let state = HostState::try_from(snapshot_state()).unwrap();
    source.apply(entries.collect(), state.to_applied()).unwrap();
    for (is_older, expected_mib) in [(false, 1), (true, 8)] {
        let follower = Fixture::new().await;
        follower.group.0.empty_replica.admit(Some(&route())).unwrap();
        let bytes = Arc::new(AtomicUsize::new(0));
        let link = SnapshotLink { follower: follower.service.clone(), is_older, bytes: Arc::clone(&bytes) };
        let leader =
            Fixture::with_connector(2, Connector::links(move |_endpoint| Arc::new(link.clone()))).await;
        let mut network = leader.group.0.network.clone();
        let mut peer = network.new_snapshot_client(1, &MemberNode::new("follower".to_owned())).await;
        let meta =
            SnapshotMeta { last_log_id: state.last_applied, last_membership: state.membership.clone() };
        let snapshot = Snapshot { meta, snapshot: SnapshotData::View(source.snapshot().unwrap()) };
        let vote = leader_vote(1).unwrap().into();

        peer.full_snapshot(vote, snapshot, future::pending(), RPCOption::new(Duration::from_secs(60)))
            .await
            .unwrap();

        assert!(follower.journal.commands() == source.commands());
        assert_eq!(bytes.load(Ordering::Relaxed) >> 20, expected_mib);
        leader.node.shutdown().await;
        follower.node.shutdown().await;
    }
}

/// A link to a follower that holds back each append response until the test releases it.
#[derive(Clone)]
struct DelayedLink {
    follower: Service,
    heartbeats_enabled: Arc<AtomicBool>,
    held_responses: mpsc::Sender<HeldResponse>,
}

/// A held response's matched log position, and a handle that releases the response when dropped.
type HeldResponse = (u64, oneshot::Sender<()>);

impl DelayedLink {
    async fn hold(self, response: Result<v1::AppendResponse, Status>) -> Result<v1::AppendResponse, Status> {
        let matching = response.clone().ok().and_then(|response| decode_result(response).ok()?.ok()?);
        let (hold, released) = oneshot::channel();
        drop(self.held_responses.send((position(matching.as_ref()), hold)).await);
        drop(released.await);
        response
    }
}

impl Link for DelayedLink {
    fn call(
        &self,
        request: http::Request<Body>,
    ) -> BoxFuture<'static, Result<http::Response<Body>, LinkError>> {
        if request.uri().path().ends_with("/Append") {
            let link = self.clone();
            let codec = tonic_prost::ProstCodec::<v1::AppendResponse, v1::AppendRequest>::default();
            return async move { Ok(tonic::server::Grpc::new(codec).streaming(link, request).await) }.boxed();
        }
        let is_delivered =
            self.heartbeats_enabled.load(Ordering::Relaxed) || !request.uri().path().ends_with("/Heartbeat");
        DirectLink(is_delivered.then(|| TransportServer::new(self.follower.clone()))).call(request)
    }
}

impl tonic::server::StreamingService<v1::AppendRequest> for DelayedLink {
    type Response = v1::AppendResponse;
    type ResponseStream = AppendResponseStream;
    type Future = BoxFuture<'static, Result<Response<AppendResponseStream>, Status>>;

    fn call(&mut self, request: Request<Streaming<v1::AppendRequest>>) -> Self::Future {
        let link = self.clone();
        async move {
            let responses = link.follower.append(request).await?.into_inner();
            let responses = responses.map(move |response| link.clone().hold(response));
            Ok::<_, Status>(Response::new(responses.buffered(8).boxed()))
        }
        .boxed()
    }
}

/// Releases responses until one acknowledges `entry`, and returns the handle that holds that one back.
async fn hold_response_for(entry: u64, responses: &mut mpsc::Receiver<HeldResponse>) -> oneshot::Sender<()> {
    loop {
        let (matching, hold) = responses.recv().await.unwrap();
        if matching >= entry {
            return hold;
        }
    }
}

#[tokio::test]
async fn read_is_not_confirmed_by_responses_to_earlier_requests() {
    let follower = Fixture::with_connector(1, Connector::links(|_endpoint| Arc::new(DirectLink(None)))).await;
    // Activate the empty replica.
    follower.group.0.empty_replica.admit(Some(&route())).unwrap();
    let heartbeats_enabled = Arc::new(AtomicBool::new(true));
    let (sender, mut responses) = mpsc::channel(8);
    let link = DelayedLink {
        follower: follower.service.clone(),
        heartbeats_enabled: Arc::clone(&heartbeats_enabled),
        held_responses: sender,
    };
    let leader = Fixture::with_connector(2, Connector::links(move |_endpoint| Arc::new(link.clone()))).await;
    let members = [(1, "follower"), (2, "leader")].map(|(id, endpoint)| (id, endpoint.to_owned()));
    leader.group.initialize(members).await.unwrap();
    // Entry 1 is the membership, and entry 2 is the leader's no-op.
    drop(hold_response_for(2, &mut responses).await);

    let mut writers = JoinSet::new();
    let mut write = |command: &'static str| {
        let group = leader.group.clone();
        // Proposals are rejected until a quorum has acknowledged the leader.
        writers.spawn(async move {
            while let Err(ProposeError::Unavailable) = group.propose(command.into()).await {}
        });
    };
    write("three");
    let hold_three = hold_response_for(3, &mut responses).await;
    write("four");
    let hold_four = hold_response_for(4, &mut responses).await;
    heartbeats_enabled.store(false, Ordering::Relaxed);
    let mut applied = follower.group.watch_applied();
    let release_responses = async {
        drop(hold_three);
        // The commit of entry 3 is announced by a request sent after the read began. openraft also credits
        // that request with the next response, which belongs to an older one.
        applied.wait_for(|applied| *applied >= 3).await.unwrap();
        drop(hold_four);
    };
    let (index, ()) = future::join(leader.group.0.leader_index(), release_responses).await;
    assert!(!matches!(index, Ok(Some(_))), "the read was confirmed by a stale response: {index:?}");
    leader.node.shutdown().await;
    follower.node.shutdown().await;
}
