//! A deterministic simulation that runs FlareDB's replicas under faults derived from one seed, and checks
//! that no data is lost.
//!
//! The **real** components are the state machine (flaredb-engine over RocksDB) and the Raft host
//! (flaredb-raft: openraft, the log store over raft-engine, the state-machine host, checkpoints, snapshots,
//! membership, read index, and the transport's client and service with their protobuf messages).
//!
//! The **simulated** components are:
//! - *time*: each node has a current-thread runtime whose paused clock the simulation advances; all nodes run
//!   on one thread;
//! - *randomness*: `getrandom` is derived from the seed (hash maps, election timeouts, wake order);
//! - *threads*: the log writer is a task and blocking calls run inline; RocksDB's background flushes and
//!   compactions are either awaited or have no observable effect;
//! - *the log's disk*: held in memory; a power cut loses some or all unsynced writes;
//! - *RocksDB's disk*: a tmpfs directory; a crash keeps RocksDB's files and loses its memtables;
//! - *the network*: gRPC calls and streams, without HTTP/2 and TCP between client and service;
//! - *the server's API and the client library*: minimal versions, see `frontend` and `client`.
//!
//! The injected faults are:
//! - *nodes*: power cuts, kills, graceful restarts, pauses, clock drift, crashes between the steps of a
//!   snapshot installation, and a member that stays down;
//! - *network*: one-way and two-way partitions, and lost, delayed and duplicated messages;
//! - *disks*: slow writes, replacement by an empty disk, a bad sector in the log of one node at a time, and
//!   failed syncs, which tear the last write and terminate the process, possibly on all nodes at once;
//! - *operations*: leadership transfers, checkpoints that purge entries a follower still needs, membership
//!   changes, and an upgrade to the newest storage format.
//!
//! At the end of a run, all faults stop and all nodes lose power once more. Within a bounded time, a write
//! must then succeed and all members must converge. Some runs restore a mid-run backup into a new cluster
//! whose clients have seen newer revisions (`restore`). Some also lose their leader while syncs are slow, and
//! must elect and keep another (`slow_syncs`).
//!
//! Runs with an even seed also write records that expire, under clocks that jump (`expiry`).
//!
//! `checker` and `world` verify the invariants throughout the run: log matching, leader completeness, state
//! machine order, and purged ≤ flushed ≤ applied ≤ committed. `durable` verifies that a write is on a quorum
//! of disks when it is acknowledged. `oracle` compares the responses that clients received with the final
//! revisions.

mod checker;
mod client;
mod disk;
mod durable;
mod entropy;
mod expiry;
mod frontend;
mod history;
mod host;
mod nemesis;
mod net;
mod oracle;
mod planted;
mod power_cut;
mod recording;
mod replica;
mod restore;
mod rng;
mod run;
mod seeds;
mod slow_syncs;
mod trace;
mod wire;
mod world;

use std::{io::Write as _, path::PathBuf, process::ExitCode};

use anyhow::Result;
use clap::{Args, Parser, Subcommand, ValueEnum as _};

use crate::{
    planted::Bug,
    seeds::{Plan, SeedResult},
};

/// Simulates FlareDB's replicas under faults, deterministically from a seed.
#[derive(Debug, Parser)]
#[command(
    after_help = "Examples:\n  flaredb-sim --seeds 300\n  flaredb-sim --seeds 200 --plant all\n  flaredb-sim one --seed 17 --verbose"
)]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    batch: BatchArgs,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Runs one seed and prints the result.
    One(SingleSeedArgs),
    /// Simulates power cuts at arbitrary bytes of a Raft log's writes, and checks that the log recovers.
    PowerCut(PowerCutArgs),
}

#[derive(Debug, Args)]
struct SingleSeedArgs {
    /// The seed.
    #[arg(long)]
    seed: u64,
    /// Enables a planted bug.
    #[arg(long)]
    plant: Option<Bug>,
    /// An empty directory for the nodes' data; defaults to a temporary one.
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Prints the full event trace.
    #[arg(long)]
    verbose: bool,
}

#[derive(Debug, Args)]
struct PowerCutArgs {
    /// The number of power cuts to simulate.
    #[arg(long, default_value_t = 10_000)]
    points: u64,
    /// The seed for the workload and the cut points.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Enables a planted bug.
    #[arg(long)]
    plant: Option<Bug>,
}

#[derive(Debug, Args)]
struct BatchArgs {
    /// The number of seeds to run.
    #[arg(long, default_value_t = 300)]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// Enables a planted bug, which the simulation must find; `all` enables each in turn.
    #[arg(long)]
    plant: Option<String>,
    /// The number of parallel runs; defaults to the number of CPUs.
    #[arg(long)]
    jobs: Option<usize>,
}

