//! The interface between a service and the runtime.

mod bind;

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
};

use serde::{Serialize, de::DeserializeOwned};

use crate::{
    audit::AuditLog,
    auth::{Authenticator, TokenSource},
    config::{ConfigError, HasCommon},
    connections::Connections,
    feature_level::FeatureGate,
    grpc::GrpcServer,
    health::Health,
    metrics::Metrics,
    moves::MovesFollower,
    open_port::OpenPort,
    shutdown::Shutdown,
    start_error::StartError,
    takeover::Takeover,
    tasks::Tasks,
    tls::Tls,
};

/// A service: its whole `main` is [`run::<Self>()`](crate::run()).
pub trait Service: 'static {
    /// The service's name, used for its binary, in certificates, and as the prefix of environment variables
    /// and metrics.
    const NAME: &'static str;
    /// Default log filter directives, each followed by a comma. The configuration overrides them. Use them to
    /// silence libraries that log events which any client can trigger.
    const LOG_UNLESS_TOLD: &'static str = "";
    /// The configuration, including the common sections. Its `Default` supplies the values that are not set.
    type Config: Serialize + DeserializeOwned + Default + HasCommon + Send + 'static;

    /// Checks constraints that the configuration's types cannot express. It must not do I/O.
    ///
    /// # Errors
    /// The first invalid value.
    fn validate(_config: &Self::Config) -> Result<(), ConfigError> {
        Ok(())
    }

    /// Runs the service-specific part of `--check-config`: inspects the resources that [`Service::start`]
    /// would open, without changing them. `_tls` holds the process's certificate.
    ///
    /// Returns a one-sentence warning for each problem that would not prevent startup.
    ///
    /// # Errors
    /// Any problem that would prevent startup.
    fn examine(_config: &Self::Config, _tls: Option<&Tls>) -> Result<Vec<String>, StartError> {
        Ok(Vec::new())
    }

    /// Like [`Service::examine`], for the running process, which rehearses its next start. Override it to omit
    /// faults that the service starts with, and reports itself.
    ///
    /// # Errors
    /// Any problem that would prevent startup.
    fn rehearse(config: &Self::Config, tls: Option<&Tls>) -> Result<(), StartError> {
        Self::examine(config, tls).map(drop)
    }

    /// The private directory in which a new process finds the running one's takeover socket. A service that
    /// returns a directory must call [`Takeover::succeed`] as soon as it is ready for clients. `None`
    /// disables takeover: each process must exit before the next starts, and SIGHUP terminates it.
    fn takeover_folder(_config: &Self::Config) -> Option<&Path> {
        None
    }

    /// A hook that runs before the process reads its certificate and binds its ports.
    fn prepare(_config: &Self::Config) -> impl Future<Output = Result<(), StartError>> + Send {
        std::future::ready(Ok(()))
    }

    /// Opens the service's resources, starts its tasks and returns its servers. The ports are already bound,
    /// so a duplicate process fails before it touches any data. Incoming calls wait until this returns.
    fn start(
        config: Self::Config,
        context: Context,
    ) -> impl Future<Output = Result<Started, StartError>> + Send;
}

/// The runtime facilities that a service receives at startup. Clones share the state.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Context {
    /// The process's readiness conditions.
    pub health: Health,
    /// The metrics registry.
    pub metrics: Metrics,
    /// The number of client connections and their limit.
    pub connections: Connections,
    /// Spawns and supervises background tasks.
    pub tasks: Tasks,
    /// A handle to observe or request shutdown.
    pub shutdown: Shutdown,
    /// The certificate of this process; none on plaintext loopback.
    pub tls: Option<Arc<Tls>>,
    /// The bound address of the gRPC port.
    pub grpc: SocketAddr,
    /// Authenticates tokens from the tokens file, which is reloaded when it changes.
    pub authenticator: Authenticator,
    /// Hands sockets and state over from one process to its successor.
    pub takeover: Takeover,
    /// The audit log. It records nothing until the service [opens](AuditLog::open) it.
    pub audit: AuditLog,
    /// The path in `tls.ca`. The node roster is in the same directory.
    pub(crate) ca_file: Option<PathBuf>,
    /// Later gates share the probes of this one.
    pub(crate) first_gate: Arc<OnceLock<FeatureGate>>,
    pub(crate) moves: MovesFollower,
}

/// The servers that [`Service::start`] returns for the runtime to run.
#[derive(Debug)]
pub struct Started {
    pub(crate) grpc: GrpcServer,
    pub(crate) open: Option<(OpenPort, GrpcServer)>,
    pub(crate) tokens: Option<Arc<dyn TokenSource>>,
}

impl Started {
    /// Serves `grpc` on the control port.
    pub fn new(grpc: GrpcServer) -> Self {
        Self { grpc, open: None, tokens: None }
    }

    /// Also accepts tokens from `source`, in addition to the tokens file.
    #[must_use]
    pub fn tokens(mut self, source: Arc<dyn TokenSource>) -> Self {
        self.tokens = Some(source);
        self
    }

    /// Also serves `grpc` on an [`OpenPort`], where the runtime does not authenticate calls.
    #[must_use]
    pub fn open(mut self, port: OpenPort, grpc: GrpcServer) -> Self {
        self.open = Some((port, grpc));
        self
    }
}

impl From<GrpcServer> for Started {
    fn from(grpc: GrpcServer) -> Self {
        Self::new(grpc)
    }
}
