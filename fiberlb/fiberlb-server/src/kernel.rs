//! Packets that the kernel balances before they reach our sockets, by the program of `fiberlb-xdp`.
//!
//! This path is beside the ordinary one and never in its place: the same listeners have their sockets as well, and get whatever the program
//! does not do. So nothing here can fail a client, and what goes wrong is told of as a remark on the listener. `service` says which listeners
//! can have it; `reconciler` writes down for the program what the plan and the checks of members say; `ways` knows how members are reached.
//!
//! The program goes on when the process ends. Only one process at a time writes its tables.

mod next_hops;
mod reconciler;
mod service;
mod verdicts;

use std::{future::pending, path::PathBuf, sync::Arc, time::Duration};

use photon_runtime::Context;
use tokio::{
    sync::watch,
    task::{JoinError, spawn_blocking},
    time::{MissedTickBehavior, interval},
};

use self::{reconciler::KernelReconciler, verdicts::Verdicts};
use crate::{plan::Plan, reports::Reports, workers::Scoreboard};

/// Between two looks at how members are. So long a new client may still get one that is down.
const TICK: Duration = Duration::from_millis(200);
/// Where the kernel keeps programs and tables that outlive processes.
const PINS: &str = "/sys/fs/bpf/fiberlb";

/// Has the kernel balance the packets of the plans' listeners that want it. `machine` is the name of this machine.
pub(crate) fn start(
    machine: &str,
    mut plans: watch::Receiver<Arc<Plan>>,
    reports: &Reports,
    board: &Scoreboard,
    context: &Context,
) {
    let verdicts = Verdicts::default();
    context.metrics.register_unprefixed(|registry| registry.register_collector(Box::new(verdicts.clone())));
    // The kernel takes no dots in these names.
    let folder = PathBuf::from(PINS).join(machine.replace('.', "_"));
    let reconciler = KernelReconciler::new(folder, reports.clone(), board.clone(), verdicts);
    let (takeover, draining) = (context.takeover.clone(), context.shutdown.draining());
    context.tasks.spawn("packets", async move {
        let Some(_turn) = draining.run_until_cancelled(takeover.turn()).await else { return Ok(()) };
        let (mut reconciler, mut ticks) = (reconciler, interval(TICK));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            let plan = Arc::clone(&plans.borrow_and_update());
            // Tables of Maglev take some milliseconds each.
            let step = move || {
                let is_needed = reconciler.step(&plan);
                (reconciler, is_needed)
            };
            let is_needed;
            (reconciler, is_needed) = spawn_blocking(step).await?;
            let woken = async {
                tokio::select! {
                    // Without any more plans, the process is ending.
                    changed = plans.changed() => if changed.is_err() { pending().await },
                    _ = ticks.tick(), if is_needed => {}
                }
            };
            if draining.run_until_cancelled(woken).await.is_none() {
                break;
            }
        }
        if !takeover.is_followed() {
            spawn_blocking(move || reconciler.end()).await?;
        }
        Ok::<(), JoinError>(())
    });
}
