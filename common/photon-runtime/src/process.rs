//! The life cycle of a service's process: startup, waiting for shutdown, and a time-limited drain.
//!
//! Files are read and ports are bound before the service opens anything, so that a failure there has no side
//! effects. Shutdown reports NOT_SERVING, stops accepting connections, waits for in-flight calls, and then
//! stops the tasks. Each step gets the remainder of `server.drain_timeout_ms`.

use std::{net::SocketAddr, path::Path, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use tokio::{
    net::TcpListener,
    sync::oneshot,
    task::JoinSet,
    time::{Instant, timeout_at},
};
use tokio_util::sync::CancellationToken;

use crate::{
    admin::Admin,
    audit::AuditLog,
    auth::Authenticator,
    config::{CommonRef, HasCommon as _, ServerConfig},
    connections::Connections,
    errors::{BindError, BoxError},
    grpc::{
        self, ConcurrencyLimit, Dispatcher, DrainOutcome, GrpcMetrics, GrpcServer, ListenerConfig, Router,
        RouterError,
    },
    health::{self, Condition, Health, ProcessInfo},
    metrics::Metrics,
    moves::MovesFollower,
    open_files,
    reload::LoadedCredentials,
    roster::{TrustedKeys, fail_on_removal},
    service::{Context, Service, Started},
    shutdown::{Shutdown, TaskFailure},
    start_error::StartError,
    takeover::Takeover,
    tasks::Tasks,
    tls::{Tls, wait_for_renewal},
};

/// The fraction of the drain timeout that in-flight calls may use. The rest is reserved for stopping tasks.
const CALLS_SHARE: (u32, u32) = (4, 5);

/// A running process of a service; [`run`](crate::run()) has one, and tests may have several in one program.
#[derive(Debug)]
pub struct Process {
    grpc: SocketAddr,
    admin: SocketAddr,
    health: Health,
    shutdown: Shutdown,
    takeover: Takeover,
    tasks: Tasks,
    drain_timeout: Duration,
    abort: CancellationToken,
    drain_outcome: oneshot::Receiver<DrainOutcome>,
}

/// The reason for an unclean shutdown.
#[derive(Debug, thiserror::Error)]
pub enum StopError {
    /// A critical task exited unexpectedly.
    #[error("critical task {task} ended")]
    Task {
        /// The name of the task.
        task: &'static str,
        /// The task's error.
        #[source]
        source: BoxError,
    },
    /// Tasks did not stop within the drain timeout and were dropped.
    #[error("after {timeout_ms} ms (server.drain_timeout_ms) these tasks had not ended: {}", tasks.join(", "))]
    Late {
        /// The names of the tasks.
        tasks: Vec<&'static str>,
        /// The drain timeout.
        timeout_ms: u128,
    },
}

/// The credentials and sockets that are acquired before the service starts.
struct Prepared {
    server: ServerConfig,
    authenticator: Authenticator,
    keys: Option<TrustedKeys>,
    grpc: TcpListener,
    admin_address: SocketAddr,
    process_info: ProcessInfo,
    /// Whether the service has started.
    serving: Condition,
    context: Context,
}

async fn bind(
    key: &'static str,
    address: SocketAddr,
    takeover: &Takeover,
) -> Result<(TcpListener, SocketAddr), BindError> {
    let bind_error = |source| BindError { key, address, source };
    let listener = takeover.listen(key, address).await.map_err(bind_error)?;
    let bound = listener.local_addr().map_err(bind_error)?;
    Ok((listener, bound))
}

impl Process {
    /// Starts a service. It is serving calls when this returns.
    ///
    /// # Errors
    /// If a certificate or the tokens file is invalid, a port is in use, or the service fails to start. Tasks
    /// that were already running are stopped.
    pub async fn start<S: Service>(config: S::Config) -> Result<Self, StartError> {
        S::prepare(&config).await?;
        let prepared = Prepared::prepare(S::NAME, config.common(), S::takeover_folder(&config)).await?;
        let context = prepared.context.clone();
        let condition = prepared.serving.clone();
        let drain_timeout = prepared.server.drain_timeout();
        let result = match S::start(config, context.clone()).await {
            Ok(started) => {
                prepared.serve(started).inspect(|_process| condition.ok()).map_err(StartError::from)
            }
            Err(error) => Err(error),
        };
        if result.is_err() {
            stop_tasks(&context, drain_timeout).await;
        }
        result
    }

    /// The bound address of the gRPC port.
    pub fn grpc_address(&self) -> SocketAddr {
        self.grpc
    }

    /// The bound address of the admin port, which serves `/metrics`, `/livez` and `/readyz`.
    pub fn admin_address(&self) -> SocketAddr {
        self.admin
    }

    /// The readiness of the process.
    pub fn health(&self) -> &Health {
        &self.health
    }

    /// A handle to observe or request shutdown.
    pub fn shutdown(&self) -> &Shutdown {
        &self.shutdown
    }

    /// Waits until shutdown is requested through [`Process::shutdown`] or by a failed critical task, and then
    /// drains.
    ///
    /// # Errors
    /// If a critical task failed, or tasks did not stop in time.
    pub async fn wait(self) -> Result<(), StopError> {
        self.shutdown.requested().await;
        self.drain().await
    }

    /// Requests shutdown and waits for the drain.
    ///
    /// # Errors
    /// See [`Process::wait`].
    pub async fn stop(self) -> Result<(), StopError> {
        self.shutdown.request();
        self.wait().await
    }

    async fn drain(mut self) -> Result<(), StopError> {
        let started_at = Instant::now();
        tracing::info!(timeout_ms = self.drain_timeout.as_millis(), "draining");
        self.health.drain();
        self.takeover.release();
        self.shutdown.drain();
        let calls_deadline = started_at + self.drain_timeout * CALLS_SHARE.0 / CALLS_SHARE.1;
        if timeout_at(calls_deadline, &mut self.drain_outcome).await.is_err() {
            self.abort.cancel();
            // An error would mean that the server's task panicked, which is reported as its failure.
            let DrainOutcome { aborted } = self.drain_outcome.await.unwrap_or_default();
            tracing::warn!(connections = aborted, "unfinished calls were cancelled");
        }
        self.shutdown.stop();
        self.drain_timeout = self.drain_timeout.max(self.takeover.extended_drain());
        let unfinished = self.tasks.join(self.drain_timeout.saturating_sub(started_at.elapsed())).await;
        if let Some(TaskFailure { task, source }) = self.shutdown.into_failure() {
            return Err(StopError::Task { task, source });
        }
        match unfinished.is_empty() {
            true => Ok(()),
            false => Err(StopError::Late { tasks: unfinished, timeout_ms: self.drain_timeout.as_millis() }),
        }
    }
}

impl Prepared {
    /// Reads the credentials, binds the ports, and starts the admin server.
    ///
    /// Boxed, because the body of an `async fn` is compiled in each crate that awaits it.
    fn prepare<'a>(
        service: &'static str,
        common: CommonRef<'a>,
        takeover_dir: Option<&'a Path>,
    ) -> BoxFuture<'a, Result<Self, StartError>> {
        Box::pin(Self::open(service, common, takeover_dir))
    }

    async fn open(
        service: &'static str,
        common: CommonRef<'_>,
        takeover_dir: Option<&Path>,
    ) -> Result<Self, StartError> {
        let server = common.server.clone();
        let keys = common.auth.machines_file.as_deref().map(TrustedKeys::load).transpose()?;
        if let (Some(cert), Some(_)) = (&common.tls.cert, &keys) {
            wait_for_renewal(cert).await;
        }
        let tls = Tls::load(common.tls, common.auth, service)?.map(Arc::new);
        let authenticator = Authenticator::load(common.auth)?;
        let takeover = Takeover::begin(takeover_dir).await;
        let (grpc, grpc_address) = bind("server.listen", server.listen, &takeover).await?;
        let (admin, admin_address) = bind("server.admin_listen", server.admin_listen, &takeover).await?;
        let mut context = Context::new(service, tls, grpc_address, authenticator.clone(), takeover);
        context.ca_file.clone_from(&common.tls.ca);
        let node = context.tls.as_ref().map_or_else(String::new, |tls| tls.identity().node.clone());
        let process_info = ProcessInfo { service, node, grpc: grpc_address };
        let admin_server = Admin {
            about: process_info.clone(),
            health: context.health.clone(),
            metrics: context.metrics.clone(),
            credentials: LoadedCredentials {
                certificate: context.tls.clone().zip(common.tls.cert.clone()),
                tokens: common.auth.tokens_file.clone().map(|file| (authenticator.clone(), file)),
            },
        };
        // The admin server starts before the service, so report "not ready" until then.
        let serving = context.health.condition("serving");
        serving.not_ready("the service is starting");
        let takeover = context.takeover.clone();
        let shutdown = context.shutdown.clone();
        context.tasks.spawn_critical("admin", async move {
            match takeover.wait_for_control(&shutdown.draining()).await {
                true => admin_server.serve(admin, takeover.admin_port_closing(shutdown)).await,
                false => Ok(()),
            }
        });
        let tokens =
            common.auth.tokens_file.clone().map(|file| authenticator.clone().watch_tokens_file(file));
        let certificate = context.tls.clone().map(|tls| tls.reload_on_change(common.tls.clone()));
        let trusted_keys = keys.clone().map(TrustedKeys::reload_on_change);
        let moves = common.auth.machines_file.as_deref().map(|roster| context.moves.clone().follow(roster));
        // One task does all of this, because several would wake several threads at each check.
        let reloads = async move {
            tokio::join!(
                run_if_some(tokens),
                run_if_some(certificate),
                run_if_some(trusted_keys),
                run_if_some(moves)
            );
            std::future::pending::<()>().await;
        };
        match common.auth.machines_file.clone() {
            Some(roster) => {
                let stopping = context.shutdown.stopping();
                context.tasks.spawn_critical("membership", async move {
                    tokio::select! {
                        () = stopping.cancelled() => Ok(()),
                        () = reloads => Ok(()),
                        result = fail_on_removal(roster) => result,
                    }
                });
            }
            None => context.spawn_watcher("files", reloads),
        }
        Ok(Self { server, authenticator, keys, grpc, admin_address, process_info, serving, context })
    }

    fn serve(self, started: Started) -> Result<Process, RouterError> {
        let Self { server, authenticator, keys, grpc, admin_address, process_info, context, .. } = self;
        let Context {
            health,
            metrics,
            connections,
            tasks,
            shutdown,
            tls,
            grpc: grpc_address,
            takeover,
            audit,
            ..
        } = context;
        let metrics = GrpcMetrics::new(&metrics, &connections);
        let ports = if started.open.is_some() { 2 } else { 1 };
        let connections_max = open_files::connections_max(server.connections_max, ports);
        connections.set_limit(connections_max, ports);
        let serves_projects = started.tokens.is_some();
        let listener_config = |grpc: GrpcServer, authenticator: Option<Authenticator>, tls| {
            let names = grpc.names().map(str::to_owned).collect();
            let health_server =
                health::Server::new(health.clone(), names, process_info.clone(), serves_projects);
            // A port for a foreign protocol has no control API.
            let api_bytes_max = authenticator.as_ref().map(|_authenticator| server.message_size_max());
            let dispatcher = Dispatcher {
                router: Router::new(grpc, health_server, &metrics, api_bytes_max)?,
                authenticator,
                audit: audit.clone(),
                timeout: server.request_timeout(),
                concurrency: ConcurrencyLimit::new(server.requests_max, &metrics),
                draining: shutdown.draining(),
            };
            Ok::<_, RouterError>(ListenerConfig {
                second: None,
                tls,
                keys: keys.clone(),
                connections_max,
                dispatcher,
                metrics: metrics.clone(),
            })
        };
        let abort = CancellationToken::new();
        let (outcome_tx, outcome_rx) = oneshot::channel();
        let mut listeners = JoinSet::new();
        let mut serve = |listener, config| {
            let abort = abort.clone();
            let takeover = takeover.clone();
            let draining = shutdown.draining();
            listeners.spawn(async move {
                match takeover.wait_for_control(&draining).await {
                    true => grpc::serve(listener, config, abort).await,
                    false => DrainOutcome::default(),
                }
            });
        };
        if let Some((port, open)) = started.open {
            serve(
                port.listener,
                ListenerConfig { second: port.second, ..listener_config(open, None, port.tls)? },
            );
        }
        let authenticator = authenticator.with(started.tokens);
        let server_tls = tls.map(|tls| tls.control_port_config());
        let control_config = listener_config(started.grpc, Some(authenticator), server_tls)?;
        serve(grpc, control_config);
        tasks.spawn_critical("grpc", async move {
            let aborted = listeners.join_all().await.iter().map(|outcome| outcome.aborted).sum();
            // There is no receiver if the `Process` was dropped instead of awaited.
            drop(outcome_tx.send(DrainOutcome { aborted }));
        });
        if takeover.is_enabled() {
            tasks.spawn_critical("takeover", takeover.clone().run(shutdown.clone()));
        }
        let grpc = grpc_address;
        let admin = admin_address;
        let drain_timeout = server.drain_timeout();
        Ok(Process {
            grpc,
            admin,
            health,
            shutdown,
            takeover,
            tasks,
            drain_timeout,
            abort,
            drain_outcome: outcome_rx,
        })
    }
}

