//! The service as a peer sees it, one message at a time.

use std::{
    collections::BTreeMap,
    sync::{
        OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::{BufMut as _, Bytes};
use futures::{FutureExt as _, future::BoxFuture};
use openraft::{
    BasicNode, RaftNetworkFactory as _, RaftNetworkV2 as _, entry::RaftPayload as _, network::RPCOption,
};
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
    ChangeError, Connector, FatalHook, Group, Node, NodeConfig, ProposeError, TransportServer,
    codec::HostState,
    entry::Payload,
    journal::Journal,
    simulation::{Body, Link, LinkError},
    types::{CommittedLeaderId, Membership, StoredMembership, position},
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
        Self::of(1, Connector::plain()).await
    }

    async fn of(node_id: u64, connector: Connector) -> Self {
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

/// Calls every RPC that takes one message, with the route given.
async fn answers(service: &Service, route: v1::Route) -> Vec<Code> {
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
async fn message_that_is_not_for_this_node_is_refused_by_every_rpc() {
    let fixture = Fixture::new().await;
    let other_cluster = v1::Route { cluster_id: "theirs".to_owned(), ..route() };
    assert_eq!(answers(&fixture.service, other_cluster).await, [Code::FailedPrecondition; 6]);
    let other_node = v1::Route { to: 4, ..route() };
    assert_eq!(answers(&fixture.service, other_node).await, [Code::FailedPrecondition; 6]);
    let other_region = v1::Route { region_id: 99, ..route() };
    assert_eq!(answers(&fixture.service, other_region).await, [Code::NotFound; 6]);
    assert_eq!(fixture.group.status().term, 0, "a refused message has changed the term");
    fixture.node.shutdown().await;
}

#[test]
fn transfer_flag_of_an_earlier_release_overrides_only_the_previous_terms_lease() {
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

/// The state that a snapshot of two commands has.
fn state() -> v1::HostState {
    let log_id = LogId::new(CommittedLeaderId { term: 1, node_id: 2 }, 8);
    let nodes = BTreeMap::from([(1, BasicNode::new("n1:1")), (2, BasicNode::new("n2:1"))]);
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
        state: Some(state()),
        asks: false,
    })
}

/// What a sender that asks sends until the snapshot is installed.
fn question(transfer_id: u64, end: u64) -> Request<v1::SnapshotChunk> {
    let (route, vote) = (Some(route()), leader_vote(1));
    Request::new(v1::SnapshotChunk {
        route,
        vote,
        transfer_id,
        sequence: end,
        asks: true,
        ..Default::default()
    })
}

async fn progress(service: &Service, chunk: Request<v1::SnapshotChunk>) -> (u64, bool) {
    let progress = service.install_snapshot(chunk).await.unwrap().into_inner();
    (progress.next_sequence, progress.installed)
}

#[tokio::test]
async fn snapshot_is_resumed_and_repeated_chunks_count_once() {
    let fixture = Fixture::new().await;
    let service = &fixture.service;
    assert_eq!(progress(service, chunk(5, 0, b"zero", false)).await, (1, false));
    assert_eq!(progress(service, chunk(5, 2, b"two", true)).await, (1, false), "a chunk was left out");
    assert_eq!(progress(service, chunk(5, 1, b"one", false)).await, (2, false));
    assert_eq!(progress(service, chunk(5, 1, b"one", false)).await, (2, false), "a repeated chunk");
    assert!(fixture.journal.commands().is_empty(), "an unfinished snapshot is visible");
    assert_eq!(progress(service, chunk(5, 2, b"two", true)).await, (3, true));
    assert_eq!(fixture.journal.commands(), ["zero", "one", "two"]);
    assert_eq!(progress(service, chunk(5, 2, b"two", true)).await, (3, true), "the repeated last chunk");
    assert_eq!(fixture.group.status().applied_index, 9);
    fixture.node.shutdown().await;
}

#[tokio::test]
async fn sender_that_asks_is_told_that_the_snapshot_is_being_installed() {
    let fixture = Fixture::new().await;
    let service = &fixture.service;
    fixture.journal.hold_installations(true);
    let mut only = chunk(5, 0, b"only", true);
    only.get_mut().asks = true;
    let answer = service.install_snapshot(only).await.unwrap().into_inner();
    assert!(answer.installing && !answer.installed);
    let answer = service.install_snapshot(question(5, 1)).await.unwrap().into_inner();
    assert!(answer.installing && !answer.installed);
    let other = service.install_snapshot(chunk(6, 0, b"other", false)).await;
    assert_eq!(other.unwrap_err().code(), Code::Unavailable, "the disk holds one snapshot at a time");
    fixture.journal.hold_installations(false);
    // One of the first version repeats the last chunk, and waits.
    assert_eq!(progress(service, chunk(5, 0, b"only", true)).await, (1, true));
    let answer = service.install_snapshot(question(5, 1)).await.unwrap().into_inner();
    assert!(answer.installed && !answer.installing);
    assert_eq!(fixture.journal.commands(), ["only"]);
    fixture.node.shutdown().await;
}

#[tokio::test]
async fn question_after_a_snapshot_that_was_lost_is_no_part_of_one() {
    let fixture = Fixture::new().await;
    let answer = fixture.service.install_snapshot(question(5, 1)).await.unwrap().into_inner();
    assert_eq!((answer.next_sequence, answer.installing, answer.installed), (0, false, false));
    assert_eq!(fixture.group.status().applied_index, 0);
    fixture.node.shutdown().await;
}

#[tokio::test]
async fn new_transfer_replaces_an_unfinished_one() {
    let fixture = Fixture::new().await;
    let service = &fixture.service;
    assert_eq!(progress(service, chunk(5, 0, b"old", false)).await, (1, false));
    assert_eq!(progress(service, chunk(6, 0, b"new", false)).await, (1, false));
    assert_eq!(progress(service, chunk(6, 1, b"end", true)).await, (2, true));
    assert_eq!(fixture.journal.commands(), ["new", "end"]);
    fixture.node.shutdown().await;
}

#[tokio::test]
async fn damaged_chunk_and_chunk_of_an_old_leader_are_not_taken() {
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
    leadership.wait_for(|now| now.term == 7).await.unwrap();
    let refused = service.install_snapshot(chunk(5, 0, b"zero", true)).await.unwrap().into_inner();
    assert_eq!(refused.vote.unwrap().term, 7);
    assert!(!refused.installed && fixture.journal.commands().is_empty());
    fixture.node.shutdown().await;
}

#[tokio::test]
async fn entries_that_cannot_be_read_are_refused() {
    let fixture = Fixture::new().await;
    let entries = vec![Bytes::from_static(b"short")];
    let append =
        v1::AppendRequest { route: Some(route()), vote: leader_vote(1), entries, ..Default::default() };
    let refused = fixture.service.heartbeat(Request::new(append)).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument);
    assert_eq!(fixture.group.status().last_log_index, 0);
    fixture.node.shutdown().await;
}

/// The way to a node of this process, or to one that is silent.
struct Direct(Option<TransportServer>);

impl Link for Direct {
    fn call(
        &self,
        request: http::Request<Body>,
    ) -> BoxFuture<'static, Result<http::Response<Body>, LinkError>> {
        let server = self.0.clone();
        async move {
            let mut server = server.ok_or("nobody is there")?;
            Ok::<_, LinkError>(server.call(request).await?)
        }
        .boxed()
    }
}

