//! `cargo xtask`: the developer's commands, and the first thing that a user runs.
//!
//! It compiles in seconds because it links none of the servers: what is heavy is a program of its own (`photon-e2e`),
//! built and started from here. Every command sets up the build dependencies; only `setup` and `bench` install the tests' programs.

mod binaries;
mod checks;
mod heavy;
mod mirror;
mod progress;
mod relay;
mod rocksdb;
mod setup;
mod tidy;
mod up;
mod workspace;

use std::{ffi::OsString, process::ExitCode};

use anyhow::Result;
use clap::{Parser, Subcommand};
use xtask::selection::Tier;

/// PhotonCloud's commands for users and developers.
#[derive(Debug, Parser)]
#[command(
    bin_name = "cargo xtask",
    after_help = "Examples:\n  cargo xtask up --nodes 3\n  cargo xtask package\n  cargo xtask image\n  cargo xtask lint\n  cargo xtask test\n  cargo xtask test --tier full --service flashdns\n  cargo xtask e2e --list\n  cargo xtask e2e --filter twenty_times --seed 7\n  cargo xtask bench flaredb --json bench.json"
)]
struct Cli {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Install the system packages that building and testing need, and compile RocksDB once.
    Setup {
        /// The tier to prepare for. `full` also compiles cargo-semver-checks.
        #[arg(long, value_enum, default_value = "gate")]
        tier: Tier,
    },
    /// Start the whole cloud on this machine.
    Up(up::Options),
    /// Make container images of the seven services and `photon`: the same bytes each time.
    Image {
        /// Build without optimizations, as the tests do.
        #[arg(long)]
        debug: bool,
    },
    /// Make what people install: a Debian package and a tarball, the same bytes each time.
    Package {
        /// Build without optimizations, as the tests do.
        #[arg(long)]
        debug: bool,
    },
    /// Run the static checks: format, script and web linters, clippy, docs, eBPF objects and tidy.
    Lint(checks::LintOptions),
    /// Run the tests of the gate, or of another tier. Tests that lack root or a program are skipped and listed.
    Test(checks::Options),
    /// Run clusters of real processes, break them, and look whether anything was lost.
    ///
    /// Options are those of the scenarios: --seed S, --filter F, --backend embedded|flaredb|chainfire, --keep;
    /// --list shows them, --tier gate|full|perf|soak and --service NAME say which to run,
    /// --minutes N for how long to soak, and --repro SEED/SCENARIO repeats a failure.
    /// --plant BUG|all builds servers with bugs in them, which must be found.
    /// Or, for faults of your choice and checks of what clients saw: flaredb --faults all|none|NAME,... --secs N
    /// [--seed S], or chainfire, or chainfire --peer etcd, or embedded, with the same. Or, for deaths
    /// that gossip is to notice, beside Serf: gossip --rounds N --within-ms N. With --release,
    /// everything is built for release.
    E2e {
        /// Handed over to the scenarios.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
    /// Play FlareDB's replicas under crashes, partitions and lost messages, everything from one seed.
    ///
    /// Options are those of the simulation: --seeds N, --from K, or --plant BUG|all for bugs that it must find, or
    /// power-cut --points N for the log alone.
    Sim {
        /// Handed over to the simulation.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
    /// Check the shape of the workspace: dependency arrows, licences, sources, files, and that whatever was released of messages,
    /// flags and settings is still there.
    Tidy {
        /// Write down today's messages as released, for later versions to keep.
        #[arg(long)]
        record: bool,
    },
    /// Measure beside peers in the same run: `flaredb` and `chainfire` (etcd), `dns` (NSD, Knot, BIND), `lightningstor` (Ceph), `fiberlb`
    /// (HAProxy, nginx), `prismnet` (OVN, a bridge, nftables) or `plasmavmc` (QEMU alone, libvirt).
    ///
    /// Options are those of the benchmark: --json FILE, --rounds N, --seconds S, --filter TEXT.
    Bench {
        /// Handed over to the benchmark.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, required = true)]
        arguments: Vec<OsString>,
    },
    /// Print the environment of our builds, for cargo calls of your own: `eval "$(cargo xtask env)"`.
    Env,
}

fn main() -> ExitCode {
    match run(Cli::parse().verb) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            progress::say(&format!("error: {error:#}"));
            ExitCode::FAILURE
        }
    }
}

fn run(verb: Verb) -> Result<()> {
    match verb {
        Verb::Setup { tier } => setup::for_tier(tier),
        Verb::Up(options) => up::run(&options),
        Verb::Image { debug } => {
            prepare(setup::Scope::Build)?;
            setup::add_virtual_machines();
            binaries::images(!debug)
        }
        Verb::Package { debug } => {
            prepare(setup::Scope::Build)?;
            binaries::packages(!debug)
        }
        Verb::Lint(options) => checks::lint(options),
        Verb::Test(options) => checks::test(&options),
        Verb::E2e { arguments } => prepare(setup::Scope::Build).and_then(|()| heavy::e2e(&arguments)),
        Verb::Sim { arguments } => prepare(setup::Scope::Build).and_then(|()| heavy::sim(&arguments)),
        Verb::Tidy { record: true } => {
            prepare(setup::Scope::Build).and_then(|()| tidy::record(workspace::checkout()))
        }
        Verb::Tidy { record: false } => prepare(setup::Scope::Build).and_then(|()| tidy::run()),
        Verb::Bench { arguments } => prepare(setup::Scope::Test).and_then(|()| heavy::bench(&arguments)),
        Verb::Env => print_environment(),
    }
}

fn prepare(scope: setup::Scope) -> Result<()> {
    setup::run(scope)?;
    workspace::enter_mirror()
}

#[expect(clippy::print_stdout, reason = "the lines are this command's result")]
fn print_environment() -> Result<()> {
    for (name, value) in workspace::build_environment()? {
        println!("export {name}='{}'", value.display());
    }
    Ok(())
}
