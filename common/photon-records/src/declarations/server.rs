//! Serves declared calls and the `Declarations` service. The handlers that they run authorize each call.

use std::{collections::HashMap, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{
    FutureExt as _, StreamExt as _,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use metadata_store::{LazyStore, MetadataStore, Overlay};
use parking_lot::Mutex;
use photon_runtime::{
    Budget, BudgetPermit, GrpcServer, MemberRole, Principal, errors::chain, grpc::LocalRpc, principal,
};
use prost::Message as _;
use tokio::{
    runtime::Handle,
    sync::OnceCell,
    task::JoinSet,
    time::{Instant, timeout_at},
};
use tonic::{Request, Response, Status, Streaming, body::Body, metadata::MetadataMap};
use tracing::Instrument as _;

use super::{
    Assessor, HEADER, Lister, PATH_PREFIX, RecordChange, Schema,
    assessment::RecordingStore,
    dry_run::DryRun,
    reads::READS,
    scope::Scope,
    store::DeclaringStore,
    transfers,
    v1::{
        Assessment, CheckCallRequest, CheckCallResponse, Declaration, Inquiry, ListResourcesRequest,
        ListResourcesResponse, SetDeclarationsRequest, SetDeclarationsResponse,
        declarations_server::{Declarations, DeclarationsServer},
    },
};
use crate::validation::quoted;

const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));
const DRY_RUNS_MAX: usize = 4;
const DRY_RUN_BYTES_MAX: usize = 32 << 20;
const DRY_RUN_TIMEOUT: Duration = Duration::from_secs(600);

/// A project, and whether the caller is a viewer. Viewers cannot use up the editors' dry runs.
type BudgetKey = (Option<String>, bool);

/// Adds declared calls and the `Declarations` service to a control API that already has the schema's services.
pub fn serve(
    mut server: GrpcServer,
    schema: Schema,
    store: LazyStore,
    lister: Arc<dyn Lister>,
) -> GrpcServer {
    let mut rpcs = HashMap::new();
    for (path, method) in schema.methods() {
        let store = store.clone();
        server = server.variant(PATH_PREFIX, &path, move |rpc, request| {
            let response = call_declared(schema, store.clone(), method, rpc, request);
            response.map(|result| result.unwrap_or_else(Status::into_http)).boxed()
        });
        if let Some(rpc) = server.local_rpc(&path) {
            rpcs.insert(path, (method, rpc));
        }
    }
    let api = Api {
        schema,
        store,
        lister,
        rpcs: Arc::new(rpcs),
        dry_runs: Budget::default(),
        runtime: Arc::default(),
    };
    server
        .descriptors(FILE_DESCRIPTOR_SET)
        .streams(&["/photon.declarations.v1.Declarations/CheckCalls"])
        .internal(DeclarationsServer::new(api))
}

async fn call_declared(
    schema: Schema,
    service_store: LazyStore,
    method: &'static str,
    rpc: LocalRpc,
    request: http::Request<Body>,
) -> Result<http::Response<Body>, Status> {
    let declaration = parse_header(request.headers())
        .ok_or_else(|| Status::invalid_argument(format!("{HEADER}: expected an encoded Declaration")))?;
    let store = DeclaringStore::new(backend(&service_store)?, &schema, method, declaration)?;
    let scope = Scope { service_store, store: Arc::new(store), dry_run: None };
    scope.run(rpc.call(request).boxed()).await
}

fn parse_header(headers: &http::HeaderMap) -> Option<Declaration> {
    let metadata = MetadataMap::from_headers(headers.clone());
    Declaration::decode(metadata.get_bin(HEADER)?.to_bytes().ok()?).ok()
}

fn backend(store: &LazyStore) -> Result<Arc<dyn MetadataStore>, Status> {
    store.backend().map_err(|error| Status::unavailable(chain(&error).to_string()))
}

#[derive(Clone)]
struct Api {
    schema: Schema,
    store: LazyStore,
    lister: Arc<dyn Lister>,
    /// The name and the handler of each method, by path.
    rpcs: Arc<HashMap<String, (&'static str, LocalRpc)>>,
    dry_runs: Budget<BudgetKey>,
    /// Runs the handlers of dry runs. The first one starts it.
    runtime: Arc<OnceCell<Handle>>,
}

impl Api {
    /// Runs a handler where it cannot change anything. Dropping the future cancels the handler.
    async fn run_read_only(
        &self,
        handler: BoxFuture<'static, Result<Bytes, Status>>,
    ) -> Result<Bytes, Status> {
        let start = async || photon_grpc::dry_run::start_runtime(READS);
        let runtime = self.runtime.get_or_try_init(start).await;
        let runtime =
            runtime.map_err(|error| Status::unavailable(format!("cannot start a dry run: {error}")))?;
        let mut task = JoinSet::new();
        task.spawn_on(handler.in_current_span(), runtime);
        match task.join_next().await {
            Some(Ok(result)) => result,
            Some(Err(error)) if error.is_panic() => Err(Status::internal("the handler panicked")),
            _ => Err(Status::unavailable("the server is shutting down")),
        }
    }
}

#[tonic::async_trait]
impl Declarations for Api {
    type ListResourcesStream = BoxStream<'static, Result<ListResourcesResponse, Status>>;
    type CheckCallsStream = BoxStream<'static, Result<CheckCallResponse, Status>>;