#[tokio::test]
async fn requests_end_as_soon_as_nobody_waits_for_their_answers() {
    let follower = Fixture::new().await;
    // Lets it take part.
    let heartbeat = v1::AppendRequest { route: Some(route()), vote: leader_vote(1), ..Default::default() };
    follower.service.heartbeat(Request::new(heartbeat)).await.unwrap();
    let server = follower.node.service();
    let connector = Connector::links(move |_endpoint| Arc::new(Direct(Some(server.clone()))));
    let leader = Fixture::of(2, connector).await;
    let log_id = |index| LogId::new(CommittedLeaderId { term: 1, node_id: 2 }, index);
    let unknown = AppendEntries {
        vote: Vote::new_committed(1, 2),
        prev_log_id: Some(log_id(7)),
        entries: Vec::new(),
        leader_commit: None,
    };
    let held = Arc::new(());
    let holder = Arc::clone(&held);
    let requests =
        stream::iter([unknown]).chain(stream::pending()).inspect(move |_| drop(Arc::clone(&holder)));
    let mut network = leader.group.0.network.clone();
    let mut peer = network.new_client(1, &BasicNode::new("one")).await;
    let option = RPCOption::new(Duration::from_secs(5));
    let mut answers = peer.stream_append(requests.boxed(), option).await.unwrap();
    let conflict = answers.next().await;
    assert!(matches!(conflict, Some(Ok(Err(AppendError::Conflict { .. })))), "{conflict:?}");
    drop(answers);
    assert_eq!(Arc::strong_count(&held), 1, "the follower's side still reads them");
    leader.node.shutdown().await;
    follower.node.shutdown().await;
}

