//! Addresses that all machines have at once. They tell their routers by BGP, and the routers spread the clients over them.
//!
//! A router knows an address of a machine only while somebody answers there. `served` says which addresses the workers serve, `loopback` has
//! them, and then each `neighbor` tells its router. When the process ends, the routers are told first, and have a moment for it. The workers
//! close their sockets after that.
//!
//! Nothing has to be found out when a machine is lost. Its connections end with its process, or its router hears nothing for the hold time, and
//! then sends the clients elsewhere. For the same reason nobody here asks routers to be patient (RFC 4724): a new process gets the connections
//! of the old one instead, and no router notices.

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
    connections::{Connections, shut},
    loopback::{LENT_AGAIN_EVERY, Loopback, lent},
    neighbor::{Addresses, Neighbor, Pair},
    status::{SessionStatus, Sessions},
};
use super::handover::HandoverFile;
use crate::{config::Config, plan::Plan, reports::Reports};

/// Where routers listen.
const PORT: u16 = 179;
/// The part of the time for the process's end that routers have to send clients elsewhere.
const MOMENT: u32 = 20;

/// What the machine has, and who is told.
#[derive(Debug)]
struct Site {
    plans: watch::Receiver<Arc<Plan>>,
    reports: Reports,
    served: Advertised,
    loopback: Loopback,
    neighbors: Vec<Neighbor>,
    lines: Connections,
    notes: HandoverFile,
}

/// Has the machine of this name have its part of such addresses. What this returns is cancelled when the process drains and routers send no more
/// clients.
///
/// # Errors
/// A password cannot be read.
pub(super) fn start(
    machine: &str,
    config: &Config,
    plans: watch::Receiver<Arc<Plan>>,
    reports: &Reports,
    notes: HandoverFile,
    context: &Context,
) -> Result<CancellationToken, StartError> {
    let lines = Connections::new(context.takeover.clone());
    let neighbors = match &config.bgp {
        Some(bgp) => neighbors(bgp, &lines, reports, context)?,
        None => Vec::new(),
    };
    let (served, reports) = (Advertised::new(machine.to_owned()), reports.clone());
    // Also without any routers: the old process goes only when somebody has taken all that it hands over.
    let inherited = lines.inherited();
    let site = Site { plans, reports, served, loopback: Loopback::default(), neighbors, lines, notes };
    let (takeover, draining) = (context.takeover.clone(), context.shutdown.draining());
    let moment = config.server.drain_timeout() / MOMENT;
    let closing = CancellationToken::new();
    let guard = closing.clone().drop_guard();
    context.tasks.spawn_critical("routers", async move {
        // However this ends, nobody waits for it any more.
        let _guard = guard;
        if let Some(_turn) = draining.run_until_cancelled(takeover.turn()).await {
            site.run(inherited, &takeover, &draining, moment).await;
        }
    });
    Ok(closing)
}

fn neighbors(
    config: &BgpConfig,
    lines: &Connections,
    reports: &Reports,
    context: &Context,
) -> Result<Vec<Neighbor>, ConfigError> {
    let sessions = Sessions::default();
    context.metrics.register(|registry| sessions.register(registry));
    let mut neighbors = Vec::new();
    for (neighbor, password) in config.neighbors()? {
        let address = neighbor.address.to_canonical();
        let pair = Pair {
            own_asn: config.asn,
            own_id: config.router_id,
            hold_time_s: config.hold_time_s,
            router: (address, PORT).into(),
            router_asn: neighbor.asn,
            password,
        };
        let standing = SessionStatus::new(address, reports.clone(), sessions.clone());
        neighbors.push(Neighbor::new(pair, lines.clone(), standing));
    }
    Ok(neighbors)
}

impl Site {
    /// Works until the process drains. Then it leaves everything to the next process, or has the routers send the clients elsewhere.
    async fn run(
        mut self,
        inherited: BTreeMap<IpAddr, TcpStream>,
        takeover: &Takeover,
        draining: &CancellationToken,
        moment: Duration,
    ) {
        let (routes, known) = watch::channel(self.resume(inherited));
        let mut neighbors = mem::take(&mut self.neighbors);
        let (lines, mut preparations) = (self.lines.clone(), takeover.preparations());
        let given = async {
            while let Some(preparation) = preparations.recv().await {
                lines.give();
                drop(preparation);
            }
            pending::<()>().await;
        };
        tokio::select! {
            () = draining.cancelled() => {}
            () = given => {}
            () = self.keep(&routes) => {}
            () = speak(&mut neighbors, &known) => {}
        }
        if takeover.is_followed() {
            let known = known.borrow().clone();
            let sessions = neighbors.iter_mut().filter_map(|neighbor| neighbor.hand_over(&known)).collect();
            return self.notes.write(|note| note.sessions = sessions);
        }
        neighbors.iter_mut().for_each(Neighbor::end);
        if !neighbors.is_empty() && !known.borrow().is_empty() {
            sleep(moment).await;
        }
        self.loopback.keep(&Addresses::new(), false);
    }

    /// Goes on with the sessions of the old process. Returns the addresses that the routers know by them.
    fn resume(&mut self, mut inherited: BTreeMap<IpAddr, TcpStream>) -> Addresses {
        let mut sessions = self.notes.inherited().sessions;
        // What the routers were told is what is on loopback.
        let told = if sessions.is_empty() { Addresses::new() } else { lent().unwrap_or_default() };
        for neighbor in &mut self.neighbors {
            let router = neighbor.address();
            if let Some((stream, left)) = inherited.remove(&router).zip(sessions.remove(&router))
                && neighbor.resume(stream, left, &told)
            {
                tracing::info!(%router, "resumed a BGP session");
            }
        }
        // Those routers are not in the configuration any more.
        inherited.iter().for_each(|(router, stream)| shut(*router, stream));
        told
    }

    /// Has loopback have the addresses that are served, and tells of them whoever tells the routers.
    async fn keep(&mut self, routes: &watch::Sender<Addresses>) {
        let (mut news, mut ticks) = (self.reports.subscribe(), interval(LENT_AGAIN_EVERY));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut is_due = true;
        loop {
            let plan = Arc::clone(&self.plans.borrow_and_update());
            let served = self.served.by(&plan, &news.borrow_and_update());
            // Until the workers have said something, it is what the old process has served.
            let wanted = served.unwrap_or_else(|| routes.borrow().clone());
            self.loopback.keep(&wanted, is_due);
            let has = self.loopback.has();
            self.reports.shared_addresses(has.clone());
            routes.send_if_modified(|known| {
                let is_new = *known != has;
                *known = has;
                is_new
            });
            is_due = tokio::select! {
                // Without any more plans, the process is ending.
                changed = self.plans.changed() => if changed.is_err() { pending().await } else { false },
                _ = news.changed() => false,
                _ = ticks.tick() => true,
            };
        }
    }
}

/// Speaks with all routers at the same time.
async fn speak(neighbors: &mut [Neighbor], known: &watch::Receiver<Addresses>) {
    join_all(neighbors.iter_mut().map(|neighbor| neighbor.run(known.clone()))).await;
    // There are none.
    pending().await
}
