//! A mock node that responds to each call with the next step of its script and records the requests.

use std::{
    collections::VecDeque,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use flaredb_client::{ClientConfig, RdbClient};
use flaredb_proto::v1::{
    cluster_server::{Cluster, ClusterServer},
    error_detail::Kind,
    kv_cas_server::{KvCas, KvCasServer},
    kv_raw_server::{KvRaw, KvRawServer},
    kv_reads_server::{KvReads, KvReadsServer},
    maintenance_server::{Maintenance, MaintenanceServer},
    *,
};
use futures::{Stream, StreamExt as _, stream};
use prost::Message as _;
use tokio::{net::TcpListener, task::JoinSet};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{
    Code, Request, Response, Status, Streaming,
    transport::{Server, ServerTlsConfig},
};

/// One step of a script.
#[derive(Debug)]
pub(crate) enum Step {
    Cas(CasResponse),
    CasDelete(CasDeleteResponse),
    Get(GetResponse),
    GetMany(Result<GetManyResponse, Status>),
    /// One item per request, then a clean close.
    GetEach(Vec<Result<GetManyResponse, Status>>),
    Scan(ScanResponse),
    Commit(CommitResponse),
    /// One outcome per batch, then an error status, or a clean close if `None`.
    CommitEach(Vec<CommitOutcome>, Option<Status>),
    Put(RawPutResponse),
    RawGet(RawGetResponse),
    Status(StatusResponse),
    Restored(RestoreSnapshotResponse),
    /// Revisions, then an error status. With `None` the stream stays open and idle.
    Watch(Vec<WatchResponse>, Option<Status>),
    Chunks(Vec<SnapshotChunk>),
    /// Fails the call with this status.
    Fail(Status),
    Hang,
}

/// A request that the node received.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Rpc {
    Cas(CasRequest),
    CasDelete(CasDeleteRequest),
    Get(GetRequest),
    GetMany(GetManyRequest),
    GetEach,
    Scan(ScanRequest),
    Commit(CommitRequest),
    CommitEach,
    Watch(WatchRequest),
    Put(RawPutRequest),
    RawGet(RawGetRequest),
    Status,
    Save,
    Restore(usize),
}

#[derive(Debug, Default)]
struct State {
    script: VecDeque<Step>,
    /// The index of the node that received each request.
    receivers: Vec<usize>,
    /// The status to return once the script is exhausted.
    fallback: Option<Status>,
    requests: Vec<Rpc>,
    authorization: Option<String>,
    deadline_count: usize,
}

#[derive(Debug, Clone)]
struct Script {
    state: Arc<Mutex<State>>,
    node_index: usize,
}

/// A running mock node.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) address: String,
    script: Script,
    _tasks: JoinSet<()>,
}

impl Node {
    /// Starts a node with this script.
    pub(crate) async fn start(steps: impl IntoIterator<Item = Step>) -> Self {
        let node = Self::start_with(None).await;
        node.add_steps(steps);
        node
    }

    /// Starts a node that fails every unscripted call with `status`.
    pub(crate) async fn start_failing(status: Status) -> Self {
        Self::start_with(Some(status)).await
    }

    async fn start_with(fallback: Option<Status>) -> Self {
        let state = Arc::new(Mutex::new(State { fallback, ..State::default() }));
        Self::serve(Script { state, node_index: 0 }, None).await
    }

    /// Starts a node that shares `other`'s script. Each step is consumed by the node that receives the call.
    pub(crate) async fn start_peer(other: &Self) -> Self {
        Self::serve(Script { node_index: other.script.node_index + 1, ..other.script.clone() }, None).await
    }

    /// Starts a TLS node with this script.
    pub(crate) async fn start_tls(tls: ServerTlsConfig, steps: impl IntoIterator<Item = Step>) -> Self {
        let node = Self::serve(Script { state: Arc::default(), node_index: 0 }, Some(tls)).await;
        node.add_steps(steps);
        node
    }

