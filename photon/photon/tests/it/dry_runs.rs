//! A handler that never asks whether its call is a dry run changes nothing in one.

#![expect(clippy::disallowed_methods, reason = "the handlers under test spawn plain tasks")]

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture, stream};
use lightningstor_client::{Account, ObjectRef, S3, Trusted};
use metadata_store::{EmbeddedStore, LazyStore, MetadataStore as _, Namespace, Version};
use parking_lot::Mutex;
use photon_records::declarations::{
    self, Lister, Listing, Schema, dry_run,
    v1::{Call, CheckCallRequest, CheckCallResponse, ListResourcesRequest},
};
use photon_runtime::{GrpcServer, Principal, Role};
use prismnet_proto::v1::{
    self, ReportBackupServersRequest, ReportBackupServersResponse,
    backup_servers_server::{BackupServers, BackupServersServer},
    hosts_client::HostsClient,
    hosts_server::HostsServer,
};
use prost::Message as _;
use tempfile::TempDir;
use tokio::{
    net::TcpListener,
    runtime::Handle,
    sync::Notify,
    task::{JoinSet, spawn_blocking},
};
use tonic::{
    Code, Request, Response, Status,
    transport::{Channel, Server, server::TcpIncoming},
};

use crate::released_server::ReleasedHosts;

const NAMESPACE: Namespace = Namespace { name: "prismnet", prefix: "/prismnet/" };
const SCHEMA: Schema = Schema::new(NAMESPACE, &[], &[("BackupServers", &["ReportBackupServers"])]);
const KEY: &str = "/prismnet/thing";

/// The things that a handler can change: a gRPC service, an S3 service and its own store.
struct Environment {
    hosts: ReleasedHosts,
    hosts_url: String,
    /// Created by the first call, which is in a dry run.
    channel: OnceLock<Channel>,
    s3: S3,
    s3_methods: Arc<Mutex<Vec<http::Method>>>,
    store: LazyStore,
    _servers: JoinSet<()>,
    _dir: TempDir,
}

impl Environment {
    async fn start() -> Arc<Self> {
        let mut servers = JoinSet::new();
        let hosts = ReleasedHosts::default();
        let (listener, hosts_url) = listen().await;
        let router = Server::builder().add_service(HostsServer::new(hosts.clone()));
        servers.spawn(async { router.serve_with_incoming(TcpIncoming::from(listener)).await.unwrap() });

        let s3_methods = Arc::<Mutex<Vec<_>>>::default();
        let methods = Arc::clone(&s3_methods);
        let record = move |method: http::Method| async move { methods.lock().push(method) };
        let (listener, endpoint) = listen().await;
        servers.spawn(async { axum::serve(listener, axum::Router::new().fallback(record)).await.unwrap() });
        let account = Account {
            endpoint,
            region: "test".to_owned(),
            access_key: "key".to_owned(),
            secret_key: "secret".to_owned(),
            session_token: None,
        };
        let s3 = S3::new(account, &Trusted::System).unwrap();

        let dir = TempDir::new().unwrap();
        let backend = EmbeddedStore::open(dir.path(), NAMESPACE, Duration::from_secs(30)).await.unwrap();
        let store = LazyStore::over(Arc::new(backend));
        let channel = OnceLock::new();
        Arc::new(Self { hosts, hosts_url, channel, s3, s3_methods, store, _servers: servers, _dir: dir })
    }

    fn client(&self) -> HostsClient<Channel> {
        let connect = || Channel::from_shared(self.hosts_url.clone()).unwrap().connect_lazy();
        HostsClient::new(self.channel.get_or_init(connect).clone())
    }

    /// Tries one change of each kind, and returns the errors.
    async fn change_everything(self: Arc<Self>) -> Vec<String> {
        let unary = self.client().delete_vip(v1::DeleteVipRequest::default()).await;
        let streaming = self.client().open_tunnel(stream::empty()).await;
        let s3 = self.s3.create_bucket("bucket").await;
        let commit = self.store.create(KEY, Bytes::from_static(b"{}")).await;
        let errors = [
            unary.err().map(|status| status.message().to_owned()),
            streaming.err().map(|status| status.message().to_owned()),
            s3.err().map(|error| error.to_string()),
            commit.err().map(|error| error.to_string()),
        ];
        errors.into_iter().flatten().collect()
    }

