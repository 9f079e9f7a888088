//! The worker threads that proxy requests, and how plans are applied to them.
//!
//! One coordinator task binds the sockets of new listeners, sends each plan to all workers and to the health
//! check thread, and reports when all have applied it. Workers do not communicate with each other: the kernel
//! distributes new connections among them.
//!
//! On shutdown the workers stop accepting connections, and in-flight requests complete within the drain
//! timeout.

mod accept;
mod errors;
mod port_probe;
mod scoreboard;
mod sockets;
mod thread;
mod udp;
mod worker;

use std::{io, sync::Arc, thread::available_parallelism, time::Duration};

use futures::stream::{FuturesUnordered, StreamExt as _};
use photon_runtime::{BoxError, Context, StartError, Takeover, open_files};
use prometheus_client::registry::Registry;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::{mpsc, oneshot, watch},
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

pub(crate) use self::scoreboard::{Scoreboard, TrafficTotals};
use self::{
    sockets::TcpSockets,
    thread::ThreadExit,
    udp::UdpSockets,
    worker::{Worker, WorkerCommand},
};
use crate::{
    access_log::LogQueue,
    checks::{self, Checks},
    config::NodeConfig,
    plan::Plan,
    proxy::{ProcessLimit, WorkerContext},
    reports::Reports,
};

/// The interval between attempts to bind an unavailable address.
const BIND_RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// The capacity of the queue that reports failing members to the health checker.
const FAILING_MAX: usize = 1_024;

/// The share of the file descriptor limit available to client connections. The rest is for member
/// connections, health checks and the control API.
const CLIENTS_PERCENT: u64 = 80;

/// Coordinates the data plane's threads and listening sockets.
#[derive(Debug)]
struct WorkerPool {
    workers: Vec<mpsc::Sender<WorkerCommand>>,
    checks: mpsc::Sender<checks::CheckPlanUpdate>,
    /// One future per thread, which completes when the thread exits.
    exits: FuturesUnordered<ThreadExit>,
    sockets: TcpSockets,
    datagrams: UdpSockets,
    scoreboard: Scoreboard,
    takeover: Takeover,
    reports: Reports,
}

/// Starts the data plane and returns its counters. It applies `plans` until `closing` is cancelled, and then
/// has `drain` to finish. Fails if threads cannot be spawned.
pub(crate) fn start(
    node: &NodeConfig,
    log: &LogQueue,
    plans: watch::Receiver<Arc<Plan>>,
    reports: Reports,
    (closing, drain): (CancellationToken, Duration),
    context: &Context,
) -> Result<Scoreboard, StartError> {
    let workers = if node.workers == 0 { available_parallelism()?.get() } else { node.workers };
    let clients_max = u32::try_from(open_files::limit() / 100 * CLIENTS_PERCENT).unwrap_or(u32::MAX);
    let mut pool = context
        .metrics
        .register_unprefixed(|registry| WorkerPool::new(workers, clients_max, log, reports, registry))?;
    pool.sockets.set_takeover(context.takeover.clone());
    pool.datagrams.set_takeover(context.takeover.clone());
    pool.takeover = context.takeover.clone();
    let scoreboard = pool.scoreboard.clone();
    tracing::info!(workers, "data plane started");
    context.tasks.spawn_critical("workers", pool.run(plans, drain, closing));
    Ok(scoreboard)
}

impl WorkerPool {
    /// Spawns the health check thread and the workers, which share a limit of `clients_max` connections.
    fn new(
        workers: usize,
        clients_max: u32,
        log: &LogQueue,
        reports: Reports,
        metrics: &mut Registry,
    ) -> io::Result<Self> {
        let process_limit = ProcessLimit::new(clients_max);
        let (failing, failures) = mpsc::channel(FAILING_MAX);
        let seed = rand::random();
        let scoreboard = Scoreboard::default();
        let exits = FuturesUnordered::new();
        metrics.register_collector(Box::new(scoreboard.clone()));
        let (checks, commands) = mpsc::channel(1);
        let health_metrics = checks::HealthMetrics::default();
        let check_reports = reports.clone();
        metrics.register_collector(Box::new(health_metrics.clone()));
        let (health_sender, health_changes) = watch::channel(());
        exits.push(thread::spawn("lb-checks".to_owned(), move || {
            Checks::new(check_reports, health_metrics, health_sender).run(commands, failures)
        })?);
        let spawn_worker = |index: usize| {
            let (sender, receiver) = mpsc::channel(1);
            let scoreboard = scoreboard.clone();
            let failing = failing.clone();
            let process_limit = process_limit.clone();
            let health_changes = health_changes.clone();
            let log = log.clone();
            exits.push(thread::spawn(format!("lb-worker-{index}"), move || {
                Worker::new(
                    index,
                    seed,
                    scoreboard,
                    log,
                    WorkerContext::new(failing, process_limit),
                    health_changes,
                )
                .run(receiver)
            })?);
            Ok::<_, io::Error>(sender)
        };
        let senders = (0..workers).map(spawn_worker).collect::<io::Result<_>>()?;
        let sockets = TcpSockets::new(workers);
        let datagrams = UdpSockets::new(workers);
        Ok(Self {
            workers: senders,
            checks,
            exits,
            sockets,
            datagrams,
            scoreboard,
            reports,
            takeover: Takeover::default(),
        })
    }

