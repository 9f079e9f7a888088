//! Replaces a lost node, and removes another while it is running.

use std::{
    fs,
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use futures::future::join_all;
use tokio::time::timeout;

use super::node::{Node, NodeRole, Nodes, READY_TIMEOUT, ZONE, watch};
use crate::{
    budget,
    isolated::Isolated,
    process::output,
    scenarios::{Run, print_note},
    wait::wait_for,
};

/// The roles of `m2` to `m5`. `m2` joins while `m1` is the only voter.
const ROLES: [NodeRole; 4] = [NodeRole::Worker, NodeRole::Voter, NodeRole::Voter, NodeRole::Worker];
/// The voters on which operator commands run.
const OPERATORS: [usize; 2] = [2, 3];
const FIFTH: usize = 4;
const SIXTH: usize = 5;
const REVOCATION_TIMEOUT: Duration = Duration::from_secs(5);
/// Short enough for certificates to be renewed during the membership changes.
const LIFETIME: Duration = Duration::from_secs(45);

/// A five-node cloud loses its bootstrap node. DNS queries and edits keep working, and a sixth node replaces
/// it.
pub(in crate::scenarios) async fn bootstrap_node_is_replaced_with_two_commands(run: Run) -> Result<()> {
    Isolated::start(move || replace_bootstrap_node(run.dir, &[])).outcome().await
}

/// Kills and restarts each of the other nodes before replacing the bootstrap node.
pub(in crate::scenarios) async fn cloud_survives_loss_of_any_of_five_nodes(run: Run) -> Result<()> {
    Isolated::start(move || replace_bootstrap_node(run.dir, &[1, 2, 3, 4])).outcome().await
}

async fn replace_bootstrap_node(dir: PathBuf, victims: &[usize]) -> Result<()> {
    let mut nodes = Nodes::new(&dir, 6, Some(LIFETIME))?;
    let started = Instant::now();
    nodes.bootstrap().await?;
    for (slot, role) in (1..).zip(ROLES) {
        nodes.join(slot, role, 0).await?;
    }
    let [operator, fallback] = OPERATORS;
    nodes[operator].wait_until_ready(5, 3).await?;
    nodes[operator].photon(&["dns", "zone", "create", ZONE])?;
    nodes.publish("www", operator).await?;
    for &slot in victims {
        kill_and_check_survivors(&mut nodes, slot, if slot == operator { fallback } else { operator })
            .await?;
        nodes[slot].up(&[]).await?;
        nodes[operator].wait_until_ready(5, 3).await?;
    }
    store_and_drain(&nodes[operator])?;

    kill_and_check_survivors(&mut nodes, 0, operator).await?;
    nodes[operator].expect_failure(&["node", "remove", "m4"], "first start or remove m1")?;
    nodes[operator].expect_failure(&["node", "promote", "m2"], "its join token was made without --voter")?;
    nodes.join(SIXTH, NodeRole::Voter, operator).await?;
    nodes[operator].photon(&["node", "remove", "m1"])?;
    let voters = nodes[operator].voters()?;
    ensure!(voters == ["m3", "m4", "m6"], "unexpected voters: {voters:?}");
    // Operator commands also work on the new voter.
    nodes[SIXTH].wait_until_ready(5, 3).await?;
    nodes.publish("replaced", SIXTH).await?;
    print_note(&format!(
        "five nodes were started, and one was lost and replaced, in {} s",
        started.elapsed().as_secs()
    ));
    ensure!(!nodes[1].pki("ca.key").exists(), "a worker has the CA key");

    remove_running(&mut nodes, operator).await?;
    nodes.shut_down().await
}

/// Kills a node. The others must keep serving DNS, and accept a change as soon as leaders are elected.
async fn kill_and_check_survivors(nodes: &mut Nodes, slot: usize, operator: usize) -> Result<()> {
    nodes[slot].kill().await?;
    let killed_at = Instant::now();
    let unresponsive =
        nodes[..SIXTH].iter().enumerate().find(|(other, node)| *other != slot && !node.resolves("www"));
    ensure!(unresponsive.is_none(), "m{} does not answer", unresponsive.map_or(0, |(other, _)| other + 1));
    nodes.publish(&format!("without-{slot}"), operator).await?;
    let elapsed_s = killed_at.elapsed().as_secs_f64();
    print_note(&format!(
        "{elapsed_s:.1} s after {} was killed, all others had a new record",
        nodes[slot].name
    ));
    Ok(())
}

/// Stores an object, then drains the fifth node.
fn store_and_drain(operator: &Node) -> Result<()> {
    let file = operator.dir.join("sent");
    fs::write(&file, object())?;
    operator.photon(&["storage", "bucket", "create", "kept"])?;
    operator.photon(&["storage", "object", "put", &file.display().to_string(), "kept/object"])?;
    let stdout = operator.photon(&["node", "drain", "m5"])?;
    ensure!(stdout.contains("photon storage disk remove") && stdout.contains("m5 is empty"), "{stdout}");
    Ok(())
}

fn object() -> Vec<u8> {
    vec![7; 1 << 20]
}

/// Removes a node that keeps running. Every voter must reject it, and the stored object must stay readable.
async fn remove_running(nodes: &mut Nodes, operator: usize) -> Result<()> {
    let removed = &nodes[FIFTH];
    let voters = [OPERATORS[0], OPERATORS[1], SIXTH].map(|slot| &nodes[slot]);
    let mut watches = Vec::new();
    for voter in voters {
        watches.push(watch(removed.connect_to_chainfire(voter).await?, "nothing").await?);
    }
    let mut command = nodes[operator].command(&["node", "remove", "m5"])?;
    let start = Instant::now();
    let removal = tokio::task::spawn_blocking(move || output(&mut command));
    let disconnects = watches.iter_mut().map(async |watch| while let Ok(Some(_)) = watch.message().await {});
    ensure!(
        timeout(budget::deadline(REVOCATION_TIMEOUT), join_all(disconnects)).await.is_ok(),
        "a connection of a removed node stays open"
    );
    // Workers learn of the removal from a voter.
    let is_dropped =
        async || (!fs::read_to_string(nodes[1].pki("machines.toml")).ok()?.contains("\"m5\"")).then_some(());
    wait_for(
        "a worker to drop the removed node",
        REVOCATION_TIMEOUT.saturating_sub(start.elapsed()),
        is_dropped,
    )
    .await?;
    print_note(&format!(
        "a removed node was refused everywhere after {:.1} s",
        start.elapsed().as_secs_f64()
    ));
    let reconnect = timeout(READY_TIMEOUT, async {
        watch(removed.connect_to_chainfire(voters[0]).await?, "nothing").await
    })
    .await?;
    ensure!(reconnect.is_err(), "a removed node was able to reconnect");
    removal.await??;

    nodes[FIFTH].kill().await?;
    let file = nodes[operator].dir.join("got");
    nodes[operator].photon(&["storage", "object", "get", "kept/object", &file.display().to_string()])?;
    ensure!(fs::read(&file)? == object(), "the object differs from the upload");
    nodes.publish("removed", operator).await
}