    async fn serve(script: Script, tls: Option<ServerTlsConfig>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let scheme = if tls.is_some() { "https" } else { "http" };
        let address = format!("{scheme}://{}", listener.local_addr().unwrap());
        let mut builder = Server::builder();
        if let Some(tls) = tls {
            builder = builder.tls_config(tls).unwrap();
        }
        let server = builder
            .add_service(KvCasServer::new(script.clone()))
            .add_service(KvReadsServer::new(script.clone()))
            .add_service(KvRawServer::new(script.clone()))
            .add_service(ClusterServer::new(script.clone()))
            .add_service(MaintenanceServer::new(script.clone()))
            .serve_with_incoming(TcpListenerStream::new(listener));
        let mut tasks = JoinSet::new();
        tasks.spawn(async move { server.await.unwrap() });
        Self { address, script, _tasks: tasks }
    }

    pub(crate) fn add_steps(&self, steps: impl IntoIterator<Item = Step>) {
        self.script.state().script.extend(steps);
    }

    /// The requests received so far.
    pub(crate) fn requests(&self) -> Vec<Rpc> {
        self.script.state().requests.clone()
    }

    /// The index of the node that received each request.
    pub(crate) fn receivers(&self) -> Vec<usize> {
        self.script.state().receivers.clone()
    }

    /// The `authorization` header of the last request.
    pub(crate) fn authorization(&self) -> Option<String> {
        self.script.state().authorization.clone()
    }

    /// The number of requests that carried a deadline.
    pub(crate) fn deadline_count(&self) -> usize {
        self.script.state().deadline_count
    }
}

/// Creates a client of these nodes with a short request timeout.
pub(crate) fn client(nodes: &[&Node]) -> RdbClient {
    client_with_timeout(nodes.iter().map(|node| node.address.clone()).collect(), Duration::from_secs(2))
}

pub(crate) fn client_with_timeout(endpoints: Vec<String>, request_timeout: Duration) -> RdbClient {
    RdbClient::new(ClientConfig { endpoints, request_timeout, ..ClientConfig::default() }).unwrap()
}

/// Returns a local endpoint with no listener.
pub(crate) async fn unused_endpoint() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    format!("http://{}", listener.local_addr().unwrap())
}

fn status_with_detail(code: Code, kind: Kind) -> Status {
    Status::with_details(code, "scripted error", ErrorDetail { kind: Some(kind) }.encode_to_vec().into())
}

pub(crate) fn redirect(leader_endpoint: &str) -> Status {
    status_with_detail(
        Code::Unavailable,
        Kind::NotLeader(NotLeader { leader_id: 9, leader_endpoint: leader_endpoint.to_owned() }),
    )
}

pub(crate) fn indeterminate() -> Status {
    status_with_detail(Code::Unknown, Kind::Indeterminate(true))
}

pub(crate) fn too_old(requested: u64, oldest: u64) -> Status {
    status_with_detail(Code::OutOfRange, Kind::TooOld(TooOld { requested, oldest }))
}

pub(crate) fn invalid(field: &str) -> Status {
    let field = InvalidField { field: field.to_owned(), ..InvalidField::default() };
    status_with_detail(Code::InvalidArgument, Kind::InvalidField(field))
}

impl Script {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    async fn next<T>(&self, request: &Request<T>, rpc: Rpc) -> Result<Step, Status> {
        let step = self.record_and_take_step(request, rpc);
        match step? {
            Step::Fail(status) => Err(status),
            Step::Hang => std::future::pending().await,
            step => Ok(step),
        }
    }