    /// Applies plans until `draining` is cancelled, and then stops the threads within `drain`.
    async fn run(
        mut self,
        mut plans: watch::Receiver<Arc<Plan>>,
        drain: Duration,
        draining: CancellationToken,
    ) -> Result<(), BoxError> {
        let mut is_informer_running = true;
        loop {
            let plan = Arc::clone(&plans.borrow_and_update());
            self.apply_plan(&plan, &draining).await?;
            tokio::select! {
                changed = plans.changed(), if is_informer_running => is_informer_running = changed.is_ok(),
                () = sleep(BIND_RETRY_INTERVAL), if self.sockets.has_unbound() || self.datagrams.has_unbound() => {}
                () = draining.cancelled() => break,
                Some(exit) = self.exits.next() => {
                    exit.map_err(|_panic| "a data plane thread panicked")??;
                    return Err("a data plane thread exited".into());
                }
            }
        }
        let extended_drain = self.takeover.extended_drain();
        // A replaced process may drain for a long time, so it must still handle SIGTERM.
        let mut terminate = (extended_drain > drain).then(|| signal(SignalKind::terminate())).transpose()?;
        let terminated = async {
            terminate.as_mut()?.recv().await?;
            sleep(drain * 9 / 10).await;
            Some(())
        };
        tokio::select! {
            () = self.shut_down(Instant::now() + drain.max(extended_drain) - drain / 10) => {}
            Some(()) = terminated => {}
        }
        Ok(())
    }

    /// Sends a plan to all threads and waits until they have applied it.
    async fn apply_plan(&mut self, plan: &Arc<Plan>, draining: &CancellationToken) -> Result<(), BoxError> {
        let sockets = self.sockets.reconcile(plan, &self.reports);
        let sockets = sockets.into_iter().zip(self.datagrams.reconcile(plan, &self.reports));
        let mut acks = Vec::with_capacity(self.workers.len() + 1);
        let (done, ack) = oneshot::channel();
        acks.push(ack);
        let command = checks::CheckPlanUpdate { plan: Arc::clone(plan), done };
        self.checks.send(command).await.map_err(|_closed| "the health check thread has exited")?;
        tokio::select! {
            biased;
            () = self.sockets.complete_takeover(plan) => {}
            // The takeover is incomplete, so pending connections stay with the old process.
            () = draining.cancelled() => return Ok(()),
        }
        for (worker, (sockets, datagrams)) in self.workers.iter().zip(sockets) {
            let (done, ack) = oneshot::channel();
            acks.push(ack);
            let command = WorkerCommand::ApplyPlan { plan: Arc::clone(plan), sockets, datagrams, done };
            worker.send(command).await.map_err(|_closed| "a worker thread has exited")?;
        }
        for done in acks {
            done.await?;
        }
        self.scoreboard.apply_plan(plan);
        self.reports.set_bound(&self.sockets.bound, &self.datagrams.bound);
        plan.unserved().for_each(|(listener, reason)| {
            self.reports.set_listener_failure(listener, Some(reason.to_owned()))
        });
        self.reports.set_applied_plan(plan);
        Ok(())
    }

    /// Drains and stops all threads. Health checks continue until the last worker has exited.
    async fn shut_down(self, deadline: Instant) {
        let Self { workers, checks, mut exits, .. } = self;
        for worker in &workers {
            // The send fails only if the worker has already exited.
            drop(worker.send(WorkerCommand::Drain { deadline }).await);
        }
        for _ in &workers {
            exits.next().await;
        }
        drop(checks);
        exits.next().await;
    }
}

#[cfg(test)]
mod tests;
