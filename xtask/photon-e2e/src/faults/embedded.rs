//! Fault tests for services that use the embedded metadata store on a single node: killing all processes, a
//! full disk, and power loss.

mod power;

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use metadata_store::Backend;
use rand::{SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};

use super::{
    Cell, Options,
    cell::{attribute_violations, cells},
    check_services,
    cluster::{Disk, DiskKind, Plan, RunDirs},
    nemesis::{Fault, Proof, fault_name},
    services::{MetadataBackend, Services},
    sync_block::{Log, SyncBlock},
};
use crate::wait::wait_for;

/// The argument of `cargo xtask e2e` that selects this test.
pub(super) const NAME: &str = "embedded";
/// The faults that apply to a single node.
pub(super) const FAULTS: &[Fault] = &[Fault::KillAll, Fault::DiskFullAll, Fault::LostTail];
/// The number of requests that each service must fail while the disk is full.
const FAILURES_MIN: u64 = 5;
const FAILURES_TIMEOUT: Duration = Duration::from_secs(15);

/// The node that runs all services.
struct Node {
    services: Services,
    disk: Disk,
    dirs: RunDirs,
}

/// Runs the fault test in the existing directory `dir`, reporting progress through `print`. Returns whether
/// it passed, and one result per service and fault.
pub(super) async fn run_faults(
    options: &Options,
    seed: u64,
    dir: &Path,
    print: &mut dyn FnMut(&str),
) -> Result<(bool, Vec<Cell>)> {
    let faults = options.selected_faults(NAME, FAULTS)?;
    let duration = Duration::from_secs(options.secs);
    let mut node = Node::start(dir, seed).await?;
    node.services.wait_for_progress().await?;
    let mut results = Vec::new();
    let started = Instant::now();
    let mut rng = StdRng::seed_from_u64(seed);
    let mut round = Vec::new();
    while !faults.is_empty() && (started.elapsed() < duration || results.is_empty() || !round.is_empty()) {
        if round.is_empty() {
            round.clone_from(&faults);
            round.shuffle(&mut rng);
        }
        let Some(fault) = round.pop() else { break };
        let at_s = started.elapsed().as_secs_f64();
        let before = node.services.totals();
        let proof = node.inject(fault).await;
        let after = node.services.totals();
        results.extend(cells(NAME, fault, &proof, &before, &after));
        let name = fault_name(fault);
        print(&match proof {
            Ok(proof) => format!("{at_s:7.1} s  {name:17} {}\n{:28}{}", proof.evidence, "", proof.effect),
            Err(error) => format!("  BROKEN {name}, {at_s:.1} s after the start: {error:#}"),
        });
    }
    let violations = check_services(&mut node.services, dir, print).await;
    violations.iter().for_each(|violation| print(&format!("  BROKEN {violation}")));
    attribute_violations(&mut results, &violations);
    Ok((violations.is_empty() && results.iter().all(|cell| cell.broken.is_empty()), results))
}

impl Node {
    async fn start(dir: &Path, seed: u64) -> Result<Self> {
        let dirs = RunDirs::new(dir)?;
        let disk = Disk::new(dirs.disk(0), DiskKind::Small)?;
        let plan = Plan::new(&dirs, "flashdns", |_| String::new())?;
        let data_dir = Some(disk.dir().to_owned());
        let backend = MetadataBackend { plan, backend: Backend::Embedded, endpoints: Vec::new(), data_dir };
        Ok(Self { services: Services::start(&backend, dir, seed).await?, disk, dirs })
    }

    async fn inject(&mut self, fault: Fault) -> Result<Proof> {
        let proof = match fault {
            Fault::KillAll => self
                .kill_and_restart()
                .map(|evidence| Proof { evidence, effect: "all processes were restarted".to_owned() }),
            Fault::DiskFullAll => self.disk_full().await,
            Fault::LostTail => self.power_cut().await,
            _ => bail!("{NAME} does not support the fault {}", fault_name(fault)),
        };
        if proof.is_err() {
            self.kill_and_restart()?;
        }
        let healed_at = Instant::now();
        let mut proof = proof?;
        self.services.wait_for_progress().await?;
        proof.effect += &format!("; all services recovered within {} ms", healed_at.elapsed().as_millis());
        Ok(proof)
    }

    /// Kills all processes with SIGKILL and restarts them. Returns a description of their exits.
    fn kill_and_restart(&mut self) -> Result<String> {
        let mut exits = Vec::new();
        for (name, program) in self.services.programs() {
            exits.push(format!("{name}: {}", program.kill_9()?));
        }
        self.services.programs().try_for_each(|(_, program)| program.restart())?;
        Ok(exits.join(", "))
    }

    /// The store's log has preallocated space, so the processes are restarted on the full disk to make writes
    /// fail. After a failed write a store stays read-only until another restart, as its error message states.
    async fn disk_full(&mut self) -> Result<Proof> {
        let bytes = self.disk.fill(0)?;
        let free_bytes = self.disk.free_bytes()?;
        ensure!(free_bytes == 0, "the disk has {free_bytes} bytes left");
        self.kill_and_restart()?;
        let before = self.services.totals();
        let result = wait_for("each service to reject writes", FAILURES_TIMEOUT, async || {
            let now = self.services.totals();
            before
                .iter()
                .zip(&now)
                .all(|((_, before), (_, now))| now.1 >= before.1 + FAILURES_MIN)
                .then_some(())
        })
        .await;
        self.disk.free()?;
        self.kill_and_restart()?;
        result?;
        Ok(Proof {
            evidence: format!("{} MiB filled, no byte left when the processes restarted", bytes >> 20),
            effect: "every service refused requests, and was restarted after space was freed".to_owned(),
        })
    }

    /// Kills every process during a blocked sync and discards its unsynced writes.
    async fn power_cut(&mut self) -> Result<Proof> {
        let mut blocks = Vec::new();
        for (_, program) in self.services.programs() {
            blocks.push(SyncBlock::begin(program.pid(), Log::RocksDb, &self.dirs.logs()).await?);
        }
        let mut losses = Vec::new();
        for ((name, program), block) in self.services.programs().zip(blocks) {
            let bytes = power::cut(program, block)
                .await
                .with_context(|| format!("cannot simulate power loss for {name}"))?;
            losses.push(format!("{name} lost {bytes} bytes"));
        }
        self.services.programs().try_for_each(|(_, program)| program.restart())?;
        Ok(Proof { evidence: losses.join(", "), effect: "each opened its store again".to_owned() })
    }
}