    fn record_and_take_step<T>(&self, request: &Request<T>, rpc: Rpc) -> Result<Step, Status> {
        let mut state = self.state();
        state.requests.push(rpc);
        state.receivers.push(self.node_index);
        let header = |name| request.metadata().get(name).map(|value| value.to_str().unwrap().to_owned());
        state.authorization = header("authorization");
        state.deadline_count += usize::from(header("grpc-timeout").is_some());
        let fallback = state.fallback.clone();
        // The client opens commit streams in the background, at unpredictable times.
        let is_stream = *state.requests.last().unwrap() == Rpc::CommitEach;
        // The client also decides which reads to batch, so these RPCs match their steps out of order.
        let is_get_many = matches!(state.requests.last(), Some(Rpc::GetMany(_)));
        let is_get_each = state.requests.last() == Some(&Rpc::GetEach);
        let matches_rpc = |step: &Step| match step {
            Step::CommitEach(..) => is_stream,
            Step::GetMany(_) => is_get_many,
            Step::GetEach(_) => is_get_each,
            Step::Fail(_) => true,
            _ => !is_stream && !is_get_many && !is_get_each,
        };
        let next = state.script.iter().position(matches_rpc);
        // An exhausted script is a bug in the test, so the default status must not be retryable.
        next.and_then(|next| state.script.remove(next))
            .ok_or_else(|| fallback.unwrap_or_else(|| Status::failed_precondition("script exhausted")))
    }
}

fn unexpected_step<T>(step: Step) -> Result<T, Status> {
    Err(Status::failed_precondition(format!("unexpected script step {step:?}")))
}

macro_rules! scripted_response {
    ($script:ident, $request:ident: $rpc:ident => $step:ident) => {
        match $script.next(&$request, Rpc::$rpc($request.get_ref().clone())).await? {
            Step::$step(response) => Ok(Response::new(response)),
            step => unexpected_step(step),
        }
    };
}

type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

#[tonic::async_trait]
impl KvCas for Script {
    type CommitEachStream = ResponseStream<CommitOutcome>;
    type WatchStream = ResponseStream<WatchResponse>;

    async fn compare_and_swap(&self, request: Request<CasRequest>) -> Result<Response<CasResponse>, Status> {
        scripted_response!(self, request: Cas => Cas)
    }

    async fn compare_and_delete(
        &self,
        request: Request<CasDeleteRequest>,
    ) -> Result<Response<CasDeleteResponse>, Status> {
        scripted_response!(self, request: CasDelete => CasDelete)
    }

    async fn get(&self, request: Request<GetRequest>) -> Result<Response<GetResponse>, Status> {
        scripted_response!(self, request: Get => Get)
    }

    async fn get_many(&self, request: Request<GetManyRequest>) -> Result<Response<GetManyResponse>, Status> {
        match self.next(&request, Rpc::GetMany(request.get_ref().clone())).await? {
            Step::GetMany(result) => result.map(Response::new),
            step => unexpected_step(step),
        }
    }

    async fn scan(&self, request: Request<ScanRequest>) -> Result<Response<ScanResponse>, Status> {
        scripted_response!(self, request: Scan => Scan)
    }

    async fn commit(&self, request: Request<CommitRequest>) -> Result<Response<CommitResponse>, Status> {
        scripted_response!(self, request: Commit => Commit)
    }

    async fn commit_each(
        &self,
        request: Request<Streaming<CommitRequest>>,
    ) -> Result<Response<Self::CommitEachStream>, Status> {
        let Step::CommitEach(outcomes, end) = self.next(&request, Rpc::CommitEach).await? else {
            return Err(Status::failed_precondition("unexpected script step"));
        };
        // Emit one item per request. The final status, if any, takes the place of a response.
        let responses = outcomes.into_iter().map(Ok).chain(end.map(Err));
        let responses =
            request.into_inner().scan(responses, |responses, _request| std::future::ready(responses.next()));
        Ok(Response::new(Box::pin(responses)))
    }

    async fn watch(&self, request: Request<WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        match self.next(&request, Rpc::Watch(request.get_ref().clone())).await? {
            Step::Watch(revisions, None) => {
                let responses = stream::iter(revisions).map(Ok).chain(stream::pending());
                Ok(Response::new(Box::pin(responses)))
            }
            Step::Watch(revisions, Some(end)) => {
                let responses = stream::iter(revisions).map(Ok).chain(stream::iter([Err(end)]));
                Ok(Response::new(Box::pin(responses)))
            }
            step => unexpected_step(step),
        }
    }
}

#[tonic::async_trait]
impl KvReads for Script {
    type GetEachStream = ResponseStream<GetManyResponse>;