    async fn list_resources(
        &self,
        request: Request<ListResourcesRequest>,
    ) -> Result<Response<Self::ListResourcesStream>, Status> {
        let listing = self.lister.list_resources(request).await?;
        Ok(Response::new(stream::iter(listing.into_responses()).map(Ok).boxed()))
    }

    async fn set_declarations(
        &self,
        request: Request<SetDeclarationsRequest>,
    ) -> Result<Response<SetDeclarationsResponse>, Status> {
        transfers::set_declarations(&*self.lister, &self.store, request).await?;
        Ok(Response::new(SetDeclarationsResponse {}))
    }

    async fn check_calls(
        &self,
        request: Request<Streaming<CheckCallRequest>>,
    ) -> Result<Response<Self::CheckCallsStream>, Status> {
        let caller = principal(&request)?;
        let is_viewer = matches!(caller, Principal::Member { role: MemberRole::Viewer, .. });
        let key = (caller.project().map(str::to_owned), is_viewer);
        let Some(permit) = self.dry_runs.try_acquire(key, DRY_RUNS_MAX) else {
            let message = format!("the project already has {DRY_RUNS_MAX} dry runs; try again when one ends");
            return Err(Status::resource_exhausted(message));
        };
        let (metadata, extensions, requests) = request.into_parts();
        let mut head = http::Request::new(());
        *head.headers_mut() = metadata.into_headers();
        *head.extensions_mut() = extensions;
        let session = Session {
            api: self.clone(),
            head,
            requests,
            assessor: None,
            overlay: Arc::new(Overlay::new(backend(&self.store)?, self.schema.namespace, DRY_RUN_BYTES_MAX)),
            dry_run: Arc::default(),
            _permit: permit,
        };
        let deadline = Instant::now() + DRY_RUN_TIMEOUT;
        let responses = stream::try_unfold(session, move |mut session| async move {
            let expired = |_elapsed| Status::deadline_exceeded("a dry run lasts at most 10 minutes");
            let response = timeout_at(deadline, session.next()).await.map_err(expired)??;
            Ok::<_, Status>(response.map(|response| (response, session)))
        });
        Ok(Response::new(responses.boxed()))
    }
}

/// One `CheckCalls` stream.
struct Session {
    api: Api,
    /// The stream's headers and extensions, which identify the caller of each call.
    head: http::Request<()>,
    requests: Streaming<CheckCallRequest>,
    /// Created by the first inquiry.
    assessor: Option<Box<dyn Assessor>>,
    overlay: Arc<dyn MetadataStore>,
    dry_run: Arc<Mutex<DryRun>>,
    _permit: BudgetPermit<BudgetKey>,
}

impl Session {
    async fn next(&mut self) -> Result<Option<CheckCallResponse>, Status> {
        let Some(mut request) = self.requests.message().await? else { return Ok(None) };
        let Some(inquiry) = request.inquiry.take() else {
            let result = self.check(request, Arc::clone(&self.overlay)).await;
            return Ok(Some(self.dry_run.lock().finish_call(result)));
        };
        let store = Arc::new(RecordingStore::new(Arc::clone(&self.overlay)));
        let result = match request.call {
            Some(_) => self.check(request, Arc::<RecordingStore>::clone(&store)).await,
            None => Ok(Bytes::new()),
        };
        let is_accepted = result.is_ok();
        let mut response = self.dry_run.lock().finish_call(result);
        if is_accepted {
            let failed = |status: Status| {
                Some(Assessment { limitation: status.message().to_owned(), ..Assessment::default() })
            };
            response.assessment = self.assess(&store.take_changes(), inquiry).await.unwrap_or_else(failed);
        }
        Ok(Some(response))
    }

    async fn assess(
        &mut self,
        changes: &[RecordChange],
        inquiry: Inquiry,
    ) -> Result<Option<Assessment>, Status> {
        if self.assessor.is_none() {
            let request = Request::from_http(self.head.clone());
            self.assessor = Arc::clone(&self.api.lister).assessor(&request)?;
        }
        let Some(assessor) = &mut self.assessor else { return Ok(None) };
        assessor.assess(&*self.overlay, changes, inquiry).await.map(Some)
    }

    async fn check(
        &mut self,
        request: CheckCallRequest,
        store: Arc<dyn MetadataStore>,
    ) -> Result<Bytes, Status> {
        self.dry_run.lock().plan(request.planned)?;
        let call = request.call.unwrap_or_default();
        let Some((method, rpc)) = self.api.rpcs.get(&call.method) else {
            return Err(Status::unimplemented(format!("{} has no dry run", quoted(&call.method))));
        };
        let declaration = request.declaration.unwrap_or_default();
        let store = DeclaringStore::new(store, &self.api.schema, method, declaration)?;
        let scope = Scope {
            service_store: self.api.store.clone(),
            store: Arc::new(store),
            dry_run: Some(Arc::clone(&self.dry_run)),
        };
        let rpc = rpc.clone();
        let request = self.head.clone().map(|()| call.request);
        let handler = async move { scope.run(rpc.exchange(request).boxed()).await? };
        self.api.run_read_only(handler.boxed()).await
    }
}
