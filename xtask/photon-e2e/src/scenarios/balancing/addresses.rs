//! Failover of a load balancer's address when the node that holds it dies. Each node is a network namespace
//! on a bridge, and the clients use the bridge's own address.
//!
//! The nodes first load their configuration in a shared namespace, then restart in separate ones without a
//! database. Only the protocol between them decides which one holds the address.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use tokio::time::timeout;

use super::{Member, NAME, Run, clients::request_member_name, print_note};
use crate::{
    budget,
    cloud::{Cloud, Layout, binary},
    faults::network::{End, Network, address},
    isolated::Isolated,
    ports,
    process::{Process, output},
    s3::Connection,
    wait::wait_for,
};

const NODES: usize = 3;
const RANGE: &str = "10.213.0.200-10.213.0.202";
const ADDRESS: &str = "10.213.0.200";
/// Measured from the node's death.
const FAILOVER_BUDGET: Duration = Duration::from_secs(1);
/// A starting node waits briefly for the database before it uses its checkpoint.
const START_TIMEOUT: Duration = Duration::from_secs(20);
/// A response takes about a millisecond, so probes sent to a dead node can be abandoned quickly.
const PROBE_TIMEOUT: Duration = Duration::from_millis(100);
/// For requests that must succeed even on a busy host.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to check that the address does not move.
const OBSERVATION_PERIOD: Duration = Duration::from_secs(2);
/// The message that a node logs when it starts without the database.
const CHECKPOINT_MESSAGE: &str = "load is balanced from the checkpoint";

/// A FiberLB process in its own namespace.
struct Node {
    slot: usize,
    log: PathBuf,
    process: Process,
}

/// Kills the holder's process, and then the next holder's process and link. A returning node must not reclaim
/// the address.
pub(in crate::scenarios) async fn address_fails_over_within_a_second(run: Run) -> Result<()> {
    Isolated::start(move || fail_nodes(run.dir)).outcome().await
}

async fn fail_nodes(dir: PathBuf) -> Result<()> {
    let network = Network::new(NODES)?;
    let layout = Layout { dns: false, balancers: NODES, ..Layout::default() };
    let mut cloud = Cloud::start(&dir, layout).await?;
    let member_address = format!("{}:{}", address(End::Clients), ports::free(1)?[0]);
    let member = Member::start(&dir, "one", member_address).await?;
    let pool = ["lb", "address-pool", "create", "office", "--range", RANGE, "--interface", "eth0"];
    cloud.photon(&pool)?;
    let member_flags = ["--member", &member.address, "--check", "none"];
    cloud.photon(
        &[&["lb", "create", NAME, "--address-pool", "office", "--listen", "80"], &member_flags[..]].concat(),
    )?;
    // The first process is the database.
    (1..=NODES).try_for_each(|number| cloud.stop_node(number))?;

    let start = |slot| start(&cloud, &network, &dir, slot);
    let mut nodes = (0..NODES).map(start).collect::<Result<Vec<_>>>()?;
    wait_for("the address to be served", START_TIMEOUT, is_served).await?;

    let mut first = take_holder(&network, &mut nodes)?;
    first.process.kill_9()?;
    let process_failover = measure_failover().await.context("after a process was killed")?;
    let slot = first.slot;
    nodes.push(start(slot)?);
    ensure_no_preemption(&network, &nodes).await?;

    let mut second = take_holder(&network, &mut nodes)?;
    ensure!(second.slot != slot, "the restarted node reclaimed the address");
    output(Command::new("ip").args(["link", "set", &format!("node{}", second.slot), "down"]))?;
    second.process.kill_9()?;
    let node_failover = measure_failover().await.context("after a node was lost")?;
    for node in &mut nodes {
        let status = node.process.terminate()?;
        ensure!(status.success(), "a node exited with {status}: {}", node.process.log_tail());
        ensure!(!has_address(&network, node.slot)?, "a stopped node still has the address");
    }
    print_note(&format!(
        "served again {} ms after a process was killed, and {} ms after a node was lost",
        process_failover.as_millis(),
        node_failover.as_millis()
    ));
    Ok(())
}

fn start(cloud: &Cloud, network: &Network, dir: &Path, slot: usize) -> Result<Node> {
    let [nsenter, namespace] = network.wrapper(slot)?;
    let fiberlb = binary("fiberlb")?.display().to_string();
    let config = cloud.balancer_config(slot).display().to_string();
    let args = [namespace.as_str(), &fiberlb, "serve", "--config", &config];
    let log = dir.join(format!("machine-{slot}.log"));
    Ok(Node { slot, process: Process::start(&nsenter, &args, &log)?, log })
}

fn has_address(network: &Network, slot: usize) -> Result<bool> {
    let [nsenter, namespace] = network.wrapper(slot)?;
    let addresses =
        output(Command::new(nsenter).arg(namespace).args(["ip", "-o", "address", "show", "dev", "eth0"]))?;
    Ok(addresses.contains(&format!("{ADDRESS}/")))
}

/// Removes the node that holds the address from `nodes` and returns it.
fn take_holder(network: &Network, nodes: &mut Vec<Node>) -> Result<Node> {
    for index in 0..nodes.len() {
        if has_address(network, nodes[index].slot)? {
            return Ok(nodes.remove(index));
        }
    }
    anyhow::bail!("no node has the address")
}

/// Whether a new connection gets a prompt response.
async fn is_served() -> Option<()> {
    responds_within(PROBE_TIMEOUT).await
}

async fn responds_within(time_limit: Duration) -> Option<()> {
    let request = async {
        let mut connection = Connection::open(&format!("{ADDRESS}:80")).await?;
        request_member_name(&mut connection).await
    };
    timeout(time_limit, request).await.ok()?.ok().map(drop)
}

/// Returns the time until the address is served again.
async fn measure_failover() -> Result<Duration> {
    let died_at = Instant::now();
    wait_for("the address to be served again", START_TIMEOUT, is_served).await?;
    let elapsed = died_at.elapsed();
    budget::time("failover", elapsed, FAILOVER_BUDGET)?;
    Ok(elapsed)
}

/// Checks that the return of the last node in `nodes` neither disturbs clients nor moves the address.
async fn ensure_no_preemption(network: &Network, nodes: &[Node]) -> Result<()> {
    let restarted = nodes.last().context("there is no node")?;
    let starts =
        || fs::read_to_string(&restarted.log).unwrap_or_default().matches(CHECKPOINT_MESSAGE).count();
    let is_back = async || (starts() > 1).then_some(());
    wait_for("the node to return", START_TIMEOUT, is_back).await?;
    let started = Instant::now();
    while started.elapsed() < OBSERVATION_PERIOD {
        responds_within(REQUEST_TIMEOUT).await.context("a request failed after a node restarted")?;
    }
    ensure!(!has_address(network, restarted.slot)?, "the restarted node reclaimed the address");
    Ok(())
}