    async fn changes(&self) -> Vec<&'static str> {
        let mut changes = self.hosts.calls();
        if self.s3_methods.lock().contains(&http::Method::PUT) {
            changes.push("S3");
        }
        changes.extend(self.store.get(KEY, Version::ABSENT).await.unwrap().map(|_| "store"));
        changes
    }

    /// Runs `handler` in a dry run, and returns its output.
    async fn dry_run<T, F>(self: &Arc<Self>, handler: impl FnOnce(Arc<Self>) -> F) -> T
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let (handler, output) = handler(Arc::clone(self)).remote_handle();
        self.check(handler.map(Ok).boxed()).await.status().unwrap();
        output.await
    }

    async fn check(&self, handler: Handler) -> CheckCallResponse {
        let service = Arc::new(Service(Mutex::new(Some(handler))));
        let server = GrpcServer::new().service(BackupServersServer::from_arc(Arc::clone(&service)));
        let server = declarations::serve(server, SCHEMA, self.store.clone(), service);
        let method = "/photon.prismnet.v1.BackupServers/ReportBackupServers";
        let call = Call::new(method, &ReportBackupServersRequest::default());
        let mut request = http::Request::new(CheckCallRequest::from(call).encode_to_vec());
        let operator = Principal::Operator { name: "ada".to_owned(), role: Role::Admin };
        request.extensions_mut().insert(Arc::new(operator));
        let rpc = server.local_rpc("/photon.declarations.v1.Declarations/CheckCalls").unwrap();
        CheckCallResponse::decode(rpc.exchange(request).await.unwrap()).unwrap()
    }
}

async fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    (listener, url)
}

type Handler = BoxFuture<'static, Result<(), Status>>;

/// A service with one method, which runs a test's handler once.
struct Service(Mutex<Option<Handler>>);

#[tonic::async_trait]
impl BackupServers for Service {
    async fn report_backup_servers(
        &self,
        _: Request<ReportBackupServersRequest>,
    ) -> Result<Response<ReportBackupServersResponse>, Status> {
        let handler = self.0.lock().take().unwrap();
        handler.await?;
        Ok(Response::new(ReportBackupServersResponse::default()))
    }
}

#[tonic::async_trait]
impl Lister for Service {
    async fn list_resources(&self, _: Request<ListResourcesRequest>) -> Result<Listing, Status> {
        Ok(Listing::new(true))
    }
}

#[track_caller]
fn assert_refused(errors: &[String], count: usize) {
    assert_eq!(errors.len(), count, "{errors:?}");
    assert!(errors.iter().all(|error| error.contains("a dry run cannot send")), "{errors:?}");
}

#[tokio::test]
async fn forgetful_handler_changes_nothing() {
    let environment = Environment::start().await;

    let errors = environment.dry_run(Environment::change_everything).await;

    // The handler's own commit goes to the overlay.
    assert_refused(&errors, 3);
    assert_eq!(environment.changes().await, [""; 0]);
}

#[tokio::test]
async fn task_that_outlives_its_dry_run_changes_nothing() {
    let environment = Environment::start().await;
    let ended = Arc::new(Notify::new());
    let end = Arc::clone(&ended).notified_owned();
    let handler = async |environment: Arc<Environment>| {
        Some(tokio::spawn(end.then(|()| environment.change_everything())))
    };

    let task = environment.dry_run(handler).await.unwrap();
    ended.notify_one();

    assert_refused(&task.await.unwrap(), 4);
    assert_eq!(environment.changes().await, [""; 0]);
}

#[tokio::test]
async fn blocking_task_changes_nothing() {
    let environment = Environment::start().await;
    let handler = async |environment: Arc<Environment>| {
        spawn_blocking(|| Handle::current().block_on(environment.change_everything())).await.unwrap()
    };

    let errors = environment.dry_run(handler).await;

    assert_refused(&errors, 4);
    assert_eq!(environment.changes().await, [""; 0]);
}

/// LightningSTOR's committer and the shared caches rely on this.
#[tokio::test]
async fn spawned_task_knows_that_it_is_in_a_dry_run() {
    let environment = Environment::start().await;
    let ask = async { [dry_run::is_active(), dry_run::skips("a check"), dry_run::local(|| 0).is_some()] };

    let answers = environment.dry_run(async |_| tokio::spawn(ask).await.unwrap()).await;

    assert_eq!(answers, [true; 3]);
    assert!(!dry_run::is_active());
}

#[tokio::test]
async fn unaudited_change_fails_the_checked_call() {
    let environment = Environment::start().await;
    let mut client = environment.client();
    let handler = async move { client.resolve_members(v1::ResolveMembersRequest::default()).await.map(drop) };

    let status = environment.check(handler.boxed()).await.status().unwrap_err();

    assert_eq!(status.code(), Code::Internal);
    assert!(status.message().contains("Hosts/ResolveMembers"), "{status}");
    assert_eq!(environment.changes().await, [""; 0]);
}

#[tokio::test]
async fn reads_pass_and_their_connections_serve_real_changes() {
    let environment = Environment::start().await;
    let handler = async |environment: Arc<Environment>| {
        environment.s3.head(ObjectRef::new("bucket", "key")).await.unwrap();
        environment.client().check_members(v1::ResolveMembersRequest::default()).await.unwrap_err()
    };

    let status = environment.dry_run(handler).await;
    let errors = Arc::clone(&environment).change_everything().await;

    assert_eq!(status.code(), Code::Unimplemented, "only the server gives this answer");
    assert_eq!(errors, [""; 0]);
    assert_eq!(environment.changes().await, ["DeleteVip", "OpenTunnel", "S3", "store"]);
}
