//! `photon-e2e`: clusters of real processes, broken on purpose, and benchmarks beside peers.
//!
//! `cargo xtask e2e` and `cargo xtask bench` build the binaries and run this. Every scenario starts its own cloud in
//! a temporary folder on free loopback ports, and waits on conditions, never on time. The seed is printed, and the
//! same seed makes the same choices again. Ctrl-C drops whatever is under way, and with it every process.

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
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Run the scenarios.
    Run(run::Options),
    /// Run one scenario; `run` starts this for each.
    #[command(hide = true)]
    Scenario(scenarios::Options),
    /// Measure beside a peer.
    #[command(subcommand)]
    #[cfg(any(test, feature = "bench"))]
    Bench(bench::Bench),
    /// See whether planted bugs are found; `cargo xtask e2e --plant` builds them.
    Planted(planted_bugs::Options),
    /// Load a DNS server from one core; a part of the DNS benchmark.
    #[command(hide = true)]
    #[cfg(any(test, feature = "bench"))]
    DnsBlast(bench::Blast),
    /// Answer every datagram with one record; a part of the DNS benchmark.
    #[command(hide = true)]
    DnsEcho {
        /// Loopback port to answer on.
        port: u16,
    },
    /// Answer HTTP requests with a name; a part of the scenarios.
    #[command(hide = true)]
    HttpMember(member::Options),
    /// Run clusters in the containers of the daemon that `DOCKER_HOST` names; a part of the scenarios.
    #[command(hide = true)]
    #[cfg(feature = "containers")]
    Containers(scenarios::containers::driver::Options),
    /// Move records until a step, and be killed there; a part of the scenarios.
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
    match run(Cli::parse().verb) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(verb: Verb) -> Result<ExitCode> {
    match verb {
        #[cfg(any(test, feature = "bench"))]
        Verb::DnsBlast(options) => bench::blast(&options).map(|()| ExitCode::SUCCESS),
        Verb::DnsEcho { port } => dns_echo::echo(port).map(|()| ExitCode::SUCCESS),
        Verb::HttpMember(options) => {
            until_interrupted(async { member::serve(options).await.map(|()| ExitCode::SUCCESS) })
        }
        #[cfg(feature = "containers")]
        Verb::Containers(options) => until_interrupted(async {
            scenarios::containers::driver::run(options).await.map(|()| ExitCode::SUCCESS)
        }),
        Verb::Migrator(options) => until_interrupted(scenarios::migration::crash_point::run(*options)),
        #[cfg(any(test, feature = "bench"))]
        Verb::Bench(bench) => {
            // Threads inherit the network namespace of the one that starts them, so it comes before the runtime.
            bench::enter_namespace(&bench)?;
            until_interrupted(async { bench::run(bench).await.map(|()| ExitCode::SUCCESS) })
        }
        Verb::Run(run::Options { what: Some(run::What::Flaredb(options)), .. }) => {
            faults::enter()?;
            until_interrupted(faults::run(faults::Store::Flaredb, options))
        }
        Verb::Run(run::Options { what: Some(run::What::Chainfire(options)), .. }) => {
            faults::enter()?;
            let (store, options) = options.chosen();
            until_interrupted(faults::run(store, options))
        }
        Verb::Run(run::Options { what: Some(run::What::Embedded(options)), .. }) => {
            faults::enter()?;
            until_interrupted(faults::run(faults::Store::Embedded, options))
        }
        Verb::Planted(options) => planted_bugs::run(&options),
        Verb::Run(run::Options { what: Some(run::What::Gossip(options)), .. }) => {
            faults::enter()?;
            until_interrupted(gossip::run(options))
        }
        Verb::Run(options) => run::run(&options),
        Verb::Scenario(options) => until_interrupted(scenarios::run(options)),
    }
}

/// Drives `work` to its end, or drops it on Ctrl-C or SIGTERM.
fn until_interrupted(work: impl Future<Output = Result<ExitCode>>) -> Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    runtime.block_on(async {
        let mut terminate = signal(SignalKind::terminate())?;
        tokio::select! {
            done = work => done,
            _ = tokio::signal::ctrl_c() => bail!("interrupted"),
            _ = terminate.recv() => bail!("terminated"),
        }
    })
}