impl Context {
    fn new(
        service: &'static str,
        tls: Option<Arc<Tls>>,
        grpc: SocketAddr,
        authenticator: Authenticator,
        takeover: Takeover,
    ) -> Self {
        let shutdown = Shutdown::default();
        let tasks = Tasks::new(shutdown.clone());
        let health = Health::default();
        Self {
            audit: AuditLog::new(service, health.clone()),
            health,
            metrics: Metrics::new(service),
            connections: Connections::default(),
            tasks,
            shutdown,
            tls,
            grpc,
            authenticator,
            takeover,
            ca_file: None,
            first_gate: Arc::default(),
            moves: MovesFollower::default(),
        }
    }

    /// Runs a background task, such as a file watcher, until the process stops.
    pub fn spawn_watcher(&self, name: &'static str, watcher: impl Future<Output = ()> + Send + 'static) {
        let stopping = self.shutdown.stopping();
        self.tasks.spawn(name, async move {
            stopping.run_until_cancelled(watcher).await;
        });
    }
}

/// Stops the tasks that a failed start has spawned.
async fn stop_tasks(context: &Context, timeout: Duration) {
    context.shutdown.stop();
    let unfinished = context.tasks.join(timeout).await;
    if !unfinished.is_empty() {
        tracing::warn!(tasks = unfinished.join(", "), "tasks did not stop in time");
    }
}

async fn run_if_some(work: Option<impl Future<Output = ()>>) {
    if let Some(work) = work {
        work.await;
    }
}
