//! A process of a service, from its first port to its last task: started, waited for, drained in bounded time.
//!
//! The order is what matters. Files are read and ports are bound before the service opens anything, so that whatever
//! can be refused is refused without a trace. On the way out: NOT_SERVING, no new connections, the calls in flight,
//! the tasks; each part gets what is left of `server.drain_timeout_ms`.

use std::{io, net::SocketAddr, path::Path, sync::Arc, time::Duration};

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
    auth::Authenticator,
    config::{CommonRef, HasCommon as _, ServerConfig},
    connections::Connections,
    grpc::{self, ConcurrencyLimit, Gates, GrpcMetrics, GrpcServer, Router, RouterError, Rules, Served},
    health::{self, About, Condition, Health},
    metrics::Metrics,
    open_files,
    roster::Keys,
    service::{BoxError, Context, Service, StartError, Started},
    shutdown::{Shutdown, TaskFailure},
    takeover::Takeover,
    tasks::Tasks,
    tls::{Tls, until_renewed},
};

/// Calls get this much of the drain's time at most, so that tasks have some to end in.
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
    cut: CancellationToken,
    served: oneshot::Receiver<Served>,
}

/// A port cannot be had.
#[derive(Debug, thiserror::Error)]
#[error("{key}: cannot listen on {address}")]
pub(crate) struct BindError {
    pub(crate) key: &'static str,
    pub(crate) address: SocketAddr,
    #[source]
    pub(crate) source: io::Error,
}

/// Why a process did not end as it should.
#[derive(Debug, thiserror::Error)]
pub enum StopError {
    /// A task that the process is pointless without ended by itself.
    #[error("critical task {task} ended")]
    Task {
        /// Its name.
        task: &'static str,
        /// Why it ended.
        #[source]
        source: BoxError,
    },
    /// Tasks did not end in time and were dropped.
    #[error("after {timeout_ms} ms (server.drain_timeout_ms) these tasks had not ended: {}", tasks.join(", "))]
    Late {
        /// Their names.
        tasks: Vec<&'static str>,
        /// The time they had.
        timeout_ms: u128,
    },
}

/// Everything that can be refused before the service is touched.
struct Prepared {
    server: ServerConfig,
    authenticator: Authenticator,
    keys: Option<Keys>,
    grpc: TcpListener,
    admin_address: SocketAddr,
    about: About,
    /// Whether the service has started.
    serving: Condition,
    context: Context,
}

async fn bind(
    key: &'static str,
    address: SocketAddr,
    takeover: &Takeover,
) -> Result<(TcpListener, SocketAddr), BindError> {
    let failed = |source| BindError { key, address, source };
    let listener = takeover.listen(key, address).await.map_err(failed)?;
    let bound = listener.local_addr().map_err(failed)?;
    Ok((listener, bound))
}

impl Process {
    /// Starts a service; on return it answers calls.
    ///
    /// # Errors
    /// A certificate or tokens file that is wrong, a port that is taken, or what the service itself failed with. What
    /// had been started has then ended.
    pub async fn start<S: Service>(config: S::Config) -> Result<Self, StartError> {
        S::prepare(&config).await?;
        let prepared = Prepared::prepare(S::NAME, config.common(), S::takeover_folder(&config)).await?;
        let context = prepared.context.clone();
        let condition = prepared.serving.clone();
        let drain_timeout = prepared.server.drain_timeout();
        let started = match S::start(config, context.clone()).await {
            Ok(started) => {
                prepared.serve(started).inspect(|_process| condition.ok()).map_err(StartError::from)
            }
            Err(error) => Err(error),
        };
        if started.is_err() {
            end(&context, drain_timeout).await;
        }
        started
    }

    /// Where gRPC is served, with the real port.
    pub fn grpc_address(&self) -> SocketAddr {
        self.grpc
    }

    /// Where `/metrics`, `/livez` and `/readyz` are answered, with the real port.
    pub fn admin_address(&self) -> SocketAddr {
        self.admin
    }

