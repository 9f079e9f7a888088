//! A LightningSTOR for tests, which knows three access keys and nothing else.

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

/// Whose each is, and whether it may only read.
const KEYS: [(&str, &str, bool); 3] =
    [("PKeve", "default", false), ("PKvic", "default", true), ("PKmax", "other", false)];

type Answer<T> = Result<Response<T>, Status>;

pub(in crate::api) struct Storage {
    /// Its URL.
    pub(in crate::api) api: String,
    known: Arc<Known>,
    _serving: JoinSet<()>,
}

struct Known {
    keys: Mutex<BTreeMap<&'static str, (&'static str, bool)>>,
    questions: AtomicUsize,
    is_away: AtomicBool,
}

/// What an access key signs with.
pub(in crate::api) fn secret(access_key: &str) -> String {
    format!("the secret of {access_key}")
}

impl Storage {
    pub(in crate::api) async fn start() -> Self {
        let keys = KEYS.map(|(id, project, is_read_only)| (id, (project, is_read_only))).into();
        let known =
            Known { keys: Mutex::new(keys), questions: AtomicUsize::new(0), is_away: AtomicBool::new(false) };
        let known = Arc::new(known);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let api = format!("http://{}", listener.local_addr().unwrap());
        let serve = Server::builder().add_service(AccessKeysServer::from_arc(Arc::clone(&known)));
        let mut serving = JoinSet::new();
        let incoming = TcpListenerStream::new(listener);
        serving.spawn(async move { serve.serve_with_incoming(incoming).await.unwrap() });
        Self { api, known, _serving: serving }
    }

    pub(in crate::api) fn delete(&self, access_key: &str) {
        self.known.keys.lock().unwrap().remove(access_key);
    }

    /// How often somebody has asked for a key.
    pub(super) fn questions(&self) -> usize {
        self.known.questions.load(Relaxed)
    }

    pub(super) fn is_away(&self, is_away: bool) {
        self.known.is_away.store(is_away, Relaxed);
    }
}

fn unknown<T>() -> Answer<T> {
    Err(Status::unimplemented("nobody asks for this here"))
}

#[tonic::async_trait]
impl AccessKeys for Known {
    async fn get_signing_key(&self, request: Request<GetSigningKeyRequest>) -> Answer<GetSigningKeyResponse> {
        self.questions.fetch_add(1, Relaxed);
        if self.is_away.load(Relaxed) {
            return Err(Status::unavailable("the metadata store is away"));
        }
        let GetSigningKeyRequest { id, date, region, service } = request.into_inner();
        let found = self.keys.lock().unwrap().get(id.as_str()).copied();
        let (project, is_read_only) = found.ok_or_else(|| Status::not_found("there is no such key"))?;
        let key = SigningKey::derive_bytes(&secret(&id), &Scope { date, region, service });
        let (signing_key, project) = (key.to_vec().into(), project.to_owned());
        Ok(Response::new(GetSigningKeyResponse { signing_key, project, is_read_only }))
    }

    async fn create_access_key(&self, _: Request<CreateAccessKeyRequest>) -> Answer<CreateAccessKeyResponse> {
        unknown()
    }

    async fn create_scoped_access_key(
        &self,
        _: Request<CreateScopedAccessKeyRequest>,
    ) -> Answer<CreateAccessKeyResponse> {
        unknown()
    }

    async fn list_access_keys(&self, _: Request<ListAccessKeysRequest>) -> Answer<ListAccessKeysResponse> {
        unknown()
    }

    async fn delete_access_key(&self, _: Request<DeleteAccessKeyRequest>) -> Answer<DeleteAccessKeyResponse> {
        unknown()
    }
}
