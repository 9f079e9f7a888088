//! The scenarios: each starts a cloud of its own, says in its name what must hold, and fails when it does not.

mod backends;
mod balancing;
pub(crate) mod catalog;
mod conformance;
mod console;
pub(crate) mod containers;
mod day_two;
mod dead_voter;
mod differential;
mod edits;
mod elections;
mod etcdctl;
mod examples;
mod faults;
mod gateway;
mod guide;
mod installation;
pub(crate) mod instances;
mod isolation;
mod joining;
mod kills;
mod leaders;
mod leases;
pub(crate) mod migration;
mod mixed_versions;
pub(crate) mod networks;
mod nixos;
mod objects;
mod one_cloud;
mod openstack;
mod overload;
mod patroni;
mod power_cuts;
mod prefixes;
mod programs;
mod public_dns;
mod recovery;
mod refusals;
mod registry;
mod released;
mod replaced_disks;
mod restores;
mod scale;
mod scripts;
mod signatures;
pub(crate) mod suites;
mod syscalls;
mod systems;
mod test_vm;
mod typed;
mod up;
mod versions;
mod writers;
mod zone_files;

use std::{fs, path::PathBuf, pin::Pin, process::ExitCode, time::Duration};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use nix::sys::{prctl::set_pdeathsig, signal::Signal};
use xtask::selection::Tier;

use crate::{budget, cloud::Backend, report};

/// What a scenario is given.
#[derive(Clone, Debug)]
pub(crate) struct Run {
    /// Seed of every choice that the scenario makes.
    pub(crate) seed: u64,
    /// A folder of its own.
    pub(crate) folder: PathBuf,
}

type Running = Pin<Box<dyn Future<Output = Result<()>>>>;

/// A row of the [`catalog`].
#[derive(Debug)]
pub(crate) struct Scenario {
    pub(crate) name: &'static str,
    /// [`Tier::Gate`] or [`Tier::Full`].
    pub(crate) tier: Tier,
    pub(crate) backend: Backend,
    /// About how long it takes on two cores. The longest start first.
    pub(crate) usual_s: u64,
    /// Its [prerequisites](xtask::needs), separated by spaces.
    pub(crate) needs: &'static str,
    /// Whether it has a [`budget`], and so also runs in the perf tier.
    pub(crate) is_timed: bool,
    /// Whether no other scenario may run beside it.
    pub(crate) is_exclusive: bool,
    start: fn(Run) -> Running,
}

impl Scenario {
    const fn timed(self) -> Self {
        Self { is_timed: true, ..self }
    }

    const fn exclusive(self) -> Self {
        Self { is_exclusive: true, ..self }
    }

    pub(crate) fn runs_in(&self, tier: Tier) -> bool {
        match tier {
            Tier::Gate => self.tier == Tier::Gate,
            Tier::Perf => self.is_timed,
            Tier::Full | Tier::Soak => true,
        }
    }

    /// Leaves room for a busy machine, and for the first download of a client.
    pub(crate) fn deadline(&self) -> Duration {
        Duration::from_secs(300 + 4 * self.usual_s)
    }
}

/// What the runner tells the process of one scenario.
#[derive(Debug, Args)]
pub(crate) struct Options {
    name: String,
    seed: u64,
    folder: PathBuf,
    #[arg(long)]
    keep: bool,
}

/// Runs one scenario in this process. If it passes, only its notes for the report stay.
///
/// # Errors
/// When it fails.
pub(crate) async fn run(Options { name, seed, folder, keep }: Options) -> Result<ExitCode> {
    set_pdeathsig(Signal::SIGTERM)?;
    let (_, scenario) =
        catalog::all().find(|(_, scenario)| scenario.name == name).context("unknown scenario")?;
    fs::create_dir(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
    (scenario.start)(Run { seed, folder: folder.clone() }).await?;
    ensure!(
        scenario.is_timed || !budget::was_used(),
        "its budget is never enforced; mark it `timed` in the catalog"
    );
    if !keep {
        report::forget_data(&folder)?;
    }
    Ok(ExitCode::SUCCESS)
}

/// A figure that a scenario found.
#[expect(clippy::print_stdout, reason = "the report is this command's result")]
fn say(figure: &str) {
    println!("       {figure}");
}
