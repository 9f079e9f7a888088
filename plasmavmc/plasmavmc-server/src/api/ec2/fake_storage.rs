//! A fake LightningSTOR for tests, which only serves three access keys.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
};

use lightningstor_proto::v1::{
    CreateScopedAccessKeyRequest,
    access_keys_server::{AccessKeys, AccessKeysServer},
    *,
};
use lightningstor_sigv4::{Scope, SigningKey};
use tokio::{net::TcpListener, task::JoinSet};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status, transport::Server};

/// Each key's ID, project and read-only flag.
const KEYS: [(&str, &str, bool); 3] =
    [("PKeve", "default", false), ("PKvic", "default", true), ("PKmax", "other", false)];

type RpcResult<T> = Result<Response<T>, Status>;

pub(in crate::api) struct FakeStorage {
    /// The server's URL.
    pub(in crate::api) api: String,
    state: Arc<FakeState>,
    _server_task: JoinSet<()>,
}

struct FakeState {
    keys: Mutex<BTreeMap<&'static str, (&'static str, bool)>>,
    lookups: AtomicUsize,
    is_unavailable: AtomicBool,
}

/// Returns the secret of an access key.
pub(in crate::api) fn secret(access_key: &str) -> String {
    format!("the secret of {access_key}")
}

impl FakeStorage {
    pub(in crate::api) async fn start() -> Self {
        let keys = KEYS.map(|(id, project, is_read_only)| (id, (project, is_read_only))).into();
        let state = FakeState {
            keys: Mutex::new(keys),
            lookups: AtomicUsize::new(0),
            is_unavailable: AtomicBool::new(false),
        };
        let state = Arc::new(state);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let api = format!("http://{}", listener.local_addr().unwrap());
        let router = Server::builder().add_service(AccessKeysServer::from_arc(Arc::clone(&state)));
        let mut server_task = JoinSet::new();
        let incoming = TcpListenerStream::new(listener);
        server_task.spawn(async move { router.serve_with_incoming(incoming).await.unwrap() });
        Self { api, state, _server_task: server_task }
    }

    pub(in crate::api) fn delete(&self, access_key: &str) {
        self.state.keys.lock().unwrap().remove(access_key);
    }

    /// Returns the number of `GetSigningKey` calls received.
    pub(super) fn lookup_count(&self) -> usize {
        self.state.lookups.load(Relaxed)
    }

    pub(super) fn set_unavailable(&self, is_unavailable: bool) {
        self.state.is_unavailable.store(is_unavailable, Relaxed);
    }
}

fn not_implemented<T>() -> RpcResult<T> {
    Err(Status::unimplemented("not implemented by the fake"))
}

#[tonic::async_trait]
impl AccessKeys for FakeState {
    async fn get_signing_key(
        &self,
        request: Request<GetSigningKeyRequest>,
    ) -> RpcResult<GetSigningKeyResponse> {
        self.lookups.fetch_add(1, Relaxed);
        if self.is_unavailable.load(Relaxed) {
            return Err(Status::unavailable("the metadata store is unavailable"));
        }
        let GetSigningKeyRequest { id, date, region, service } = request.into_inner();
        let entry = self.keys.lock().unwrap().get(id.as_str()).copied();
        let (project, is_read_only) = entry.ok_or_else(|| Status::not_found("there is no such key"))?;
        let key = SigningKey::derive_bytes(&secret(&id), &Scope { date, region, service });
        let signing_key = key.to_vec().into();
        let project = project.to_owned();
        Ok(Response::new(GetSigningKeyResponse { signing_key, project, is_read_only }))
    }

    async fn create_access_key(
        &self,
        _: Request<CreateAccessKeyRequest>,
    ) -> RpcResult<CreateAccessKeyResponse> {
        not_implemented()
    }

    async fn create_scoped_access_key(
        &self,
        _: Request<CreateScopedAccessKeyRequest>,
    ) -> RpcResult<CreateAccessKeyResponse> {
        not_implemented()
    }

    async fn list_access_keys(&self, _: Request<ListAccessKeysRequest>) -> RpcResult<ListAccessKeysResponse> {
        not_implemented()
    }

    async fn delete_access_key(
        &self,
        _: Request<DeleteAccessKeyRequest>,
    ) -> RpcResult<DeleteAccessKeyResponse> {
        not_implemented()
    }
}
