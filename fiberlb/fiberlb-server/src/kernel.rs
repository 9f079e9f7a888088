//! The kernel data path: the `fiberlb-xdp` program balances packets before they reach the proxy's sockets.
//!
//! It supplements the userspace path and never replaces it. The same listeners keep their sockets, which
//! receive every packet that the program does not handle. An error here therefore cannot fail a client, and
//! is reported in the listener's status. `service` selects the eligible listeners, `reconciler` writes the
//! plan and member health to the program's tables, and `next_hops` resolves routes to members.
//!
//! The program outlives a crash, and a stop while it has connections. It is unloaded once no listener and no
//! flow needs it. Only one process at a time writes its tables.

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

/// How often member health is copied to the kernel. For this long, a new client may still be sent to a member
/// that is down.
const SYNC_INTERVAL: Duration = Duration::from_millis(200);
/// The bpffs directory where programs and maps are pinned, so that they outlive the process.
const PIN_DIR: &str = "/sys/fs/bpf/fiberlb";

/// Starts the task that keeps the kernel data path in sync with `plans`. `node` is this node's name.
pub(crate) fn start(
    node: &str,
    mut plans: watch::Receiver<Arc<Plan>>,
    reports: &Reports,
    scoreboard: &Scoreboard,
    context: &Context,
) {
    let verdicts = Verdicts::default();
    context.metrics.register_unprefixed(|registry| registry.register_collector(Box::new(verdicts.clone())));
    // bpffs does not allow dots in names.
    let pin_dir = PathBuf::from(PIN_DIR).join(node.replace('.', "_"));
    let reconciler = KernelReconciler::new(pin_dir, reports.clone(), scoreboard.clone(), verdicts);
    let takeover = context.takeover.clone();
    let draining = context.shutdown.draining();
    context.tasks.spawn("packets", async move {
        let Some(_turn) = draining.run_until_cancelled(takeover.turn()).await else { return Ok(()) };
        let mut reconciler = reconciler;
        let mut ticks = interval(SYNC_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            let plan = Arc::clone(&plans.borrow_and_update());
            // Building a Maglev table takes a few milliseconds, so run the step on a blocking thread.
            let step = move || {
                let needs_ticks = reconciler.step(&plan);
                (reconciler, needs_ticks)
            };
            let needs_ticks;
            (reconciler, needs_ticks) = spawn_blocking(step).await?;
            let wakeup = async {
                tokio::select! {
                    // A closed channel means that the process is shutting down.
                    changed = plans.changed() => if changed.is_err() { pending().await },
                    _ = ticks.tick(), if needs_ticks => {}
                }
            };
            if draining.run_until_cancelled(wakeup).await.is_none() {
                break;
            }
        }
        if !takeover.is_superseded() {
            spawn_blocking(move || reconciler.shut_down()).await?;
        }
        Ok::<(), JoinError>(())
    });
}