    /// Whether the process is ready, and why not.
    pub fn health(&self) -> &Health {
        &self.health
    }

    /// The end of the process, to watch or to ask for.
    pub fn shutdown(&self) -> &Shutdown {
        &self.shutdown
    }

    /// Waits until the end is asked for, by [`Process::shutdown`] or by a critical task that broke, then drains.
    ///
    /// # Errors
    /// When a critical task was the reason, or tasks did not end in time.
    pub async fn wait(self) -> Result<(), StopError> {
        self.shutdown.requested().await;
        self.drain().await
    }

    /// Drains and ends.
    ///
    /// # Errors
    /// As of [`Process::wait`].
    pub async fn stop(self) -> Result<(), StopError> {
        self.shutdown.request();
        self.wait().await
    }

    async fn drain(mut self) -> Result<(), StopError> {
        let began = Instant::now();
        tracing::info!(timeout_ms = self.drain_timeout.as_millis(), "draining");
        self.health.drain();
        self.takeover.release();
        self.shutdown.drain();
        if timeout_at(began + self.drain_timeout * CALLS_SHARE.0 / CALLS_SHARE.1, &mut self.served)
            .await
            .is_err()
        {
            self.cut.cancel();
            // An error would mean that the server's task panicked, which is reported as its failure.
            let Served { cut } = self.served.await.unwrap_or_default();
            tracing::warn!(connections = cut, "unfinished calls were cancelled");
        }
        self.shutdown.stop();
        self.drain_timeout = self.drain_timeout.max(self.takeover.extended_drain());
        let late = self.tasks.join(self.drain_timeout.saturating_sub(began.elapsed())).await;
        if let Some(TaskFailure { task, source }) = self.shutdown.into_failure() {
            return Err(StopError::Task { task, source });
        }
        match late.is_empty() {
            true => Ok(()),
            false => Err(StopError::Late { tasks: late, timeout_ms: self.drain_timeout.as_millis() }),
        }
    }
}

