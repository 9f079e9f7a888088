//! Fault injection tests, such as `photon-e2e run flaredb`. A replicated store runs under load in an isolated
//! network while faults are injected, and the recorded history is checked afterwards.
//!
//! A run is valid only if every fault is proved to have taken effect. It passes only if the checkers accept
//! the history, no acknowledged write is lost, and all replicas are identical.

mod cell;
mod check;
mod cluster;
mod embedded;
mod flaredb;
mod history;
mod load;
mod nemesis;
pub(crate) mod network;
mod options;
mod services;
mod subject;
mod sync_block;
mod v3;
mod verdict;

use std::{
    fmt::Write as _,
    ops::Range,
    path::{Path, PathBuf},
    process::ExitCode,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};

pub(crate) use self::{
    cell::Cell,
    network::{PortCut, enter},
    options::{Options, V3Options},
};
use self::{
    cell::{attribute_violations, cells},
    cluster::{Cluster, DiskKind},
    flaredb::Flaredb,
    nemesis::{Fault, Nemesis, fault_name},
    services::Services,
    subject::{Load as _, Subject},
    v3::{Chainfire, Etcd, V3},
};
use crate::isolated::Isolated;

/// In runs of at least this many seconds, the first fault of each kind lasts for its maximum duration.
const LONG_RUN_S: u64 = 150;
/// The number of requests recorded between two leader kills.
const REQUESTS_BETWEEN_KILLS: Range<u64> = 100..300;

/// The store under test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Store {
    Flaredb,
    Chainfire,
    /// Upstream etcd.
    Etcd,
    /// The store embedded in each service's process.
    Embedded,
}

/// The result of a run.
#[derive(Debug, Default)]
pub(crate) struct Report {
    /// One result per service and fault.
    pub(crate) cells: Vec<Cell>,
    /// Human-readable output.
    pub(crate) lines: Vec<String>,
    /// Whether all checks passed.
    pub(crate) passed: bool,
    /// The time from each leader kill to the next successful write, if measured.
    pub(crate) failover_times: Vec<Duration>,
}