#[tokio::test]
async fn first_member_with_an_empty_disk_begins_nothing_beside_one_that_lacks_the_log_of_its_leader() {
    let behind = Fixture::new().await;
    // What a follower hears while it gets a snapshot, or before it gets anything.
    let heartbeat =
        v1::AppendRequest { route: Some(route()), vote: leader_vote(1), ..v1::AppendRequest::default() };
    behind.service.heartbeat(Request::new(heartbeat)).await.unwrap();
    assert_eq!(behind.group.status().last_log_index, 0);

    let server = behind.node.service();
    let connector =
        Connector::links(move |endpoint| Arc::new(Direct((endpoint == "one").then(|| server.clone()))));
    let emptied = Fixture::of(3, connector).await;
    let members = [(1, "one"), (2, "silent"), (3, "own")].map(|(id, endpoint)| (id, endpoint.to_owned()));
    let forming = emptied.group.form(members.into());
    assert!(tokio::time::timeout(Duration::from_secs(3), forming).await.is_err());
    assert!(emptied.group.is_new(), "it would begin without what the silent one has");
    emptied.node.shutdown().await;
    behind.node.shutdown().await;
}

#[tokio::test]
async fn leader_whose_removal_another_began_hands_over_instead_of_changing_members() {
    let servers = Arc::new(OnceLock::<BTreeMap<String, TransportServer>>::new());
    let peers = Arc::clone(&servers);
    let connector =
        Connector::links(move |endpoint| Arc::new(Direct(peers.get().unwrap().get(endpoint).cloned())));
    let nodes = future::join_all((1..=3).map(|id| Fixture::of(id, connector.clone()))).await;
    servers.get_or_init(|| {
        nodes.iter().map(|fixture| (fixture.node.id().to_string(), fixture.node.service())).collect()
    });
    let members: BTreeMap<u64, String> = (1..=3).map(|id| (id, id.to_string())).collect();
    future::try_join_all(nodes.iter().map(|fixture| fixture.group.form(members.clone()))).await.unwrap();
    let leader = || nodes.iter().map(|fixture| &fixture.group).find(|group| group.leads());

    // What an earlier release leaves when its leader dies halfway through removing node 1.
    let endpoints: BTreeMap<u64, BasicNode> =
        (1..=3).map(|id| (id, BasicNode::new(id.to_string()))).collect();
    let joint = Membership::new(vec![[1, 2, 3].into(), [2, 3].into()], endpoints).unwrap();
    wait_for("half of the removal is committed", async || {
        leader()?.0.raft.append_membership(joint.clone(), Payload::blank(), []).await.ok()
    })
    .await;
    wait_for("the leaving node leads", async || {
        leader()?.transfer_leader(Some(1)).await.ok().filter(|id| *id == 1)
    })
    .await;
    nodes[0].group.read_index().await.unwrap();

    let refused = nodes[0].group.remove(3).await;
    assert!(matches!(refused, Err(ChangeError::NotLeader { .. })), "{refused:?}");
    wait_for("its successor finishes the removal", async || leader()?.remove(1).await.ok()).await;
    nodes[1].group.propose_anywhere("after".into()).await.unwrap();
    wait_for("two voters remain", async || (nodes[1].group.0.voters() == [2, 3]).then_some(())).await;
    for fixture in &nodes {
        fixture.node.shutdown().await;
    }
}

/// The way to a follower whose answers to appends wait until they may pass.
#[derive(Clone)]
struct Late {
    follower: Service,
    /// Whether heartbeats get there.
    beats: Arc<AtomicBool>,
    answers: mpsc::Sender<Waiting>,
}

