//! `cargo xtask`: the developer's commands, and the first thing that a user runs.
//!
//! It compiles in seconds because it links none of the servers. The heavy code is in a separate program,
//! `photon-e2e`, which xtask builds and starts. Every command sets up the build dependencies; only `setup`
//! and `bench` install the tests' programs.

mod binaries;
mod checks;
mod fuzz;
mod harness;
mod mirror;
mod peers;
mod progress;
mod relay;
mod release;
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
    after_help = "Examples:\n  cargo xtask up --nodes 3\n  cargo xtask package\n  cargo xtask image\n  cargo xtask lint\n  cargo xtask test\n  cargo xtask test --tier full --service flashdns\n  cargo xtask e2e --list\n  cargo xtask e2e --filter twenty_times --seed 7\n  cargo xtask fuzz http1 --seconds 60\n  cargo xtask bench flaredb --json bench.json"
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Install the system packages that building and testing need, and compile RocksDB once.
    Setup {
        /// The tier to prepare for. `full` also compiles cargo-semver-checks.
        #[arg(long, value_enum, default_value = "gate")]
        tier: Tier,
    },
    /// Start the whole cloud on this host.
    Up(up::Options),
    /// Build reproducible container images of the seven services and `photon`.
    Image {
        /// Build without optimizations, as the tests do.
        #[arg(long)]
        debug: bool,
    },
    /// Build a reproducible Debian package and tarball.
    Package {
        /// Build without optimizations, as the tests do.
        #[arg(long)]
        debug: bool,
    },
    /// Run the static checks: format, script and web linters, clippy, docs, eBPF objects and tidy.
    Lint(checks::LintOptions),
    /// Run the tests of the gate, or of another tier. Tests that lack root or a program are skipped and
    /// listed.
    Test(checks::Options),
    /// Run clusters of real processes, inject faults, and check that nothing is lost.
    ///
    /// Scenario options: --seed S, --filter F, --backend embedded|flaredb|chainfire, --keep. --list lists the
    /// scenarios, --tier gate|full|perf|soak and --service NAME select them, --minutes N sets the soak time,
    /// and --repro SEED/SCENARIO repeats a failure. --plant BUG|all builds servers with planted bugs, which
    /// must be detected. --release uses release builds.
    ///
    /// To inject chosen faults and check the clients' history: flaredb --faults all|none|NAME,... --secs N
    /// [--seed S]. The same options work for chainfire, chainfire --peer etcd and embedded.
    ///
    /// To compare gossip's failure detection with Serf: gossip --rounds N --within-ms N.
    E2e {
        /// Arguments for the scenario runner.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
    /// Simulate FlareDB's replicas under crashes, partitions and lost messages, deterministically from a
    /// seed.
    ///
    /// Options: --seeds N, --from K, --plant BUG|all for planted bugs that must be detected, or power-cut
    /// --points N to test only the log.
    Sim {
        /// Arguments for the simulation.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
    /// Fuzz our own parsers with libFuzzer, for ten minutes of CPU time each.
    ///
    /// The corpus is kept in the cache directory, so each run continues the previous one. A failure is
    /// reported with the command that repeats it.
    Fuzz(fuzz::Options),
    /// Check the workspace's rules: dependencies between crates, licences, sources and files. Also check that
    /// no released message, flag or setting was removed.
    Tidy {
        /// Record the current messages, flags, settings, crates and feature level as released.
        #[arg(long)]
        record: bool,
    },
    /// Benchmark a service against its peers in the same run: `flaredb` and `chainfire` (etcd), `dns` (NSD,
    /// Knot, BIND), `lightningstor` (MinIO), `fiberlb` (HAProxy, nginx), `prismnet` (OVN, a bridge, nftables)
    /// or `plasmavmc` (plain QEMU, libvirt). `idle` measures the CPU time and memory of nodes at rest,
    /// `sites` the cost of many load balancers, `site-features` static files, uploads and
    /// managed names, and `node-check` the time of `photon node check` in a large cloud.
    ///
    /// Options: --json FILE, --rounds N, --seconds S, --filter TEXT. Most peers come
    /// from Debian unstable, unless you pass --host-peers. `record SECTION FILE` updates the benchmark page.
    Bench {
        /// Arguments for the benchmark.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, required = true)]
        arguments: Vec<OsString>,
    },
    /// Print the build environment, for running Cargo directly: `eval "$(cargo xtask env)"`.
    Env {
        /// Use the optimized RocksDB, for `cargo build --release`.
        #[arg(long)]
        release: bool,
    },
}

fn main() -> ExitCode {
    match run(Cli::parse().command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            progress::print_line(&format!("error: {error:#}"));
            ExitCode::FAILURE
        }
    }
}

fn run(command: Command) -> Result<()> {
    match command {
        Command::Setup { tier } => setup::for_tier(tier),
        Command::Up(options) => up::run(&options),
        Command::Image { debug } => {
            prepare(setup::Scope::Build)?;
            setup::install_qemu();
            binaries::images(!debug)
        }
        Command::Package { debug } => {
            prepare(setup::Scope::Build)?;
            binaries::packages(!debug)
        }
        Command::Lint(options) => checks::lint(options),
        Command::Test(options) => checks::test(&options),
        Command::E2e { arguments } => prepare(setup::Scope::Build).and_then(|()| harness::e2e(&arguments)),
        Command::Sim { arguments } => prepare(setup::Scope::Build).and_then(|()| harness::sim(&arguments)),
        Command::Fuzz(options) => fuzz::run(&options),
        Command::Tidy { record: true } => {
            prepare(setup::Scope::Build).and_then(|()| tidy::record(workspace::checkout()))
        }
        Command::Tidy { record: false } => prepare(setup::Scope::Build).and_then(|()| tidy::run()),
        Command::Bench { arguments } => prepare(setup::Scope::Test).and_then(|()| harness::bench(&arguments)),
        Command::Env { release } => print_environment(release),
    }
}

fn prepare(scope: setup::Scope) -> Result<()> {
    setup::run(scope)?;
    workspace::enter_mirror()
}

#[expect(clippy::print_stdout, reason = "the lines are this command's result")]
fn print_environment(release: bool) -> Result<()> {
    rocksdb::build(release)?;
    for (name, value) in workspace::build_environment(release)? {
        println!("export {name}='{}'", value.display());
    }
    Ok(())
}
