//! `photon-e2e`: end-to-end scenarios and fault injection on clusters of real processes, and comparative
//! benchmarks.
//!
//! `cargo xtask e2e` and `cargo xtask bench` build the binaries and run this program. Every scenario starts
//! its own cloud in a temporary directory on free loopback ports, and waits for conditions instead of
//! sleeping. The printed seed reproduces a run's random choices. Ctrl-C cancels the run and kills its
//! processes.

#![cfg_attr(
    not(feature = "bench"),
    allow(
        dead_code,
        unused_imports,
        reason = "some helpers serve only benchmarks; clippy runs with the feature"
    )
)]

#[cfg(any(test, feature = "bench"))]
mod bench;
mod budget;
mod bulk_load;
mod cloud;
mod dns;
mod dns_echo;
mod docker;
mod etcd;
mod faults;
mod gossip;
mod isolated;
mod member;
mod namespace;
mod planted_bugs;
mod ports;
mod process;
mod proxies;
mod report;
mod run;
mod s3;
mod scenarios;
mod trace;
mod wait;
mod wrk;

use std::{io::IsTerminal as _, process::ExitCode};

use anyhow::{Result, bail};
use clap::{Parser, Subcommand};
use tokio::signal::unix::{SignalKind, signal};

/// Tests of whole clusters, and benchmarks.
#[derive(Debug, Parser)]
#[command(name = "photon-e2e")]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run the scenarios.
    Run(run::Options),
    /// Run one scenario; `run` starts this for each.
    #[command(hide = true)]
    Scenario(scenarios::Options),
    /// Run a benchmark against comparable products.
    #[command(subcommand)]
    #[cfg(any(test, feature = "bench"))]
    Bench(bench::Bench),
    /// Check that planted bugs are detected. `cargo xtask e2e --plant` builds the servers for this.
    Planted(planted_bugs::Options),
    /// Generate DNS load from one core. Used by the DNS benchmark.
    #[command(hide = true)]
    #[cfg(any(test, feature = "bench"))]
    DnsBlast(bench::BlastArgs),
    /// Respond to every datagram with a fixed record. Used by the DNS benchmark.
    #[command(hide = true)]
    DnsEcho {
        /// Loopback port to listen on.
        port: u16,
    },
    /// Run an HTTP backend that responds with its name. Used by scenarios.
    #[command(hide = true)]
    HttpMember(member::Options),
    /// Run clusters in containers on the daemon at `DOCKER_HOST`. Used by scenarios.
    #[command(hide = true)]
    #[cfg(feature = "containers")]
    Containers(scenarios::containers::driver::Options),
    /// Migrate records up to a given step, to be killed there. Used by scenarios.
    #[command(hide = true)]
    Migrator(Box<scenarios::migration::crash_point::Options>),
}

#[expect(clippy::print_stderr, reason = "the summary of a run looks for this line")]
fn main() -> ExitCode {
    tracing_subscriber::fmt()
        .with_env_filter(
            tracing_subscriber::EnvFilter::try_from_default_env()
                .unwrap_or_else(|_| "photon_e2e=info".into()),
        )
        .with_ansi(std::io::stderr().is_terminal())
        .with_writer(std::io::stderr)
        .init();
    match run(Cli::parse().command) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(command: Command) -> Result<ExitCode> {
    match command {
        #[cfg(any(test, feature = "bench"))]
        Command::DnsBlast(options) => bench::blast(&options).map(|()| ExitCode::SUCCESS),
        Command::DnsEcho { port } => dns_echo::echo(port).map(|()| ExitCode::SUCCESS),
        Command::HttpMember(options) => {
            until_interrupted(async { member::serve(options).await.map(|()| ExitCode::SUCCESS) })
        }
        #[cfg(feature = "containers")]
        Command::Containers(options) => until_interrupted(async {
            scenarios::containers::driver::run(options).await.map(|()| ExitCode::SUCCESS)
        }),
        Command::Migrator(options) => until_interrupted(scenarios::migration::crash_point::run(*options)),
        #[cfg(any(test, feature = "bench"))]
        Command::Bench(bench) => {
            // Threads inherit their parent's network namespace, so enter it before starting the runtime.
            bench::enter_namespace(&bench)?;
            until_interrupted(async { bench::run(bench).await.map(|()| ExitCode::SUCCESS) })
        }
        Command::Run(run::Options { standalone: Some(run::StandaloneTest::Flaredb(options)), .. }) => {
            faults::enter()?;
            until_interrupted(faults::run(faults::Store::Flaredb, options))
        }
        Command::Run(run::Options { standalone: Some(run::StandaloneTest::Chainfire(options)), .. }) => {
            faults::enter()?;
            let (store, options) = options.into_parts();
            until_interrupted(faults::run(store, options))
        }
        Command::Run(run::Options { standalone: Some(run::StandaloneTest::Embedded(options)), .. }) => {
            faults::enter()?;
            until_interrupted(faults::run(faults::Store::Embedded, options))
        }
        Command::Planted(options) => planted_bugs::run(&options),
        Command::Run(run::Options { standalone: Some(run::StandaloneTest::Gossip(options)), .. }) => {
            faults::enter()?;
            until_interrupted(gossip::run(options))
        }
        Command::Run(options) => run::run(&options),
        Command::Scenario(options) => until_interrupted(scenarios::run(options)),
    }
}

/// Runs `work` to completion, or cancels it on Ctrl-C or SIGTERM.
fn until_interrupted(work: impl Future<Output = Result<ExitCode>>) -> Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    runtime.block_on(async {
        let mut terminate = signal(SignalKind::terminate())?;
        tokio::select! {
            result = work => result,
            _ = tokio::signal::ctrl_c() => bail!("interrupted"),
            _ = terminate.recv() => bail!("terminated"),
        }
    })
}