impl Prepared {
    /// Reads the files, binds the ports, and answers on the admin port.
    ///
    /// Boxed, because the body of an `async fn` is compiled in each crate that awaits it.
    fn prepare<'a>(
        service: &'static str,
        common: CommonRef<'a>,
        takeover_folder: Option<&'a Path>,
    ) -> BoxFuture<'a, Result<Self, StartError>> {
        Box::pin(Self::open(service, common, takeover_folder))
    }

    async fn open(
        service: &'static str,
        common: CommonRef<'_>,
        takeover_folder: Option<&Path>,
    ) -> Result<Self, StartError> {
        let server = common.server.clone();
        let keys = common.auth.machines_file.as_deref().map(Keys::load).transpose()?;
        if let (Some(cert), Some(_)) = (&common.tls.cert, &keys) {
            until_renewed(cert).await;
        }
        let tls = Tls::load(common.tls, common.auth, service)?.map(Arc::new);
        let authenticator = Authenticator::load(common.auth)?;
        let takeover = Takeover::begin(takeover_folder).await;
        let (grpc, grpc_address) = bind("server.listen", server.listen, &takeover).await?;
        let (admin, admin_address) = bind("server.admin_listen", server.admin_listen, &takeover).await?;
        let mut context = Context::new(service, tls, grpc_address, authenticator.clone(), takeover);
        context.ca_file.clone_from(&common.tls.ca);
        let node = context.tls.as_ref().map_or_else(String::new, |tls| tls.identity().node.clone());
        let about = About { service, node, grpc: grpc_address };
        let answers =
            Admin { about: about.clone(), health: context.health.clone(), metrics: context.metrics.clone() };
        // Whoever asks for the health is answered from now on.
        let serving = context.health.condition("serving");
        serving.not_ready("the service is starting");
        let (takeover, shutdown) = (context.takeover.clone(), context.shutdown.clone());
        context.tasks.spawn_critical("admin", async move {
            match takeover.opens(&shutdown.draining()).await {
                true => answers.serve(admin, takeover.closes(shutdown)).await,
                false => Ok(()),
            }
        });
        if let Some(file) = common.auth.tokens_file.clone() {
            context.follow("tokens", authenticator.clone().follow(file));
        }
        if let Some(tls) = context.tls.clone() {
            context.follow("certificate", tls.follow(common.tls.clone()));
        }
        if let Some(keys) = keys.clone() {
            context.follow("machines", keys.follow());
        }
        Ok(Self { server, authenticator, keys, grpc, admin_address, about, serving, context })
    }

    fn serve(self, started: Started) -> Result<Process, RouterError> {
        let Self { server, authenticator, keys, grpc, admin_address, about, context, .. } = self;
        let Context {
            health, metrics, connections, tasks, shutdown, tls, grpc: grpc_address, takeover, ..
        } = context;
        let metrics = GrpcMetrics::new(&metrics, &connections);
        let ports = if started.open.is_some() { 2 } else { 1 };
        let connections_max = open_files::connections_max(server.connections_max, ports);
        connections.bound(connections_max, ports);
        let serves_projects = started.tokens.is_some();
        let gates = |grpc: GrpcServer, authenticator: Option<Authenticator>, tls| {
            let names = grpc.names().map(str::to_owned).collect();
            let answers = health::Server::new(health.clone(), names, about.clone(), serves_projects);
            // A port for a foreign protocol has no control API.
            let api = authenticator.as_ref().map(|_known| server.message_size_max());
            let rules = Rules {
                router: Router::new(grpc, answers, &metrics, api)?,
                authenticator,
                timeout: server.request_timeout(),
                room: ConcurrencyLimit::new(server.requests_max, &metrics),
                draining: shutdown.draining(),
            };
            Ok::<_, RouterError>(Gates {
                second: None,
                tls,
                keys: keys.clone(),
                connections_max,
                rules,
                metrics: metrics.clone(),
            })
        };
        let (cut, (served, ended)) = (CancellationToken::new(), oneshot::channel());
        let mut serving = JoinSet::new();
        let mut serve = |listener, gates| {
            let (until, opening, draining) = (cut.clone(), takeover.clone(), shutdown.draining());
            serving.spawn(async move {
                match opening.opens(&draining).await {
                    true => grpc::serve(listener, gates, until).await,
                    false => Served::default(),
                }
            });
        };
        if let Some((port, open)) = started.open {
            serve(port.listener, Gates { second: port.second, ..gates(open, None, port.tls)? });
        }
        let own = gates(started.grpc, Some(authenticator.with(started.tokens)), tls.map(|tls| tls.server()))?;
        serve(grpc, own);
        tasks.spawn_critical("grpc", async move {
            let cut = serving.join_all().await.iter().map(|served| served.cut).sum();
            // Nobody is told when the process was dropped instead of waited for.
            drop(served.send(Served { cut }));
        });
        if takeover.is_on() {
            tasks.spawn_critical("takeover", takeover.clone().run(shutdown.clone()));
        }
        let (grpc, admin, drain_timeout) = (grpc_address, admin_address, server.drain_timeout());
        Ok(Process { grpc, admin, health, shutdown, takeover, tasks, drain_timeout, cut, served: ended })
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
        Self {
            health: Health::default(),
            metrics: Metrics::new(service),
            connections: Connections::default(),
            tasks,
            shutdown,
            tls,
            grpc,
            authenticator,
            takeover,
            ca_file: None,
        }
    }

    /// Follows a file until the process ends.
    pub(crate) fn follow(&self, name: &'static str, following: impl Future<Output = ()> + Send + 'static) {
        let stopping = self.shutdown.stopping();
        self.tasks.spawn(name, async move {
            stopping.run_until_cancelled(following).await;
        });
    }
}

/// Ends what a start that failed had begun.
async fn end(context: &Context, timeout: Duration) {
    context.shutdown.stop();
    let late = context.tasks.join(timeout).await;
    if !late.is_empty() {
        tracing::warn!(tasks = late.join(", "), "these tasks had not ended in time");
    }
}
