//! The threads that pass requests, and how they follow the plan.
//!
//! One task leads them: it binds the sockets of new listeners, hands each plan to all workers and to the thread that checks members, and says
//! so when all of them work by it. Workers do not talk to each other. They take turns only in the kernel, which gives each new connection to
//! one of them.
//!
//! At the end of the process no new clients are let in. Requests go on to their end, within the time that the process has for that.

mod accept;
mod datagrams;
mod errors;
mod port_probe;
mod scoreboard;
mod sockets;
mod thread;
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

pub(crate) use self::scoreboard::{Scoreboard, Sums};
use self::{
    datagrams::UdpSockets,
    sockets::Sockets,
    thread::Ended,
    worker::{Order, Worker},
};
use crate::{
    access_log::LogQueue,
    checks::{self, Checks},
    config::NodeConfig,
    plan::Plan,
    proxy::{ProcessLimit, WorkerContext},
    reports::Reports,
};

/// Between two attempts to listen at an address that could not be had.
const AGAIN: Duration = Duration::from_secs(2);
/// Members that wait to be looked at because their requests fail.
const FAILING_MAX: usize = 1_024;

/// Of all files that the process may have open, those that may be connections of clients. The rest is for members, checks, and whoever wants
/// to change something.
const CLIENTS_PERCENT: u64 = 80;

/// All threads of the data plane, and what they have to know.
#[derive(Debug)]
struct Crew {
    workers: Vec<mpsc::Sender<Order>>,
    checks: mpsc::Sender<checks::Order>,
    /// Of all threads.
    ended: FuturesUnordered<Ended>,
    sockets: Sockets,
    datagrams: UdpSockets,
    board: Scoreboard,
    takeover: Takeover,
    reports: Reports,
}

/// Starts the data plane, and returns what it counts. It serves by `plans` from now on, until `closing`, and has `drain` to end in.
///
/// # Errors
/// The system gives no threads.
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
    let mut crew = context
        .metrics
        .register_unprefixed(|registry| Crew::new(workers, clients_max, log, reports, registry))?;
    crew.sockets.pass_on(context.takeover.clone());
    crew.datagrams.pass_on(context.takeover.clone());
    crew.takeover = context.takeover.clone();
    let board = crew.board.clone();
    tracing::info!(workers, "balancing load");
    context.tasks.spawn_critical("workers", crew.run(plans, drain, closing));
    Ok(board)
}

impl Crew {
    /// As many workers, who let in at most `clients_max` together.
    fn new(
        workers: usize,
        clients_max: u32,
        log: &LogQueue,
        reports: Reports,
        metrics: &mut Registry,
    ) -> io::Result<Self> {
        let (house, (failing, failures)) = (ProcessLimit::new(clients_max), mpsc::channel(FAILING_MAX));
        let (seed, board, ended) = (rand::random(), Scoreboard::default(), FuturesUnordered::new());
        metrics.register_collector(Box::new(board.clone()));
        let (checks, orders) = mpsc::channel(1);
        let (census, to) = (checks::HealthMetrics::default(), reports.clone());
        metrics.register_collector(Box::new(census.clone()));
        let (tell, downs) = watch::channel(());
        ended.push(thread::run("lb-checks".to_owned(), move || {
            Checks::new(to, census, tell).run(orders, failures)
        })?);
        let worker = |number: usize| {
            let (orders, received) = mpsc::channel(1);
            let (board, failing, house) = (board.clone(), failing.clone(), house.clone());
            let (downs, log) = (downs.clone(), log.clone());
            ended.push(thread::run(format!("lb-worker-{number}"), move || {
                Worker::new(number, seed, board, log, WorkerContext::new(failing, house), downs).run(received)
            })?);
            Ok::<_, io::Error>(orders)
        };
        let orders = (0..workers).map(worker).collect::<io::Result<_>>()?;
        let (sockets, datagrams) = (Sockets::new(workers), UdpSockets::new(workers));
        Ok(Self {
            workers: orders,
            checks,
            ended,
            sockets,
            datagrams,
            board,
            reports,
            takeover: Takeover::default(),
        })
    }

    /// Leads the threads until the process drains, and ends them within `drain` from then on.
    async fn run(
        mut self,
        mut plans: watch::Receiver<Arc<Plan>>,
        drain: Duration,
        draining: CancellationToken,
    ) -> Result<(), BoxError> {
        let mut are_plans_made = true;
        loop {
            let plan = Arc::clone(&plans.borrow_and_update());
            self.serve(&plan, &draining).await?;
            tokio::select! {
                changed = plans.changed(), if are_plans_made => are_plans_made = changed.is_ok(),
                () = sleep(AGAIN), if self.sockets.are_missing() || self.datagrams.are_missing() => {}
                () = draining.cancelled() => break,
                Some(ended) = self.ended.next() => {
                    ended.map_err(|_panic| "one of its threads has panicked")??;
                    return Err("one of its threads has ended".into());
                }
            }
        }
        let extended = self.takeover.extended_drain();
        // A replaced process may stay for long, so it still has to obey SIGTERM.
        let mut terminate = (extended > drain).then(|| signal(SignalKind::terminate())).transpose()?;
        let terminated = async {
            terminate.as_mut()?.recv().await?;
            sleep(drain * 9 / 10).await;
            Some(())
        };
        tokio::select! {
            () = self.end(Instant::now() + drain.max(extended) - drain / 10) => {}
            Some(()) = terminated => {}
        }
        Ok(())
    }

    /// Has all threads work by a plan.
    async fn serve(&mut self, plan: &Arc<Plan>, draining: &CancellationToken) -> Result<(), BoxError> {
        let sockets = self.sockets.follow(plan, &self.reports);
        let sockets = sockets.into_iter().zip(self.datagrams.follow(plan, &self.reports));
        let mut followed = Vec::with_capacity(self.workers.len() + 1);
        let (done, checked) = oneshot::channel();
        followed.push(checked);
        let order = checks::Order { plan: Arc::clone(plan), done };
        self.checks.send(order).await.map_err(|_gone| "the health check thread has exited")?;
        tokio::select! {
            biased;
            () = self.sockets.succeed(plan) => {}
            // Whoever waits in the sockets of the old process stays there.
            () = draining.cancelled() => return Ok(()),
        }
        for (worker, (sockets, datagrams)) in self.workers.iter().zip(sockets) {
            let (done, served) = oneshot::channel();
            followed.push(served);
            let order = Order::Serve { plan: Arc::clone(plan), sockets, datagrams, done };
            worker.send(order).await.map_err(|_gone| "a worker has ended")?;
        }
        for done in followed {
            done.await?;
        }
        self.board.follow(plan);
        self.reports.set_bound(&self.sockets.bound, &self.datagrams.bound);
        plan.unserved().for_each(|(listener, why)| self.reports.listener(listener, Some(why.to_owned())));
        self.reports.works_by(plan);
        Ok(())
    }

    /// Ends all threads. Members are checked for as long as requests go on.
    async fn end(self, until: Instant) {
        let Self { workers, checks, mut ended, .. } = self;
        for worker in &workers {
            // One that has ended already has nothing more to do.
            drop(worker.send(Order::End { until }).await);
        }
        for _ in &workers {
            ended.next().await;
        }
        drop(checks);
        ended.next().await;
    }
}

#[cfg(test)]
mod tests;
