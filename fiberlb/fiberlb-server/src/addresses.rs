//! Virtual IP addresses that survive the loss of a node, through anycast or failover.
//!
//! Each address pool uses one of two modes. With `bgp`, all nodes hold an address and advertise it to their
//! routers. The rest of this module handles addresses that **one node at a time** holds.
//!
//! The nodes of such a pool exchange heartbeats ten times a second, listing the addresses that they hold.
//! These are Ethernet frames on the addresses' own network, so they need no router, IP address or database.
//! `election` decides, `reconciler` acts, and `leases` resolves conflicts that heartbeats cannot. Every node
//! is always ready to serve every address, so an address works as soon as a node takes it.
//!
//! # Security
//! Heartbeats are not authenticated. An attacker who can send frames on the network can keep the nodes from
//! holding an address for as long as the attack lasts, which ARP spoofing also allows. No received state
//! outlives the heartbeat timeout in `election`.

mod bgp;
mod election;
mod handover;
mod heartbeat;
mod leases;
mod link;
mod netlink;
mod reconciler;

use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

use metadata_store::Version;
use photon_runtime::{Context, StartError, Takeover, Tls};
use tokio::{
    sync::watch,
    time::{MissedTickBehavior, interval},
};
use tokio_util::sync::CancellationToken;

pub use self::bgp::{BgpConfig, NeighborConfig};
pub(crate) use self::election::successor;
use self::{
    handover::HandoverFile,
    leases::{LeaseTable, Leases},
    reconciler::AddressReconciler,
};
use crate::{
    config::Config,
    metadata::addresses::{Announcement, FloatingAddress},
    plan::Plan,
    reports::Reports,
};

/// The interval between election steps.
const TICK: Duration = Duration::from_millis(50);
/// The timeout of a ChainFire request, after which it is retried.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Starts managing this node's share of the plan's addresses. The returned token is cancelled once the
/// process is draining and traffic has moved elsewhere, so that the listeners can close without refusing
/// clients.
///
/// Fails if the registry configuration is invalid or a router's password cannot be read.
pub(crate) fn start(
    node: &str,
    config: &Config,
    plans: watch::Receiver<Arc<Plan>>,
    reports: &Reports,
    context: &Context,
) -> Result<CancellationToken, StartError> {
    // Inherited addresses need their interfaces with the first plan.
    reports.refresh_node_addresses();
    let registry = &config.registry;
    let handover = HandoverFile::new(context.takeover.clone());
    let closing = bgp::start(node, config, plans.clone(), reports, handover.clone(), context)?;
    let leases = if registry.is_on() {
        let credentials = context.tls.as_deref().map(Tls::client).unwrap_or_default();
        let client = photon_registry::client(registry.endpoints.clone(), &credentials, REQUEST_TIMEOUT)?;
        Some(Leases::new(client, node.to_owned()))
    } else {
        None
    };
    let names = (config.auth.cluster.clone(), node.to_owned());
    let reports = reports.clone();
    let takeover = context.takeover.clone();
    let draining = context.shutdown.draining();
    context.tasks.spawn_critical("addresses", async move {
        // The old process's addresses are only known once it has written its final handover state.
        if draining.run_until_cancelled(takeover.control_acquired()).await.is_some() {
            let reconciler = AddressReconciler::new(names, reports, handover);
            run(reconciler, leases, plans, takeover, draining).await;
        }
    });
    Ok(closing)
}

/// Manages the addresses until the process drains, then leaves them to the successor process or to the other
/// nodes.
async fn run(
    mut reconciler: AddressReconciler,
    mut leases: Option<Leases>,
    plans: watch::Receiver<Arc<Plan>>,
    takeover: Takeover,
    draining: CancellationToken,
) {
    let (disputed, disputes) = watch::channel(BTreeSet::new());
    let lease_table = watch::Sender::new(LeaseTable::new());
    let claims = async {
        match &mut leases {
            Some(leases) => match leases.run(disputes, &lease_table).await {},
            None => pending::<()>().await,
        }
    };
    tokio::select! {
        // Keep sending heartbeats until the handover: after even a short gap, other nodes would take the
        // addresses.
        () = takeover.control_released(&draining) => {}
        () = reconcile(&mut reconciler, plans, &disputed, lease_table.subscribe()) => {}
        () = claims => {}
    }
    if takeover.is_superseded() {
        return;
    }
    reconciler.release_all();
    if let Some(leases) = leases {
        leases.end().await;
    }
}

/// Applies plan changes and runs election steps. Goes idle once the plan channel closes.
async fn reconcile(
    reconciler: &mut AddressReconciler,
    mut plans: watch::Receiver<Arc<Plan>>,
    disputed: &watch::Sender<BTreeSet<IpAddr>>,
    lease_table: watch::Receiver<LeaseTable>,
) {
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    plans.mark_changed();
    let mut has_addresses = false;
    loop {
        tokio::select! {
            changed = plans.changed() => {
                if changed.is_err() {
                    return pending().await;
                }
                let plan = Arc::clone(&plans.borrow_and_update());
                // Ignore the empty initial plan, which does not reflect the stored addresses.
                if plan.version > Version::ABSENT {
                    let addresses = failover_addresses(&plan);
                    has_addresses = !addresses.is_empty();
                    reconciler.set_addresses(&addresses);
                }
            }
            _ = ticks.tick(), if has_addresses => reconciler.tick(&lease_table.borrow()),
        }
        let current = reconciler.disputed();
        disputed.send_if_modified(|published| {
            let is_new = *published != current;
            *published = current;
            is_new
        });
    }
}

/// The addresses that one node at a time holds.
fn failover_addresses(plan: &Plan) -> BTreeMap<IpAddr, FloatingAddress> {
    let floating = plan.addresses.iter().filter(|(_, floating)| floating.announcement == Announcement::Arp);
    floating.map(|(address, floating)| (*address, floating.clone())).collect()
}