/// Runs a fault test and prints its progress. Logs and histories are kept if it fails.
#[expect(clippy::print_stdout, reason = "the report is this command's result")]
pub(crate) async fn run(store: Store, options: Options) -> Result<ExitCode> {
    let seed = options.seed.unwrap_or_else(rand::random);
    println!(
        "seed {seed} (repeat with: cargo xtask e2e {} --faults {} --secs {} --seed {seed})",
        store.name(),
        options.faults,
        options.secs
    );
    let root = tempfile::Builder::new().prefix("photon-e2e-").tempdir()?;
    let (passed, _) = store.run_faults(&options, seed, root.path(), &mut |line| println!("{line}")).await?;
    if !passed {
        println!("logs and histories are kept in {}", root.keep().display());
    }
    println!("{}", if passed { "PASS" } else { "FAIL" });
    Ok(if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Runs a fault test in the existing directory `dir`, reporting progress through `print`. Returns whether it
/// passed, and one result per service and fault.
async fn run_faults<S: Subject>(
    options: &Options,
    seed: u64,
    dir: &Path,
    print: &mut dyn FnMut(&str),
) -> Result<(bool, Vec<Cell>)> {
    let faults = options.selected_faults(S::NAME, S::FAULTS)?;
    let mut nemesis = start_run::<S>(dir, seed).await?;
    if let Some(backend) = nemesis.cluster.subject().metadata_backend() {
        nemesis.services = Services::start(&backend, dir, seed).await?;
    }
    nemesis.allows_long_faults = options.secs >= LONG_RUN_S;
    let mut tally = Tally::default();
    let outcome = tally.inject_faults(&mut nemesis, &faults, Duration::from_secs(options.secs), print).await;
    let violations = collect_violations(&mut nemesis, outcome, print).await?;
    print(&tally.summary(&faults));
    violations.iter().for_each(|violation| print(&format!("  BROKEN {violation}")));
    attribute_violations(&mut tally.cells, &violations);
    Ok((violations.is_empty(), tally.cells))
}

/// Kills the leader `kills` times and records how long writes take to resume each time.
async fn kill_leaders<S: Subject>(kills: usize, seed: u64, dir: &Path, report: &mut Report) -> Result<()> {
    let mut nemesis = start_run::<S>(dir, seed).await?;
    let failover_times = &mut report.failover_times;
    let lines = &mut report.lines;
    let outcome = async {
        for _ in 0..kills {
            let request_count = nemesis.rng.random_range(REQUESTS_BETWEEN_KILLS);
            nemesis.load.wait_for_requests(request_count).await?;
            failover_times.push(nemesis.measure_failover().await?);
        }
        Ok(())
    };
    let outcome = outcome.await;
    let violations =
        collect_violations(&mut nemesis, outcome, &mut |line| lines.push(line.to_owned())).await?;
    report.passed = violations.is_empty();
    report.lines.extend(violations);
    Ok(())
}

/// Starts a cluster in `dir` and puts it under load.
async fn start_run<S: Subject>(dir: &Path, seed: u64) -> Result<Nemesis<S>> {
    let cluster = Cluster::<S>::start(dir, DiskKind::Small).await?;
    S::initialize(&cluster).await?;
    let load = S::Load::start(&cluster, seed)?;
    let rng = StdRng::seed_from_u64(seed);
    Ok(Nemesis { cluster, load, services: Services::default(), rng, allows_long_faults: false })
}

/// Runs the final checks and returns all violations, including an error in `outcome`.
async fn collect_violations<S: Subject>(
    nemesis: &mut Nemesis<S>,
    outcome: Result<()>,
    print: &mut dyn FnMut(&str),
) -> Result<Vec<String>> {
    let mut violations = Vec::new();
    if let Err(error) = outcome {
        print(&format!("  BROKEN {error:#}"));
        violations.push(format!("{error:#}"));
        // The history is still checked, which requires all nodes to be up.
        nemesis.cluster.restart_dead_nodes()?;
    }
    // Finish the services first, because the store's history is compared with its final contents.
    violations.extend(check_services(&mut nemesis.services, nemesis.cluster.dirs().root(), print).await);
    match S::verify(nemesis).await {
        Ok(verdict) => {
            verdict.lines.iter().for_each(|line| print(line));
            violations.extend(verdict.violations);
        }
        Err(error) => violations.push(format!("cannot check the history: {error:#}")),
    }
    if !violations.is_empty() {
        nemesis.cluster.keep_logs();
    }
    Ok(violations)
}

/// Returns the services' violations, each prefixed with the service's name.
async fn check_services(services: &mut Services, dir: &Path, print: &mut dyn FnMut(&str)) -> Vec<String> {
    let mut violations = Vec::new();
    for (service, verdict) in services.verify(dir).await {
        match verdict {
            Ok(verdict) => {
                verdict.lines.iter().for_each(|line| print(&format!("{service:13} {line}")));
                violations
                    .extend(verdict.violations.iter().map(|violation| format!("{service}: {violation}")));
            }
            Err(error) => violations.push(format!("{service}: cannot check the history: {error:#}")),
        }
    }
    violations
}

/// The faults that were proved to have taken effect.
#[derive(Debug, Default)]
struct Tally {
    proved: Vec<Fault>,
    cells: Vec<Cell>,
}

impl Tally {
    /// Injects the faults in shuffled rounds until `duration` has elapsed and each has occurred at least
    /// once.
    async fn inject_faults<S: Subject>(
        &mut self,
        nemesis: &mut Nemesis<S>,
        faults: &[Fault],
        duration: Duration,
        print: &mut dyn FnMut(&str),
    ) -> Result<()> {
        nemesis.load.wait_for_requests(100).await.context("the load did not begin")?;
        if faults.is_empty() {
            tokio::time::sleep(duration).await;
            return Ok(());
        }
        let is_long_run = nemesis.allows_long_faults;
        let started = Instant::now();
        let mut round = faults.to_vec();
        loop {
            round.shuffle(&mut nemesis.rng);
            for &fault in &round {
                if started.elapsed() >= duration && self.has_all(faults) {
                    return Ok(());
                }
                if started.elapsed() >= duration && self.proved.contains(&fault) {
                    continue;
                }
                // Only the first occurrence of a fault has the full duration.
                nemesis.allows_long_faults = is_long_run && !self.proved.contains(&fault);
                let at_s = started.elapsed().as_secs_f64();
                let before = nemesis.services.totals();
                let proof = nemesis.inject(fault).await;
                let after = nemesis.services.totals();
                self.cells.extend(cells(S::NAME, fault, &proof, &before, &after));
                let name = fault_name(fault);
                let proof = proof.with_context(|| format!("{name}, {at_s:.1} s after the start"))?;
                self.proved.push(fault);
                print(&format!("{at_s:7.1} s  {name:17} {}\n{:28}{}", proof.evidence, "", proof.effect));
            }
        }
    }

    fn has_all(&self, faults: &[Fault]) -> bool {
        faults.iter().all(|fault| self.proved.contains(fault))
    }

    fn summary(&self, faults: &[Fault]) -> String {
        let mut summary = format!("{} faults proved:", self.proved.len());
        for &fault in faults {
            let count = self.proved.iter().filter(|&&proved| proved == fault).count();
            let _infallible = write!(summary, " {} {count}×", fault_name(fault));
        }
        summary
    }
}

/// A test of a cluster in an isolated network.
#[derive(Clone, Debug)]
pub(crate) enum FaultTest {
    /// Injects faults and checks the clients' history.
    Faults(Store, Options),
    /// Kills ChainFire's leader this many times.
    LeaderKills(usize),
    /// Replaces a dead FlareDB node.
    Replacement {
        /// The number of 4 KiB records in the cluster.
        records: u64,
    },
    /// Slow reads and a replacement in a FlareDB cluster with this many object-sized records.
    LargeDatabase { records: u64 },
}

/// Runs `test` on a thread with its own namespaces, for callers in the host's namespaces.
pub(crate) fn run_isolated(test: FaultTest, seed: u64, dir: PathBuf) -> Isolated<Report> {
    Isolated::start(move || async move {
        let mut report = Report::default();
        test.run(seed, &dir, &mut report).await?;
        Ok(report)
    })
}

impl FaultTest {
    async fn run(&self, seed: u64, dir: &Path, report: &mut Report) -> Result<()> {
        let Report { lines, passed, cells, .. } = report;
        let mut print = |line: &str| lines.push(line.to_owned());
        match self {
            Self::Faults(store, options) => {
                (*passed, *cells) = store.run_faults(options, seed, dir, &mut print).await?;
            }
            Self::Replacement { records } => {
                flaredb::replace::run(dir, *records, &mut print).await?;
                *passed = true;
            }
            Self::LargeDatabase { records } => {
                flaredb::large::run(dir, *records, seed, &mut print).await?;
                *passed = true;
            }
            Self::LeaderKills(kills) => {
                kill_leaders::<V3<Chainfire>>(*kills, seed, dir, report).await?;
            }
        }
        Ok(())
    }
}

impl Store {
    async fn run_faults(
        self,
        options: &Options,
        seed: u64,
        dir: &Path,
        print: &mut dyn FnMut(&str),
    ) -> Result<(bool, Vec<Cell>)> {
        match self {
            Self::Flaredb => run_faults::<Flaredb>(options, seed, dir, print).await,
            Self::Chainfire => run_faults::<V3<Chainfire>>(options, seed, dir, print).await,
            Self::Etcd => run_faults::<V3<Etcd>>(options, seed, dir, print).await,
            Self::Embedded => embedded::run_faults(options, seed, dir, print).await,
        }
    }

    /// The arguments of `cargo xtask e2e` that select this store.
    fn name(self) -> &'static str {
        match self {
            Self::Flaredb => Flaredb::NAME,
            Self::Chainfire => V3::<Chainfire>::NAME,
            Self::Etcd => V3::<Etcd>::NAME,
            Self::Embedded => embedded::NAME,
        }
    }
}
