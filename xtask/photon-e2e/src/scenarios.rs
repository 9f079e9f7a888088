//! End-to-end scenarios. Each starts its own cloud, and its name states the property that it checks.

mod apps;
mod audit;
mod backends;
mod backups;
mod balancing;
pub(crate) mod catalog;
mod changes_under_load;
mod conformance;
mod console;
pub(crate) mod containers;
mod cpus;
mod databases;
mod day_two;
mod dead_voter;
pub(crate) mod debian_qemu;
mod differential;
mod dns_changes;
mod dns_cli;
mod elections;
mod etcdctl;
mod examples;
mod faults;
mod gateway;
mod guide;
mod http_api;
mod installation;
pub(crate) mod instances;
mod isolation;
mod joining;
mod kills;
mod kvm_host;
mod large_cloud;
mod leaders;
mod leases;
mod mass_expiry;
pub(crate) mod migration;
pub(crate) mod mixed_versions;
pub(crate) mod networks;
mod nixos;
mod objects;
mod one_cloud;
mod openstack;
mod overload;
mod owners;
mod patroni;
mod placement;
mod power_cuts;
mod predictions;
mod prefixes;
mod problems;
mod project_files;
mod public_dns;
mod recovery;
mod redundancy;
mod refusals;
mod registry;
mod released;
mod renumbering;
mod replaced_disks;
mod replicas;
mod restores;
mod rolling_upgrade;
mod scale;
pub(crate) mod scripts;
mod secrets;
mod selection;
mod signatures;
mod ssh;
pub(crate) mod suites;
mod syscalls;
mod systems;
mod test_vm;
mod total_loss;
mod uninstall;
mod up;
mod usage;
mod users;
mod versions;
mod why;
mod writers;
mod zone_files;

use std::{fs, path::PathBuf, pin::Pin, process::ExitCode, time::Duration};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use nix::sys::{prctl::set_pdeathsig, signal::Signal};
use xtask::selection::Tier;

use crate::{budget, cloud::Backend, report};

/// The context passed to a scenario.
#[derive(Clone, Debug)]
pub(crate) struct Run {
    /// The seed for all of the scenario's random choices.
    pub(crate) seed: u64,
    /// The scenario's private directory.
    pub(crate) dir: PathBuf,
}

type ScenarioFuture = Pin<Box<dyn Future<Output = Result<()>>>>;

/// A row of the [`catalog`].
#[derive(Debug)]
pub(crate) struct Scenario {
    pub(crate) name: &'static str,
    /// [`Tier::Gate`] or [`Tier::Full`].
    pub(crate) tier: Tier,
    pub(crate) backend: Backend,
    /// The typical duration on two cores: of a debug build for the gate, and of a release build beside other
    /// scenarios for the full tier. The longest scenarios start first.
    pub(crate) usual_s: u64,
    /// Its [prerequisites](xtask::needs), separated by spaces.
    pub(crate) needs: &'static str,
    /// Whether it has a [`budget`], and so also runs in the perf tier.
    pub(crate) is_timed: bool,
    /// Whether the scenario must run alone.
    pub(crate) is_exclusive: bool,
    /// Whether it always runs with [`debian_qemu`].
    pub(crate) uses_debian_qemu: bool,
    start: fn(Run) -> ScenarioFuture,
}

impl Scenario {
    const fn timed(self) -> Self {
        Self { is_timed: true, ..self }
    }

    const fn exclusive(self) -> Self {
        Self { is_exclusive: true, ..self }
    }

    const fn debian_13_qemu(self) -> Self {
        Self { uses_debian_qemu: true, ..self }
    }

    pub(crate) fn runs_in(&self, tier: Tier) -> bool {
        match tier {
            Tier::Gate => self.tier == Tier::Gate,
            Tier::Perf => self.is_timed,
            Tier::Full | Tier::Soak => true,
        }
    }

    /// The time limit. It allows for a busy host, a debug build, and the first download or build of a client.
    pub(crate) fn deadline(&self) -> Duration {
        Duration::from_secs(match self.tier {
            Tier::Gate => 300 + 4 * self.usual_s,
            _ if cfg!(debug_assertions) => 1_800 + 12 * self.usual_s,
            _ => 1_800 + 4 * self.usual_s,
        })
    }
}

/// The arguments that the runner passes to a scenario's process.
#[derive(Debug, Args)]
pub(crate) struct Options {
    name: String,
    seed: u64,
    dir: PathBuf,
    #[arg(long)]
    keep: bool,
    #[arg(long)]
    debian_13_qemu: bool,
}

/// Runs one scenario in this process. If it passes, its files are deleted, except those that the report
/// needs.
pub(crate) async fn run(Options { name, seed, dir, keep, debian_13_qemu }: Options) -> Result<ExitCode> {
    set_pdeathsig(Signal::SIGTERM)?;
    let (_, scenario) =
        catalog::all().find(|(_, scenario)| scenario.name == name).context("unknown scenario")?;
    fs::create_dir(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
    if debian_13_qemu {
        debian_qemu::install(&dir)?;
    }
    (scenario.start)(Run { seed, dir: dir.clone() }).await?;
    ensure!(
        scenario.is_timed || !budget::was_used(),
        "its budget is never enforced; mark it `timed` in the catalog"
    );
    if !keep {
        report::remove_data(&dir)?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints a measurement below the scenario's result.
#[expect(clippy::print_stdout, reason = "the report is this command's result")]
fn print_note(message: &str) {
    println!("       {message}");
}