/// Up to which entry an answer says that the logs match. The answer waits until this is dropped.
type Waiting = (u64, oneshot::Sender<()>);

impl Late {
    async fn hold(self, answer: Result<v1::AppendResponse, Status>) -> Result<v1::AppendResponse, Status> {
        let matching = answer.clone().ok().and_then(|answer| decode_result(answer).ok()?.ok()?);
        let (holder, dropped) = oneshot::channel();
        drop(self.answers.send((position(matching.as_ref()), holder)).await);
        drop(dropped.await);
        answer
    }
}

impl Link for Late {
    fn call(
        &self,
        request: http::Request<Body>,
    ) -> BoxFuture<'static, Result<http::Response<Body>, LinkError>> {
        if request.uri().path().ends_with("/Append") {
            let late = self.clone();
            let codec = tonic_prost::ProstCodec::<v1::AppendResponse, v1::AppendRequest>::default();
            return async move { Ok(tonic::server::Grpc::new(codec).streaming(late, request).await) }.boxed();
        }
        let arrives = self.beats.load(Ordering::Relaxed) || !request.uri().path().ends_with("/Heartbeat");
        Direct(arrives.then(|| TransportServer::new(self.follower.clone()))).call(request)
    }
}

impl tonic::server::StreamingService<v1::AppendRequest> for Late {
    type Response = v1::AppendResponse;
    type ResponseStream = Answers;
    type Future = BoxFuture<'static, Result<Response<Answers>, Status>>;

    fn call(&mut self, request: Request<Streaming<v1::AppendRequest>>) -> Self::Future {
        let late = self.clone();
        async move {
            let answers = late.follower.append(request).await?.into_inner();
            let answers = answers.map(move |answer| late.clone().hold(answer));
            Ok::<_, Status>(Response::new(answers.buffered(8).boxed()))
        }
        .boxed()
    }
}

/// Lets answers pass until one tells of an entry, and returns what that one waits for.
async fn answer_about(entry: u64, answers: &mut mpsc::Receiver<Waiting>) -> oneshot::Sender<()> {
    loop {
        let (matching, holder) = answers.recv().await.unwrap();
        if matching >= entry {
            return holder;
        }
    }
}

#[tokio::test]
async fn read_is_not_confirmed_by_answers_to_what_was_sent_before_it() {
    let follower = Fixture::of(1, Connector::links(|_endpoint| Arc::new(Direct(None)))).await;
    // Lets it take part.
    follower.group.0.newcomer.admit(Some(&route())).unwrap();
    let beats = Arc::new(AtomicBool::new(true));
    let (waiting, mut answers) = mpsc::channel(8);
    let late = Late { follower: follower.service.clone(), beats: Arc::clone(&beats), answers: waiting };
    let leader = Fixture::of(2, Connector::links(move |_endpoint| Arc::new(late.clone()))).await;
    let members = [(1, "follower"), (2, "leader")].map(|(id, endpoint)| (id, endpoint.to_owned()));
    leader.group.initialize(members).await.unwrap();
    // The members are the first entry, and the second one is the leader's own.
    drop(answer_about(2, &mut answers).await);

    let mut writers = JoinSet::new();
    let mut write = |command: &'static str| {
        let group = leader.group.clone();
        // It is refused until the leader knows that it is followed.
        writers.spawn(async move {
            while let Err(ProposeError::Unavailable) = group.propose(command.into()).await {}
        });
    };
    write("three");
    let three = answer_about(3, &mut answers).await;
    write("four");
    let four = answer_about(4, &mut answers).await;
    beats.store(false, Ordering::Relaxed);
    let mut applied = follower.group.watch_applied();
    let answering = async {
        drop(three);
        // That it is committed is said by a request that was sent after the read began. openraft takes the next answer, to an
        // older one, for an answer to that as well.
        applied.wait_for(|applied| *applied >= 3).await.unwrap();
        drop(four);
    };
    let (index, ()) = future::join(leader.group.0.leader_index(), answering).await;
    assert!(!matches!(index, Ok(Some(_))), "nobody has followed since the read began: {index:?}");
    leader.node.shutdown().await;
    follower.node.shutdown().await;
}
