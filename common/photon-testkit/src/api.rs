//! Runs a service in the test's process, and calls its gRPC API.

use std::{fs, marker::PhantomData, path::PathBuf, sync::Arc};

use photon_runtime::{
    AuthConfig, Context, Process, Role, Service, StartError, Started, Token, add_sealing_key, auth::add_token,
};
use tempfile::TempDir;
use tokio::time::timeout;
use tonic::{
    Code, Request, Status,
    client::Grpc,
    codegen::http::uri::PathAndQuery,
    service::{Interceptor, interceptor::InterceptedService},
    transport::Channel,
};
use tonic_prost::ProstCodec;

use crate::{TIMEOUT, members::MemberTokens};

/// The service `S`, with [`MemberTokens`] instead of a project database.
#[derive(Debug)]
pub struct WithMembers<S>(PhantomData<S>);

impl<S: Service> Service for WithMembers<S> {
    const NAME: &'static str = S::NAME;
    type Config = S::Config;

    async fn start(config: Self::Config, context: Context) -> Result<Started, StartError> {
        Ok(S::start(config, context).await?.tokens(Arc::new(MemberTokens)))
    }
}

/// A server's temporary directory.
#[derive(Debug)]
pub struct ServerFiles {
    dir: TempDir,
    admin: Token,
}

impl ServerFiles {
    /// Creates an empty directory.
    pub fn create() -> Self {
        Self { dir: TempDir::new().unwrap(), admin: Token::generate() }
    }

    /// The path of an entry in the directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Writes a tokens file with the operator `ada`.
    pub fn write_tokens(&self) -> AuthConfig {
        let file = self.path("tokens.toml");
        fs::write(&file, add_token("", "ada", &self.admin, Role::Admin).unwrap()).unwrap();
        AuthConfig { tokens_file: Some(file), ..AuthConfig::default() }
    }

    /// Writes a file with one sealing key.
    pub fn write_sealing_keys(&self) -> PathBuf {
        let file = self.path("sealing.toml");
        fs::write(&file, add_sealing_key("", "tests").unwrap()).unwrap();
        file
    }
}

/// A server that is ready for calls.
#[derive(Debug)]
pub struct ApiServer {
    /// The running service.
    pub process: Process,
    /// A connection to its gRPC port.
    pub channel: Channel,
    /// The operator's token.
    pub admin: Token,
    _dir: TempDir,
}

impl ApiServer {
    /// Connects to `process`, and waits until it is ready.
    pub async fn connect(process: Process, files: ServerFiles) -> Self {
        let endpoint = format!("http://{}", process.grpc_address());
        let channel = Channel::from_shared(endpoint).unwrap().connect().await.unwrap();
        let mut readiness = process.health().watch();
        timeout(TIMEOUT, readiness.wait_for(|readiness| readiness.is_ready())).await.unwrap().unwrap();
        Self { process, channel, admin: files.admin, _dir: files.dir }
    }

    /// Returns a connection whose calls carry `token`.
    pub fn channel_for(
        &self,
        token: &Token,
    ) -> InterceptedService<Channel, impl Interceptor + Clone + use<>> {
        let token = token.clone();
        let authorize = move |mut request: Request<()>| {
            let bearer = format!("Bearer {}", token.expose()).parse().unwrap();
            request.metadata_mut().insert("authorization", bearer);
            Ok::<_, Status>(request)
        };
        InterceptedService::new(self.channel.clone(), authorize)
    }

    /// Stops the server, and asserts that no task failed.
    pub async fn stop(self) {
        // Shutdown waits for open connections.
        drop(self.channel);
        self.process.stop().await.unwrap();
    }

    /// Calls the RPC at `path` with only the project set, and returns the status code.
    pub async fn status_code(&self, path: &str, token: Option<&Token>, project: &str) -> Code {
        let mut grpc = Grpc::new(self.channel.clone());
        grpc.ready().await.unwrap();
        // A string is encoded as a message's first field, where requests have their project.
        let message = project.to_owned();
        let request = match token {
            Some(token) => with_token(token, message),
            None => Request::new(message),
        };
        let codec = ProstCodec::<String, ()>::default();
        let result = grpc.unary(request, PathAndQuery::try_from(path).unwrap(), codec).await;
        result.err().map_or(Code::Ok, |status| status.code())
    }

    /// Asserts that the RPC at `path` rejects a missing token and an unknown one.
    pub async fn assert_requires_token(&self, path: &str) {
        for token in [None, Some(Token::generate())] {
            assert_eq!(self.status_code(path, token.as_ref(), "").await, Code::Unauthenticated, "{path}");
        }
    }
}

/// Wraps a message in a request that carries a bearer token.
pub fn with_token<T>(token: &Token, message: T) -> Request<T> {
    let mut request = Request::new(message);
    let bearer = format!("Bearer {}", token.expose()).parse().unwrap();
    request.metadata_mut().insert("authorization", bearer);
    request
}