    async fn get_each(
        &self,
        request: Request<Streaming<GetManyRequest>>,
    ) -> Result<Response<Self::GetEachStream>, Status> {
        let Ok(Step::GetEach(responses)) = self.next(&request, Rpc::GetEach).await else {
            return Err(Status::unimplemented(""));
        };
        let next = |responses: &mut std::vec::IntoIter<_>, _request| std::future::ready(responses.next());
        Ok(Response::new(Box::pin(request.into_inner().scan(responses.into_iter(), next))))
    }
}

#[tonic::async_trait]
impl KvRaw for Script {
    async fn raw_put(&self, request: Request<RawPutRequest>) -> Result<Response<RawPutResponse>, Status> {
        scripted_response!(self, request: Put => Put)
    }

    async fn raw_get(&self, request: Request<RawGetRequest>) -> Result<Response<RawGetResponse>, Status> {
        scripted_response!(self, request: RawGet => RawGet)
    }

    async fn raw_scan(&self, _: Request<RawScanRequest>) -> Result<Response<RawScanResponse>, Status> {
        Err(Status::unimplemented("not mocked"))
    }

    async fn raw_delete(&self, _: Request<RawDeleteRequest>) -> Result<Response<RawDeleteResponse>, Status> {
        Err(Status::unimplemented("not mocked"))
    }
}

#[tonic::async_trait]
impl Cluster for Script {
    async fn status(&self, request: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        match self.next(&request, Rpc::Status).await? {
            Step::Status(status) => Ok(Response::new(status)),
            step => unexpected_step(step),
        }
    }

    async fn add_member(&self, _: Request<AddMemberRequest>) -> Result<Response<MembersResponse>, Status> {
        Err(Status::unimplemented("not mocked"))
    }

    async fn promote_member(
        &self,
        _: Request<PromoteMemberRequest>,
    ) -> Result<Response<MembersResponse>, Status> {
        Err(Status::unimplemented("not mocked"))
    }

    async fn remove_member(
        &self,
        _: Request<RemoveMemberRequest>,
    ) -> Result<Response<MembersResponse>, Status> {
        Err(Status::unimplemented("not mocked"))
    }

    async fn list_members(
        &self,
        _: Request<ListMembersRequest>,
    ) -> Result<Response<MembersResponse>, Status> {
        Err(Status::unimplemented("not mocked"))
    }

    async fn transfer_leader(
        &self,
        _: Request<TransferLeaderRequest>,
    ) -> Result<Response<TransferLeaderResponse>, Status> {
        Err(Status::unimplemented("not mocked"))
    }
}

#[tonic::async_trait]
impl Maintenance for Script {
    type SaveSnapshotStream = ResponseStream<SnapshotChunk>;

    async fn save_snapshot(
        &self,
        request: Request<SaveSnapshotRequest>,
    ) -> Result<Response<Self::SaveSnapshotStream>, Status> {
        match self.next(&request, Rpc::Save).await? {
            Step::Chunks(chunks) => Ok(Response::new(Box::pin(stream::iter(chunks).map(Ok)))),
            step => unexpected_step(step),
        }
    }

    async fn restore_snapshot(
        &self,
        request: Request<Streaming<SnapshotChunk>>,
    ) -> Result<Response<RestoreSnapshotResponse>, Status> {
        let (metadata, extensions, chunks) = request.into_parts();
        let chunks = chunks.count().await;
        let request = Request::from_parts(metadata, extensions, ());
        match self.next(&request, Rpc::Restore(chunks)).await? {
            Step::Restored(response) => Ok(Response::new(response)),
            step => unexpected_step(step),
        }
    }

    async fn state_hash(&self, _: Request<StateHashRequest>) -> Result<Response<StateHashResponse>, Status> {
        Err(Status::unimplemented("not mocked"))
    }

    async fn examine(&self, _: Request<ExamineRequest>) -> Result<Response<ExamineResponse>, Status> {
        Err(Status::unimplemented("not mocked"))
    }
}
