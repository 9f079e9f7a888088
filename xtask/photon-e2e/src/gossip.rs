//! `photon-e2e run gossip` compares failure detection in ChainFire (three servers and two agents) and Serf
//! (five agents). Each process has its own network namespace.
//!
//! Nodes are killed one at a time, and the time until the other four detect it is printed for both products.
//! The test also checks the registry's failure verdicts: a killed node gets one and loses it when it returns,
//! and a live node never gets one, even during brief pauses or packet loss.

mod chainfire;
mod serf;
mod swarm;

use std::{
    path::Path,
    process::ExitCode,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use clap::Args;

use self::{chainfire::ChainfireCluster, swarm::Swarm};
use crate::faults::network::{DropRule, End, Network, cut};

/// The number of nodes per product.
pub(super) const NODES: usize = 5;
/// How long each node is suspended.
const PAUSE_DURATION: Duration = Duration::from_secs(1);
const LOSS_DURATION: Duration = Duration::from_secs(30);
/// Applies to each direction.
const LOST_PERCENT: u8 = 5;

/// Options of the gossip test.
#[derive(Clone, Debug, Args)]
pub(crate) struct Options {
    /// Number of kills per product.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(1..=100))]
    rounds: u8,
    /// Fail if ChainFire's nodes take longer than this to detect a failure.
    #[arg(long, default_value_t = 2_000)]
    within_ms: u64,
}

/// The timings of one kill in each product.
#[derive(Debug)]
struct Round {
    victim: usize,
    chainfire: Duration,
    serf: Duration,
    verdict: Duration,
    lifted: Duration,
}

/// Runs the test and prints its progress. Logs are kept if it fails.
#[expect(clippy::print_stdout, reason = "the report is this command's result")]
pub(crate) async fn run(options: Options) -> Result<ExitCode> {
    let root = tempfile::Builder::new().prefix("photon-e2e-").tempdir()?;
    match compare(&options, root.path()).await {
        Ok(()) => {
            println!("PASS");
            Ok(ExitCode::SUCCESS)
        }
        Err(error) => {
            println!("FAIL {error:#}\nlogs are kept in {}", root.keep().display());
            Ok(ExitCode::FAILURE)
        }
    }
}

#[expect(clippy::print_stdout, reason = "the report is this command's result")]
async fn compare(options: &Options, dir: &Path) -> Result<()> {
    let network = Network::new(2 * NODES)?;
    let mut chainfire = ChainfireCluster::start(&network, dir).await.context("ChainFire")?;
    let mut serf = serf::start(&network, dir).await.context("Serf")?;
    println!("{:>6}  {:>9}  {:>9}  {:>9}  {:>9}", "victim", "ours", "serf", "verdict", "lifted");
    let mut slowest = Duration::ZERO;
    for round in 0..options.rounds {
        let round = kill_and_restart(usize::from(round) % NODES, &mut chainfire, &mut serf).await?;
        println!(
            "{:>6}  {:>6} ms  {:>6} ms  {:>6} ms  {:>6} ms",
            round.victim + 1,
            round.chainfire.as_millis(),
            round.serf.as_millis(),
            round.verdict.as_millis(),
            round.lifted.as_millis()
        );
        slowest = slowest.max(round.chainfire);
    }
    let hints = disturb(&mut chainfire).await?;
    println!(
        "no verdict while each was stopped for {PAUSE_DURATION:?} and at {LOST_PERCENT} % loss for {LOSS_DURATION:?}; {hints} hints"
    );
    ensure!(
        slowest <= Duration::from_millis(options.within_ms),
        "failure detection took {} ms",
        slowest.as_millis()
    );
    Ok(())
}

/// Kills and restarts node `victim`, first in ChainFire and then in Serf.
async fn kill_and_restart(
    victim: usize,
    chainfire: &mut ChainfireCluster,
    serf: &mut Swarm,
) -> Result<Round> {
    let killed_at = Instant::now();
    let chainfire_detection = chainfire.swarm.kill(victim).await.context("ChainFire")?;
    chainfire.wait_for_verdicts(&[victim]).await?;
    let verdict = killed_at.elapsed();
    let returned_at = Instant::now();
    chainfire.swarm.restart(victim).await.context("ChainFire")?;
    chainfire.wait_for_verdicts(&[]).await?;
    let lifted = returned_at.elapsed();
    let serf_detection = serf.kill(victim).await.context("Serf")?;
    serf.restart(victim).await.context("Serf")?;
    Ok(Round { victim, chainfire: chainfire_detection, serf: serf_detection, verdict, lifted })
}

/// Pauses nodes and drops packets, and checks that no verdict is committed. Returns the number of false
/// failure reports from gossip, which are allowed.
async fn disturb(chainfire: &mut ChainfireCluster) -> Result<usize> {
    let before = chainfire.swarm.failures()?;
    let verdicts = chainfire.committed_verdict_count()?;
    for node in 0..NODES {
        chainfire.swarm.stop_for(node, PAUSE_DURATION).await?;
        chainfire.ensure_no_verdicts(PAUSE_DURATION).await?;
    }
    let drops: Vec<_> = (0..NODES).flat_map(|from| (0..NODES).map(move |to| (from, to))).collect();
    let drops = drops.into_iter().filter(|(from, to)| from != to);
    let drops: Vec<_> = drops
        .map(|(from, to)| DropRule { from: End::Node(from), to: End::Node(to), percent: LOST_PERCENT })
        .collect();
    let packet_loss = cut(&drops)?;
    chainfire.ensure_no_verdicts(LOSS_DURATION).await?;
    ensure!(packet_loss.heal()? > 0, "no packet was lost");
    ensure!(chainfire.committed_verdict_count()? == verdicts, "a verdict was committed on a live node");
    Ok(chainfire.swarm.failures()? - before)
}