fn print_line(line: impl std::fmt::Display) {
    // Ignore write errors, because the reader may have closed the pipe.
    let _closed = writeln!(std::io::stdout(), "{line}");
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    let result = match (&cli.command, cli.batch.plant.as_deref()) {
        (Some(Command::One(args)), _) => run_single_seed(args),
        (Some(Command::PowerCut(args)), _) => cut_power(args),
        (None, None) => run_seeds(&cli.batch),
        (None, Some(name)) => find_planted(&cli.batch, name),
    };
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            print_line(format_args!("flaredb-sim: {error:#}"));
            ExitCode::FAILURE
        }
    }
}

fn run_single_seed(args: &SingleSeedArgs) -> Result<bool> {
    if let Some(bug) = args.plant {
        planted::plant(bug)?;
    }
    let temp_dir = tempfile::tempdir_in(run::scratch_dir())?;
    let dir = args.dir.as_deref().unwrap_or_else(|| temp_dir.path());
    let verdict = run::simulate(args.seed, dir, args.verbose)?;
    if args.verbose {
        verdict.lines.iter().for_each(print_line);
    }
    let seed = args.seed;
    let trace = verdict.trace;
    let events = verdict.events;
    print_line(format_args!("seed {seed}: trace {trace:016x} of {events} events"));
    print_line(format_args!("counts {}", verdict.counts.map(|count| count.to_string()).join(" ")));
    for finding in &verdict.findings {
        print_line(format_args!("found: {finding}"));
    }
    Ok(verdict.findings.is_empty())
}

fn cpu_count() -> usize {
    std::thread::available_parallelism().map_or(1, std::num::NonZero::get)
}

fn cut_power(args: &PowerCutArgs) -> Result<bool> {
    if let Some(bug) = args.plant {
        planted::plant(bug)?;
    }
    let report = power_cut::run(args.points, args.seed, cpu_count())?;
    let power_cut::PowerCutReport { points, steps, syncs, acknowledged, findings } = &report;
    findings.iter().take(20).for_each(print_line);
    print_line(format_args!(
        "{points} cuts in {steps} steps with {syncs} syncs and {acknowledged} acknowledged entries: {} failed",
        findings.len()
    ));
    Ok(findings.is_empty())
}

impl BatchArgs {
    fn plan(&self, bug: Option<Bug>) -> Plan {
        Plan {
            seeds: self.from..self.from.saturating_add(self.seeds),
            bug,
            jobs: self.jobs.unwrap_or_else(cpu_count),
            stop_on_failure: bug.is_some(),
        }
    }
}

fn run_seeds(args: &BatchArgs) -> Result<bool> {
    let started_at = std::time::Instant::now();
    let results = seeds::run_all(&args.plan(None), |result| {
        if let Some(finding) = result.findings.first() {
            print_line(format_args!("seed {} failed: {finding}", result.seed));
        }
    })?;
    let total = |index: usize| results.iter().map(|result| result.counts[index]).sum::<u64>();
    let simulated_secs = total(3) / 1000;
    let wall_secs = started_at.elapsed().as_secs();
    print_line(format_args!(
        "{} operations, {} revisions, {} faults, {} leaders, {} snapshots installed, {} memberships in {simulated_secs} \
         simulated s, {wall_secs} s",
        total(0),
        total(1),
        total(2),
        total(4),
        total(5),
        total(6),
    ));
    let failed_count = results.iter().filter(|result| !result.findings.is_empty()).count();
    print_line(format_args!("{} passed, {failed_count} failed", results.len() - failed_count));
    Ok(failed_count == 0)
}

/// Enables the named planted bugs one at a time. Returns true if the simulation finds all of them.
fn find_planted(args: &BatchArgs, name: &str) -> Result<bool> {
    planted::check_feature_enabled()?;
    let bugs = match name {
        "all" => Bug::value_variants().to_vec(),
        name => vec![Bug::from_str(name, false).map_err(anyhow::Error::msg)?],
    };
    let mut missed_count = 0;
    for bug in bugs {
        let results = seeds::run_all(&args.plan(Some(bug)), |_| {})?;
        let failure = results.iter().find(|result| !result.findings.is_empty());
        missed_count += usize::from(failure.is_none());
        match failure {
            Some(SeedResult { seed, findings, .. }) => {
                let first = findings.first().map_or("", String::as_str);
                print_line(format_args!("{:<24} found at seed {seed}: {first}", bug.name()));
            }
            None => print_line(format_args!("{:<24} NOT FOUND in {} seeds", bug.name(), args.seeds)),
        }
    }
    print_line(format_args!("{missed_count} planted bugs were not found"));
    Ok(missed_count == 0)
}
