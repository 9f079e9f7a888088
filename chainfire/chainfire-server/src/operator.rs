//! Operator commands for a running cluster. They cover what etcd's tools lack: gossip, gossip keys, the
//! registry and a one-table cluster status.
//!
//! Data goes to stdout and messages to stderr. Exit codes are shared by all CLIs
//! ([`photon_runtime::operator::Exit`]).

mod connect;
mod failure;
mod keys;
mod member;
mod members;
mod services;
mod snapshot;
mod status;

use std::{path::Path, process::ExitCode};

use clap::{Args, Command, Subcommand};
use photon_runtime::{
    operator::{self, Shell},
    output::Output,
};

use self::connect::Connect;
pub(crate) use self::{member::MemberCommand as Member, snapshot::Snapshot};

/// Global options.
#[derive(Debug, Clone, Args)]
#[group(skip)]
pub(crate) struct Options {
    #[command(flatten)]
    connect: Connect,
    /// Output format: table or JSON.
    #[arg(long, short, global = true, value_enum, default_value = "table", env = "CHAINFIRE_OUTPUT")]
    output: Output,
}

/// Gossip subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Gossip {
    /// Generate, list and rotate keys. Rotation takes three steps, each on all nodes: add the new key, use
    /// it, remove the old one.
    #[command(subcommand)]
    Keys(keys::KeyCommand),
}

/// Lists cluster members and gossip nodes.
pub(crate) fn members(options: &Options) -> ExitCode {
    run(members::run(options))
}

/// Adds or removes a member.
pub(crate) fn member(command: Member, options: &Options) -> ExitCode {
    run(member::run(command, options))
}

/// Shows each member's status.
pub(crate) fn status(options: &Options) -> ExitCode {
    run(status::run(options))
}

/// Lists registered services or instances.
pub(crate) fn services(name: Option<&str>, options: &Options) -> ExitCode {
    run(services::run(name, options))
}

/// Runs a `gossip` subcommand.
pub(crate) fn gossip(command: Gossip, options: &Options) -> ExitCode {
    let Gossip::Keys(command) = command;
    run(keys::run(command, options))
}

/// Runs a `snapshot` subcommand.
pub(crate) fn snapshot(command: Snapshot, options: &Options) -> ExitCode {
    run(snapshot::run(command, options))
}

/// Prints the completion script of a shell.
pub(crate) fn completions(shell: Shell, command: Command) -> ExitCode {
    run(async { Ok(operator::completions(shell, command)?) })
}

/// Writes man pages to a directory.
pub(crate) fn manual(dir: &Path, command: Command) -> ExitCode {
    run(async { Ok(operator::manual(dir, command)?) })
}

/// Runs a command on a single-threaded runtime and returns its exit code.
fn run(work: impl Future<Output = anyhow::Result<()>>) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let result = runtime.map_err(anyhow::Error::from).and_then(|runtime| runtime.block_on(work));
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => failure::report(&error),
    }
}
