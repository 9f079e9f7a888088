//! One worker: a thread with its own sockets, its own connections to members, and its own way of taking turns among them.

mod datagrams;

use std::{
    cell::RefCell,
    collections::{BTreeMap, HashMap},
    io,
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
    time::{Instant, interval, sleep, sleep_until},
};
use uuid::Uuid;

use super::{accept::admit, datagrams::BoundUdp, scoreboard::Scoreboard, sockets::Bound};
use crate::{
    access_log::{LogBuffer, LogQueue},
    plan::{Listener, Plan},
    proxy::{Frontend, Retries, Route, WorkerContext},
};

/// How long idle connections may stay when their door has closed. Whoever sends a request in this time gets an answer, and is told to go.
const IDLE_TIME: Duration = Duration::from_secs(1);

/// What a worker is told.
#[derive(Debug)]
pub(super) enum Order {
    /// Serve by this plan from now on, and say when that is so.
    Serve {
        plan: Arc<Plan>,
        /// Addresses that are new.
        sockets: Vec<Bound>,
        datagrams: Vec<BoundUdp>,
        done: oneshot::Sender<()>,
    },
    /// Take nothing new, and end when all is done, or then.
    End { until: Instant },
}

#[derive(Debug)]
pub(super) struct Worker {
    worker: Rc<WorkerContext>,
    routes: Routes,
    doors: BTreeMap<SocketAddr, Rc<Frontend>>,
    /// The frontends of listeners with host names. They get their connections from the port's entry in `doors`.
    sites: BTreeMap<(SocketAddr, Uuid), Rc<Frontend>>,
    /// Those for datagrams.
    hatches: BTreeMap<SocketAddr, Rc<Frontend>>,
    /// Doors in which somebody is still inside.
    closed: Vec<Rc<Frontend>>,
    /// Tells when other members are down than before.
    downs: watch::Receiver<()>,
}

/// Makes the worker's [`Route`]s.
#[derive(Debug)]
struct Routes {
    worker: usize,
    board: Scoreboard,
    seed: u64,
    /// By pools. They go on when the pool changes.
    turns: HashMap<Uuid, Rc<RefCell<SelectionState>>>,
    /// By projects.
    retries: HashMap<String, Rc<Retries>>,
    log: LogQueue,
    /// By project.
    log_buffers: HashMap<String, Rc<LogBuffer>>,
}

impl Worker {
    /// The worker with this number. `seed` is a random number that all workers of the process have.
    pub(super) fn new(
        number: usize,
        seed: u64,
        board: Scoreboard,
        log: LogQueue,
        worker: Rc<WorkerContext>,
        downs: watch::Receiver<()>,
    ) -> Self {
        let seed = seed.wrapping_add(number as u64);
        let routes = Routes {
            worker: number,
            board,
            seed,
            turns: HashMap::new(),
            retries: HashMap::new(),
            log,
            log_buffers: HashMap::new(),
        };
        let (doors, hatches) = (BTreeMap::new(), BTreeMap::new());
        Self { worker, routes, doors, sites: BTreeMap::new(), hatches, closed: Vec::new(), downs }
    }

    /// Serves until it is told to end, or nobody tells it anything any more.
    pub(super) async fn run(mut self, mut orders: mpsc::Receiver<Order>) {
        let mut seconds = interval(Duration::from_secs(1));
        loop {
            tokio::select! {
                order = orders.recv() => match order {
                    Some(Order::Serve { plan, sockets, datagrams, done }) => {
                        self.serve_datagrams(&plan, datagrams);
                        self.serve(&plan, sockets);
                        // If nobody waits for it, the process is ending.
                        _ = done.send(());
                    }
                    Some(Order::End { until }) => return self.end(until, orders).await,
                    None => return,
                },
                _ = seconds.tick() => self.tick(),
            }
        }
    }

    /// Housekeeping, once a second.
    fn tick(&mut self) {
        self.worker.tick();
        self.closed.retain(|door| !door.is_empty());
        // Without anybody who checks them, members stay as they are.
        if self.downs.has_changed().unwrap_or_default() {
            self.downs.mark_unchanged();
            self.doors
                .values()
                .chain(self.sites.values())
                .chain(&self.closed)
                .for_each(|door| door.look_at_members());
        }
        self.routes.log_buffers.retain(|_, buffer| {
            buffer.flush();
            Rc::strong_count(buffer) > 1
        });
    }

