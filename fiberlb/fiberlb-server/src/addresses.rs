//! Addresses that outlive any machine, because another one has them as well, or takes them over.
//!
//! There are two ways, and each address pool has one of them. In `bgp`, all machines have an address, and tell their routers. All else here is
//! about addresses that **one machine at a time** has.
//!
//! The machines of such a pool tell each other ten times a second that they live, and what they have, by frames on the network of the
//! addresses: no router, no address and no database is needed for that. `election` decides, `reconciler` acts, `leases` settles what the machines
//! cannot find out by listening. All of them are ready to serve all the addresses at any time, so that an address works as soon as a machine
//! has it.
//!
//! # Strangers
//! Beats are not authenticated. Whoever can send frames on such a network can keep the machines from an address for as long as they go on with
//! it, which ARP allows them as well. Nothing that they send is kept for longer than `election` believes a beat.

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
use self::{
    handover::HandoverFile,
    leases::{LeaseTable, Leases},
    reconciler::AddressReconciler,
};
use crate::{
    config::Config,
    metadata::addresses::{Announcement, Floating},
    plan::Plan,
    reports::Reports,
};

/// Between two looks at what the other machines say.
const TICK: Duration = Duration::from_millis(50);
/// What ChainFire does not answer in this time is asked again.
const ANSWERED_WITHIN: Duration = Duration::from_secs(1);

/// Keeps the part of the plans' addresses that the machine of this name has. What this returns is cancelled when the process drains and the
/// addresses are elsewhere, so that no client comes to closed doors.
///
/// # Errors
/// The configuration of the registry can never work, or a password for a router cannot be read.
pub(crate) fn start(
    machine: &str,
    config: &Config,
    plans: watch::Receiver<Arc<Plan>>,
    reports: &Reports,
    context: &Context,
) -> Result<CancellationToken, StartError> {
    let (registry, notes) = (&config.registry, HandoverFile::new(context.takeover.clone()));
    let closing = bgp::start(machine, config, plans.clone(), reports, notes.clone(), context)?;
    let leases = if registry.is_on() {
        let credentials = context.tls.as_deref().map(Tls::client).unwrap_or_default();
        let client = photon_registry::client(registry.endpoints.clone(), &credentials, ANSWERED_WITHIN)?;
        Some(Leases::new(client, machine.to_owned()))
    } else {
        None
    };
    let (names, reports) = ((config.auth.cluster.clone(), machine.to_owned()), reports.clone());
    let (takeover, draining) = (context.takeover.clone(), context.shutdown.draining());
    context.tasks.spawn_critical("addresses", async move {
        // What the old process has is known when that has said its last.
        if draining.run_until_cancelled(takeover.alone()).await.is_some() {
            let reconciler = AddressReconciler::new(names, reports, notes);
            run(reconciler, leases, plans, takeover, draining).await;
        }
    });
    Ok(closing)
}

/// Keeps addresses until the process drains, and leaves them to the next process or the other machines.
async fn run(
    mut reconciler: AddressReconciler,
    mut leases: Option<Leases>,
    plans: watch::Receiver<Arc<Plan>>,
    takeover: Takeover,
    draining: CancellationToken,
) {
    let (disputed, disputes) = watch::channel(BTreeSet::new());
    let told = watch::Sender::new(LeaseTable::new());
    let claims = async {
        match &mut leases {
            Some(leases) => match leases.run(disputes, &told).await {},
            None => pending::<()>().await,
        }
    };
    tokio::select! {
        // The others would take an address of which nobody speaks for a moment.
        () = takeover.silent(&draining) => {}
        () = keep(&mut reconciler, plans, &disputed, told.subscribe()) => {}
        () = claims => {}
    }
    if takeover.is_followed() {
        return;
    }
    reconciler.leave_all();
    if let Some(leases) = leases {
        leases.end().await;
    }
}

/// Until there are no more plans.
async fn keep(
    reconciler: &mut AddressReconciler,
    mut plans: watch::Receiver<Arc<Plan>>,
    disputed: &watch::Sender<BTreeSet<IpAddr>>,
    told: watch::Receiver<LeaseTable>,
) {
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    plans.mark_changed();
    let mut is_needed = false;
    loop {
        tokio::select! {
            changed = plans.changed() => {
                if changed.is_err() {
                    return pending().await;
                }
                let plan = Arc::clone(&plans.borrow_and_update());
                // The empty plan at the beginning says nothing of the addresses that there are.
                if plan.version > Version::ABSENT {
                    let addresses = of_one_machine(&plan);
                    is_needed = !addresses.is_empty();
                    reconciler.follow(&addresses);
                }
            }
            _ = ticks.tick(), if is_needed => reconciler.tick(&told.borrow()),
        }
        let now = reconciler.disputed();
        disputed.send_if_modified(|before| {
            let is_new = *before != now;
            *before = now;
            is_new
        });
    }
}

/// The addresses that one machine at a time has.
fn of_one_machine(plan: &Plan) -> BTreeMap<IpAddr, Floating> {
    let floating = plan.addresses.iter().filter(|(_, floating)| floating.announcement == Announcement::Arp);
    floating.map(|(address, floating)| (*address, floating.clone())).collect()
}
