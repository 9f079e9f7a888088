//! Anycast addresses. All nodes hold them and advertise them over BGP, and the routers spread the clients
//! across the nodes.
//!
//! A node advertises an address only while it serves it. `advertised` determines which addresses the workers
//! serve, `loopback` assigns them to the loopback interface, and each `neighbor` then announces them to its
//! router. At shutdown, the sessions are closed first and the routers get time to converge. Only then do the
//! workers close their sockets.
//!
//! A failed node needs no detection here. Either its BGP connections close with the process or the router's
//! hold timer expires, and the router then reroutes the clients. For the same reason, graceful restart
//! (RFC 4724) is not used. Instead, a new process inherits the old one's connections, and routers do not
//! notice.

mod advertised;
mod config;
mod connections;
mod hops;
mod loopback;
mod md5;
mod neighbor;
mod status;

use std::{
    collections::BTreeMap,
    future::pending,
    mem,
    net::{IpAddr, TcpStream},
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use photon_runtime::{ConfigError, Context, StartError, Takeover};
use tokio::{
    sync::watch,
    time::{MissedTickBehavior, interval, sleep},
};
use tokio_util::sync::CancellationToken;

pub use self::config::{BgpConfig, NeighborConfig};
use self::{
    advertised::Advertised,
    connections::{Connections, shut_down},
    loopback::{Loopback, RENEW_INTERVAL, expiring_addresses},
    neighbor::{Addresses, Neighbor, Peering},
    status::{SessionStatus, Sessions},
};
use super::handover::HandoverFile;
use crate::{config::Config, plan::Plan, reports::Reports};

const BGP_PORT: u16 = 179;
/// At shutdown, routers get the drain timeout divided by this to reroute clients.
const CONVERGENCE_DELAY_DIVISOR: u32 = 20;

/// The node's anycast addresses and BGP neighbors.
#[derive(Debug)]
struct Announcer {
    plans: watch::Receiver<Arc<Plan>>,
    reports: Reports,
    advertised: Advertised,
    loopback: Loopback,
    neighbors: Vec<Neighbor>,
    connections: Connections,
    handover: HandoverFile,
}

/// Starts serving and advertising this node's anycast addresses. The returned token is cancelled once the
/// process is draining and the routers have stopped sending traffic.
///
/// Fails if a password cannot be read.
pub(super) fn start(
    node: &str,
    config: &Config,
    plans: watch::Receiver<Arc<Plan>>,
    reports: &Reports,
    handover: HandoverFile,
    context: &Context,
) -> Result<CancellationToken, StartError> {
    let connections = Connections::new(context.takeover.clone());
    let neighbors = match &config.bgp {
        Some(bgp) => neighbors(bgp, &connections, reports, context)?,
        None => Vec::new(),
    };
    let advertised = Advertised::new(node.to_owned());
    let reports = reports.clone();
    // Needed even without neighbors: the old process only exits once everything that it hands over has been
    // taken.
    let inherited = connections.inherited();
    let announcer = Announcer {
        plans,
        reports,
        advertised,
        loopback: Loopback::default(),
        neighbors,
        connections,
        handover,
    };
    let takeover = context.takeover.clone();
    let draining = context.shutdown.draining();
    let convergence_delay = config.server.drain_timeout() / CONVERGENCE_DELAY_DIVISOR;
    let closing = CancellationToken::new();
    let guard = closing.clone().drop_guard();
    context.tasks.spawn_critical("routers", async move {
        // Cancel the token however this task ends.
        let _guard = guard;
        if let Some(_turn) = draining.run_until_cancelled(takeover.turn()).await {
            announcer.run(inherited, &takeover, &draining, convergence_delay).await;
        }
    });
    Ok(closing)
}

fn neighbors(
    config: &BgpConfig,
    connections: &Connections,
    reports: &Reports,
    context: &Context,
) -> Result<Vec<Neighbor>, ConfigError> {
    let sessions = Sessions::default();
    context.metrics.register(|registry| sessions.register(registry));
    let mut neighbors = Vec::new();
    for (neighbor, password) in config.neighbors()? {
        let address = neighbor.address.to_canonical();
        let peering = Peering {
            own_asn: config.asn,
            own_id: config.router_id,
            hold_time_s: config.hold_time_s,
            router: (address, BGP_PORT).into(),
            router_asn: neighbor.asn,
            password,
        };
        let status = SessionStatus::new(address, reports.clone(), sessions.clone());
        neighbors.push(Neighbor::new(peering, connections.clone(), status));
    }
    Ok(neighbors)
}

impl Announcer {
    /// Runs until the process drains. Then hands the sessions to the successor process, or closes them so
    /// that the routers reroute the clients.
    async fn run(
        mut self,
        inherited: BTreeMap<IpAddr, TcpStream>,
        takeover: &Takeover,
        draining: &CancellationToken,
        convergence_delay: Duration,
    ) {
        let (routes, current_routes) = watch::channel(self.resume(inherited));
        let mut neighbors = mem::take(&mut self.neighbors);
        let connections = self.connections.clone();
        let mut preparations = takeover.preparations();
        let prepare_handover = async {
            while let Some(preparation) = preparations.recv().await {
                connections.mark_handed_over();
                drop(preparation);
            }
            pending::<()>().await;
        };
        tokio::select! {
            () = draining.cancelled() => {}
            () = prepare_handover => {}
            () = self.sync_addresses(&routes) => {}
            () = run_sessions(&mut neighbors, &current_routes) => {}
        }
        if takeover.is_superseded() {
            let current_routes = current_routes.borrow().clone();
            let sessions =
                neighbors.iter_mut().filter_map(|neighbor| neighbor.hand_over(&current_routes)).collect();
            return self.handover.write(|state| state.sessions = sessions);
        }
        neighbors.iter_mut().for_each(Neighbor::end);
        if !neighbors.is_empty() && !current_routes.borrow().is_empty() {
            sleep(convergence_delay).await;
        }
        self.loopback.reconcile(&Addresses::new(), false);
    }

    /// Resumes the old process's sessions. Returns the addresses that they have advertised.
    fn resume(&mut self, mut inherited: BTreeMap<IpAddr, TcpStream>) -> Addresses {
        let mut sessions = self.handover.inherited().sessions;
        // The advertised addresses are the expiring ones on the loopback interface.
        let advertised =
            if sessions.is_empty() { Addresses::new() } else { expiring_addresses().unwrap_or_default() };
        for neighbor in &mut self.neighbors {
            let router = neighbor.address();
            if let Some((stream, state)) = inherited.remove(&router).zip(sessions.remove(&router))
                && neighbor.resume(stream, state, &advertised)
            {
                tracing::info!(%router, "resumed a BGP session");
            }
        }
        // The remaining routers are no longer configured.
        inherited.iter().for_each(|(router, stream)| shut_down(*router, stream));
        advertised
    }

    /// Keeps the served addresses on the loopback interface, and publishes them to the neighbors through
    /// `routes`.
    async fn sync_addresses(&mut self, routes: &watch::Sender<Addresses>) {
        let mut node_state = self.reports.subscribe();
        let mut ticks = interval(RENEW_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut is_due = true;
        loop {
            let plan = Arc::clone(&self.plans.borrow_and_update());
            let served = self.advertised.update(&plan, &node_state.borrow_and_update());
            // Until the workers' first report, keep the old process's addresses.
            let desired = served.unwrap_or_else(|| routes.borrow().clone());
            self.loopback.reconcile(&desired, is_due);
            let assigned = self.loopback.assigned();
            self.reports.set_shared_addresses(assigned.clone());
            routes.send_if_modified(|current_routes| {
                let is_new = *current_routes != assigned;
                *current_routes = assigned;
                is_new
            });
            is_due = tokio::select! {
                // A closed plan channel means that the process is shutting down.
                changed = self.plans.changed() => if changed.is_err() { pending().await } else { false },
                _ = node_state.changed() => false,
                _ = ticks.tick(), if !desired.is_empty() => true,
            };
        }
    }
}

/// Runs the sessions with all routers concurrently.
async fn run_sessions(neighbors: &mut [Neighbor], current_routes: &watch::Receiver<Addresses>) {
    join_all(neighbors.iter_mut().map(|neighbor| neighbor.run(current_routes.clone()))).await;
    // Only reached if there are no neighbors.
    pending().await
}