    /// Opens new doors before it closes old ones.
    fn serve(&mut self, plan: &Plan, sockets: Vec<Bound>) {
        for (address, socket) in sockets {
            let opened = plan.listeners.get(&address).map(|listener| self.open(address, listener, socket));
            if let Some(Err(error)) = opened {
                tracing::error!(%address, %error, "one worker cannot listen; the others do");
            }
        }
        let Self { worker, routes, doors, sites, closed, .. } = self;
        doors.retain(|address, door| keep(door, plan.listeners.get(address), worker, routes, closed));
        sites.retain(|key, frontend| keep(frontend, plan.sites.get(key), worker, routes, closed));
        for (key, listener) in &plan.sites {
            sites.entry(*key).or_insert_with(|| Frontend::new(key.0.port(), routes.route(listener)));
        }
        let mut routed = HashMap::new();
        let site_frontends = sites.iter().map(|((address, _), frontend)| (address, frontend));
        for (address, frontend) in doors.iter().chain(site_frontends) {
            let router = plan.routers.get(address);
            frontend.set_router(router.cloned());
            if router.is_some() {
                routed.insert(frontend.route().listener.id, Rc::clone(frontend));
            }
        }
        worker.frontends.replace(routed);
        routes.turns.retain(|pool, _| plan.pools.contains_key(pool));
    }

    fn open(
        &mut self,
        address: SocketAddr,
        listener: &Arc<Listener>,
        socket: std::net::TcpListener,
    ) -> io::Result<()> {
        let socket = TcpListener::from_std(socket)?;
        // There are several sockets if the process before this one had more workers.
        let open = || Frontend::new(address.port(), self.routes.route(listener));
        let door = self.doors.entry(address).or_insert_with(open);
        drop(spawn_local(admit(socket, Rc::clone(door), door.enter(), Rc::clone(&self.worker))));
        Ok(())
    }

    /// Ends when all clients have got their answers, or their time is over, or nobody waits for it.
    async fn end(mut self, until: Instant, mut orders: mpsc::Receiver<Order>) {
        let idle_time = IDLE_TIME.min(until.saturating_duration_since(Instant::now()) / 2);
        let doors = || self.doors.values().chain(self.sites.values()).chain(self.hatches.values());
        doors().for_each(|door| self.worker.close(door, idle_time));
        let draining: Vec<_> = doors().chain(&self.closed).cloned().collect();
        let ticks = async {
            loop {
                sleep(Duration::from_secs(1)).await;
                self.tick();
            }
        };
        let emptied = async {
            for door in draining {
                door.emptied().await;
            }
        };
        tokio::select! {
            () = emptied => {}
            () = ticks => {}
            () = sleep_until(until) => tracing::warn!("drain timeout expired; closing the remaining connections"),
            _ = orders.recv() => {}
        }
    }
}

/// Has an open door go by its listener; without one it closes, and this returns false.
fn keep(
    door: &Rc<Frontend>,
    listener: Option<&Arc<Listener>>,
    worker: &WorkerContext,
    routes: &mut Routes,
    closed: &mut Vec<Rc<Frontend>>,
) -> bool {
    let Some(listener) = listener else {
        worker.close(door, IDLE_TIME);
        closed.push(Rc::clone(door));
        return false;
    };
    if !Arc::ptr_eq(&door.route().listener, listener) {
        door.change(routes.route(listener));
    }
    true
}

impl Routes {
    /// What becomes of the requests of a listener from now on.
    fn route(&mut self, listener: &Arc<Listener>) -> Rc<Route> {
        let seed = self.seed;
        let turn = listener.pool.as_ref().map(|pool| {
            let begin = || Rc::new(RefCell::new(pool.members.turn(seed)));
            Rc::clone(self.turns.entry(pool.id).or_insert_with(begin))
        });
        let (room, counters) = self.board.listener(listener.id, self.worker);
        let pools = listener.handling.pools.iter();
        let others = pools.map(|pool| (pool.id, self.route(&Arc::new(listener.answered_by(pool))))).collect();
        let retries = Rc::clone(self.retries.entry(listener.tenant.project.clone()).or_default());
        let log = listener.handling.access_log.then(|| {
            let buffer = self.log_buffers.entry(listener.tenant.project.clone());
            Rc::clone(buffer.or_insert_with_key(|project| Rc::new(self.log.buffer(project))))
        });
        Rc::new(Route { log, listener: Arc::clone(listener), turn, others, room, retries, counters })
    }
}
