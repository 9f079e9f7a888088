//! A worker: a thread with its own sockets, member connections and member selection state.

mod udp;

use std::{
    cell::RefCell,
    collections::{BTreeMap, HashMap},
    io, mem,
    net::SocketAddr,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use fiberlb_balance::SelectionState;
use tokio::{
    net::TcpListener,
    sync::{mpsc, oneshot, watch},
    task::spawn_local,
    time::{Instant, sleep, sleep_until},
};
use uuid::Uuid;

use super::{accept::accept_loop, scoreboard::Scoreboard, sockets::BoundTcp, udp::BoundUdp};
use crate::{
    access_log::{LogBuffer, LogQueue},
    maps::changed_keys,
    plan::{Listener, Plan},
    proxy::{Frontend, RetryBudget, Route, WorkerContext},
};

/// How long idle connections stay open after their frontend closes. A request in this period gets a response
/// that closes the connection.
const DRAIN_IDLE_TIMEOUT: Duration = Duration::from_secs(1);
const TICK_INTERVAL: Duration = Duration::from_secs(1);

/// A message from the coordinator to a worker.
#[derive(Debug)]
pub(super) enum WorkerCommand {
    /// Apply a plan, and acknowledge it through `done`.
    ApplyPlan {
        plan: Arc<Plan>,
        /// The sockets of newly bound addresses.
        sockets: Vec<BoundTcp>,
        datagrams: Vec<BoundUdp>,
        done: oneshot::Sender<()>,
    },
    /// Stop accepting connections, and exit once they have drained or at `deadline`.
    Drain { deadline: Instant },
}

#[derive(Debug)]
pub(super) struct Worker {
    context: Rc<WorkerContext>,
    routes: Routes,
    applied: Arc<Plan>,
    tcp_frontends: BTreeMap<SocketAddr, Rc<Frontend>>,
    /// The frontends of listeners with host names. They get their connections from the port's entry in
    /// `tcp_frontends`.
    sites: BTreeMap<(SocketAddr, Uuid), Rc<Frontend>>,
    udp_frontends: BTreeMap<SocketAddr, Rc<Frontend>>,
    /// Closed frontends that still have connections.
    closed: Vec<Rc<Frontend>>,
    /// Signals that the set of down members has changed.
    health_changes: watch::Receiver<()>,
}

/// Builds the worker's [`Route`]s, and holds the state that outlives them.
#[derive(Debug)]
struct Routes {
    worker_index: usize,
    scoreboard: Scoreboard,
    seed: u64,
    /// The member selection state by pool ID, preserved across changes to the pool.
    selections: HashMap<Uuid, Rc<RefCell<SelectionState>>>,
    /// By project.
    retries: HashMap<String, Rc<RetryBudget>>,
    log: LogQueue,
    /// By project.
    log_buffers: HashMap<String, Rc<LogBuffer>>,
}

impl Worker {
    /// Creates worker number `index`. `seed` is a random value shared by all workers of the process.
    pub(super) fn new(
        index: usize,
        seed: u64,
        scoreboard: Scoreboard,
        log: LogQueue,
        context: Rc<WorkerContext>,
        health_changes: watch::Receiver<()>,
    ) -> Self {
        let seed = seed.wrapping_add(index as u64);
        let routes = Routes {
            worker_index: index,
            scoreboard,
            seed,
            selections: HashMap::new(),
            retries: HashMap::new(),
            log,
            log_buffers: HashMap::new(),
        };
        let tcp_frontends = BTreeMap::new();
        let udp_frontends = BTreeMap::new();
        Self {
            context,
            routes,
            applied: Arc::default(),
            tcp_frontends,
            sites: BTreeMap::new(),
            udp_frontends,
            closed: Vec::new(),
            health_changes,
        }
    }

    /// Runs until it has drained or the command channel closes.
    pub(super) async fn run(mut self, mut commands: mpsc::Receiver<WorkerCommand>) {
        let context = Rc::clone(&self.context);
        // `None` while the worker is idle, so that it does not wake up.
        let mut tick_at: Option<Instant> = None;
        loop {
            tokio::select! {
                command = commands.recv() => match command {
                    Some(WorkerCommand::ApplyPlan { plan, sockets, datagrams, done }) => {
                        self.apply_udp_plan(&plan, datagrams);
                        self.apply_plan(&plan, sockets);
                        context.activity.notify_one();
                        // The receiver is gone only if the process is exiting.
                        _ = done.send(());
                    }
                    Some(WorkerCommand::Drain { deadline }) => return self.drain(deadline, commands).await,
                    None => return,
                },
                () = context.activity.notified(), if tick_at.is_none() => {
                    // Forget members that have recovered during the pause, so that their next failure is new.
                    self.check_health();
                    tick_at = Some(Instant::now() + TICK_INTERVAL);
                }
                () = sleep_until(tick_at.unwrap_or_else(Instant::now)), if tick_at.is_some() => {
                    self.tick();
                    tick_at = (!self.is_idle()).then(|| Instant::now() + TICK_INTERVAL);
                }
            }
        }
    }

    /// Whether housekeeping has nothing to do until [`WorkerContext::activity`] is notified.
    fn is_idle(&self) -> bool {
        let mut frontends = self.tcp_frontends.values().chain(self.sites.values());
        self.closed.is_empty()
            && !self.context.has_pooled_connections()
            && !frontends.any(|frontend| frontend.has_clients())
    }

    /// Housekeeping, once a second unless the worker is idle.
    fn tick(&mut self) {
        self.context.tick();
        self.closed.retain(|frontend| !frontend.is_empty());
        self.check_health();
        self.routes.retries.retain(|_, budget| Rc::strong_count(budget) > 1);
        self.routes.log_buffers.retain(|_, buffer| {
            buffer.flush();
            Rc::strong_count(buffer) > 1
        });
    }

    /// Wakes the connections of the frontends that have a newly failed member.
    fn check_health(&mut self) {
        // An error means that the health checker has exited, so health no longer changes.
        if self.health_changes.has_changed().unwrap_or_default() {
            self.health_changes.mark_unchanged();
            self.tcp_frontends
                .values()
                .chain(self.sites.values())
                .chain(&self.closed)
                .for_each(|frontend| frontend.check_down_members());
        }
    }

    /// Applies a plan to the TCP frontends, opening new ones before closing old ones.
    fn apply_plan(&mut self, plan: &Arc<Plan>, sockets: Vec<BoundTcp>) {
        let opened: Vec<SocketAddr> = sockets.iter().map(|(address, _)| *address).collect();
        for (address, socket) in sockets {
            let result = plan.listeners.get(&address).map(|listener| self.open(address, listener, socket));
            if let Some(Err(error)) = result {
                tracing::error!(%address, %error, "could not register a listening socket; this worker will not accept on it");
            }
        }
        let previous = mem::replace(&mut self.applied, Arc::clone(plan));
        let changed_sites = changed_keys(&previous.sites, &plan.sites);
        let Self { context, routes, tcp_frontends, sites, closed, .. } = self;
        let mut routed = context.frontends.borrow_mut();
        // Remove before adding, because a listener may move between a port's default and its sites.
        for listener in previous.listeners.values() {
            routed.remove(&listener.id);
        }
        tcp_frontends.retain(|address, frontend| {
            update_or_close(frontend, plan.listeners.get(address), context, routes, closed)
        });
        for key @ (_, id) in &changed_sites {
            if let Some(frontend) = sites.get(key)
                && !update_or_close(frontend, plan.sites.get(key), context, routes, closed)
            {
                sites.remove(key);
                routed.remove(id);
            }
        }
        let opened_sites = opened
            .into_iter()
            .flat_map(|address| plan.listeners_at(address).map(move |listener| (address, listener.id)));
        for (_, id) in changed_sites.into_iter().chain(opened_sites) {
            let Some((current, listener)) = plan.listener(id) else { continue };
            // The current address comes last, so that new connections get the frontend that stays.
            for &address in listener.previous_addresses.iter().chain([current]) {
                let key = (address, id);
                if let Some(port) = tcp_frontends.get(&address).filter(|_| plan.sites.contains_key(&key)) {
                    let frontend = sites.entry(key).or_insert_with(|| port.new_site(routes.route(listener)));
                    routed.insert(id, Rc::clone(frontend));
                }
            }
        }
        for (address, frontend) in &*tcp_frontends {
            frontend.set_router(plan.routers.get(address).cloned());
            routed.insert(frontend.route().listener.id, Rc::clone(frontend));
        }
        context.routers.replace(plan.routers.clone());
        for pool in changed_keys(&previous.pools, &plan.pools) {
            if !plan.pools.contains_key(&pool) {
                routes.selections.remove(&pool);
            }
        }
    }

    fn open(
        &mut self,
        address: SocketAddr,
        listener: &Arc<Listener>,
        socket: std::net::TcpListener,
    ) -> io::Result<()> {
        let socket = TcpListener::from_std(socket)?;
        // A frontend has several sockets if the previous process had more workers.
        let open = || Frontend::new(address.port(), self.routes.route(listener));
        let frontend = self.tcp_frontends.entry(address).or_insert_with(open);
        drop(spawn_local(accept_loop(
            socket,
            Rc::clone(frontend),
            frontend.register_accept_loop(),
            Rc::clone(&self.context),
        )));
        Ok(())
    }

    /// Closes all frontends. Returns when their connections have finished, `deadline` passes, or the command
    /// channel closes.
    async fn drain(mut self, deadline: Instant, mut commands: mpsc::Receiver<WorkerCommand>) {
        let idle_time = DRAIN_IDLE_TIMEOUT.min(deadline.saturating_duration_since(Instant::now()) / 2);
        let frontends =
            || self.tcp_frontends.values().chain(self.sites.values()).chain(self.udp_frontends.values());
        frontends().for_each(|frontend| self.context.close(frontend, idle_time));
        let draining: Vec<_> = frontends().chain(&self.closed).cloned().collect();
        let ticks = async {
            loop {
                sleep(TICK_INTERVAL).await;
                self.tick();
            }
        };
        let drained = async {
            for frontend in draining {
                frontend.drained().await;
            }
        };
        tokio::select! {
            () = drained => {}
            () = ticks => {}
            () = sleep_until(deadline) => tracing::warn!("drain timeout expired; closing the remaining connections"),
            _ = commands.recv() => {}
        }
    }
}

/// Updates a frontend's route from its listener. If the listener is gone, closes the frontend and returns
/// false.
fn update_or_close(
    frontend: &Rc<Frontend>,
    listener: Option<&Arc<Listener>>,
    context: &WorkerContext,
    routes: &mut Routes,
    closed: &mut Vec<Rc<Frontend>>,
) -> bool {
    let Some(listener) = listener else {
        context.close(frontend, DRAIN_IDLE_TIMEOUT);
        closed.push(Rc::clone(frontend));
        return false;
    };
    if !Arc::ptr_eq(&frontend.route().listener, listener) {
        frontend.set_route(routes.route(listener));
    }
    true
}

impl Routes {
    /// Builds the route of a listener, including those of its policies' pools.
    fn route(&mut self, listener: &Arc<Listener>) -> Rc<Route> {
        let seed = self.seed;
        let selection = listener.pool.as_ref().map(|pool| {
            let new_state = || Rc::new(RefCell::new(pool.members.selection_state(seed)));
            Rc::clone(self.selections.entry(pool.id).or_insert_with(new_state))
        });
        let (connection_limit, counters) = self.scoreboard.listener(listener.id, self.worker_index);
        let pools = listener.handling.pools.iter();
        let policy_routes =
            pools.map(|pool| (pool.id, self.route(&Arc::new(listener.with_pool(pool))))).collect();
        let retries = Rc::clone(self.retries.entry(listener.tenant.project.clone()).or_default());
        let log = listener.handling.access_log.then(|| {
            let buffer = self.log_buffers.entry(listener.tenant.project.clone());
            Rc::clone(buffer.or_insert_with_key(|project| Rc::new(self.log.buffer(project))))
        });
        Rc::new(Route {
            log,
            listener: Arc::clone(listener),
            selection,
            policy_routes,
            connection_limit,
            retries,
            counters,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, future::poll_fn, pin::pin};

    use super::*;
    use crate::proxy::ProcessLimit;

    const MINUTE: Duration = Duration::from_secs(60);

    fn new_worker() -> Worker {
        let (failing, _reports) = mpsc::channel(1);
        let (_checker, health_changes) = watch::channel(());
        let context = WorkerContext::new(failing, ProcessLimit::new(1));
        Worker::new(0, 0, Scoreboard::default(), LogQueue::default(), context, health_changes)
    }

    #[tokio::test(start_paused = true)]
    async fn worker_wakes_only_while_it_has_clients() {
        let mut worker = new_worker();
        let frontend = Frontend::new(80, worker.routes.route(&Arc::default()));
        let _accept_loop = frontend.register_accept_loop();
        worker.tcp_frontends.insert(SocketAddr::from(([127, 0, 0, 1], 80)), Rc::clone(&frontend));
        let context = Rc::clone(&worker.context);
        let (_coordinator, commands) = mpsc::channel(1);
        let mut running = pin!(worker.run(commands));
        let polls = Cell::new(0);
        let mut polls_in_a_minute = async || {
            let counted = poll_fn(|cx| {
                polls.set(polls.get() + 1);
                running.as_mut().poll(cx)
            });
            tokio::time::timeout(MINUTE, counted).await.unwrap_err();
            polls.take()
        };

        // The timeout itself polls at its start and its end.
        assert_eq!(polls_in_a_minute().await, 2);

        let client = frontend.register_connection();
        context.activity.notify_one();
        assert!(polls_in_a_minute().await >= 60);

        drop(client);
        polls_in_a_minute().await;
        assert_eq!(polls_in_a_minute().await, 2);
    }

    #[tokio::test]
    async fn tick_drops_unused_retry_budgets() {
        let mut worker = new_worker();
        let budget = Rc::clone(worker.routes.retries.entry("shop".to_owned()).or_default());

        worker.tick();
        assert_eq!(worker.routes.retries.len(), 1);

        drop(budget);
        worker.tick();
        assert!(worker.routes.retries.is_empty());
    }
}
