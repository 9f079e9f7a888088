//! Packet forwarding survives killed and replaced processes, a database outage, and the deletion of kernel
//! state.

mod damage;

use std::{fs, mem, time::Duration};

use anyhow::{Context as _, Result};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::time::sleep;

use super::{
    Run, print_note,
    testbed::{DATABASE, NetIdentity, PROJECT, Testbed, Traffic},
};
use crate::{
    isolated::Isolated,
    scenarios::balancing::{takeovers, wait_for_clean_exit},
    wait::wait_for,
};

/// The nodes between which the traffic flows.
const TRAFFIC_NODES: [usize; 2] = [0, 1];
/// The maximum delay before a kill. It covers times both before and after the process is ready.
const KILL_DELAY_MS_MAX: u64 = 1_500;
/// The time allowed for changes to work again once the database has restarted.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(10);
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug, Clone, Copy)]
struct FaultPlan {
    kills: usize,
    replacements: usize,
    /// How long the database is down.
    outage: Duration,
}

pub(in crate::scenarios) async fn forwarding_survives_kills_takeovers_and_outage(run: Run) -> Result<()> {
    let plan = FaultPlan { kills: 5, replacements: 2, outage: Duration::from_secs(2) };
    Isolated::start(move || run_faults(run, plan)).outcome().await
}

pub(in crate::scenarios) async fn forwarding_survives_fifty_kills_and_five_minute_outage(
    run: Run,
) -> Result<()> {
    let plan = FaultPlan { kills: 50, replacements: 10, outage: Duration::from_secs(300) };
    Isolated::start(move || run_faults(run, plan)).outcome().await
}

async fn run_faults(run: Run, plan: FaultPlan) -> Result<()> {
    let mut testbed = Testbed::start(&run.dir).await?;
    testbed.create_network(PROJECT, 1, "")?;
    let sender = testbed.add_guest(PROJECT, TRAFFIC_NODES[0], NetIdentity::new(1, 10), "")?;
    let receiver = testbed.add_guest(PROJECT, TRAFFIC_NODES[1], NetIdentity::new(1, 11), "")?;
    let other = testbed.add_guest(PROJECT, 2, NetIdentity::new(1, 12), "")?;
    let mut traffic = Traffic::start(&sender, &receiver).await?;

    let mut rng = StdRng::seed_from_u64(run.seed);
    for number in 0..plan.kills {
        let node = TRAFFIC_NODES[number % TRAFFIC_NODES.len()];
        sleep(Duration::from_millis(rng.random_range(0..KILL_DELAY_MS_MAX))).await;
        testbed.processes[node].kill_9()?;
        testbed.processes[node] = testbed.launch(node)?;
    }
    for node in TRAFFIC_NODES {
        testbed.wait_until_ready(node).await?;
    }
    traffic.ensure_no_loss().await.context("after processes were killed")?;

    for number in 0..plan.replacements {
        replace_process(&mut testbed, TRAFFIC_NODES[number % TRAFFIC_NODES.len()]).await?;
    }
    traffic.ensure_no_loss().await.context("after processes were replaced")?;
    for node in TRAFFIC_NODES {
        replace_layout(&mut testbed, node).await?;
    }
    traffic.ensure_no_loss().await.context("after the table layout changed")?;

    testbed.cloud.kill_9(DATABASE)?;
    sleep(plan.outage).await;
    for guest in [&sender, &other] {
        guest
            .connect(receiver.socket_addr(false, Traffic::PORT))
            .await
            .context("during the database outage")?;
    }
    traffic.ensure_no_loss().await.context("during the database outage")?;
    testbed.cloud.restart(DATABASE).await?;
    let update = async || testbed.photon("net update net-1 --description changed").ok();
    wait_for("network updates to work again", RECOVERY_TIMEOUT, update).await?;
    let new_guest = testbed
        .add_guest(PROJECT, TRAFFIC_NODES[0], NetIdentity::new(1, 13), "")
        .context("after the database outage")?;
    new_guest
        .connect(receiver.socket_addr(true, Traffic::PORT))
        .await
        .context("after the database outage")?;

    let repair_summary = damage::check_repairs(&testbed, TRAFFIC_NODES[0], &new_guest, &other).await?;
    traffic.ensure_no_loss().await.context("after another port's kernel state was deleted")?;
    print_note(&format!("{}; {repair_summary}", traffic.finish().await?));
    Ok(())
}

/// Starts a new process that takes over from a node's current one.
async fn replace_process(testbed: &mut Testbed, node: usize) -> Result<()> {
    let log = testbed.log(node);
    let before = takeovers(&log);
    let new = testbed.launch(node)?;
    let mut old = mem::replace(&mut testbed.processes[node], new);
    let has_taken_over = async || (takeovers(&log) > before).then_some(());
    let result = wait_for("the new process to take over", TAKEOVER_TIMEOUT, has_taken_over).await;
    result.with_context(|| old.log_tail())?;
    wait_for_clean_exit(&mut old).await?;
    testbed.wait_until_ready(node).await
}

/// Restarts a node's process so that it finds an attached program whose tables have an older format. It must
/// fill new tables before attaching its own program.
async fn replace_layout(testbed: &mut Testbed, node: usize) -> Result<()> {
    // A running process would notice the missing tables and recreate them.
    testbed.processes[node].kill_9()?;
    let current_dir = damage::pin_dir(node).join("rows-1");
    let old_dir = damage::pin_dir(node).join("rows-0");
    fs::rename(&current_dir, &old_dir)
        .with_context(|| format!("there are no tables in {}", current_dir.display()))?;
    testbed.processes[node] = testbed.launch(node)?;
    let are_gone = async || (current_dir.exists() && !old_dir.exists()).then_some(());
    wait_for("the old tables to be gone", TAKEOVER_TIMEOUT, are_gone).await?;
    testbed.wait_until_ready(node).await
}
