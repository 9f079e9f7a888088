//! Operator commands.
//!
//! An operator's verbs against nodes that run, for what etcd's own tools do not know: gossip, its keys, the registry; and for
//! how the cluster is, in one table.
//!
//! Data goes to stdout, talk to stderr. Exit codes are those of every command line ([`photon_runtime::operator::Exit`]).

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
pub(crate) use self::{member::Verb as Member, snapshot::Snapshot};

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
    /// Generate, list and rotate keys. Rotation takes three steps, each on all nodes: add the new key, use it, remove the old one.
    #[command(subcommand)]
    Keys(keys::Verb),
}

/// Shows who belongs to the cluster and which machines are there.
pub(crate) fn members(options: &Options) -> ExitCode {
    run(members::run(options))
}

/// Adds or removes a member.
pub(crate) fn member(verb: Member, options: &Options) -> ExitCode {
    run(member::run(verb, options))
}

/// Shows how each member of the cluster is.
pub(crate) fn status(options: &Options) -> ExitCode {
    run(status::run(options))
}

/// Shows what is registered.
pub(crate) fn services(name: Option<&str>, options: &Options) -> ExitCode {
    run(services::run(name, options))
}

/// Does something about gossip.
pub(crate) fn gossip(verb: Gossip, options: &Options) -> ExitCode {
    let Gossip::Keys(verb) = verb;
    run(keys::run(verb, options))
}

/// Does something with snapshots.
pub(crate) fn snapshot(verb: Snapshot, options: &Options) -> ExitCode {
    run(snapshot::run(verb, options))
}

/// Prints the completion script of a shell.
pub(crate) fn completions(shell: Shell, command: Command) -> ExitCode {
    run(async { Ok(operator::completions(shell, command)?) })
}

/// Writes the manual into a folder.
pub(crate) fn manual(folder: &Path, command: Command) -> ExitCode {
    run(async { Ok(operator::manual(folder, command)?) })
}

/// A verb is one conversation; one thread is enough.
fn run(work: impl Future<Output = anyhow::Result<()>>) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let done = runtime.map_err(anyhow::Error::from).and_then(|runtime| runtime.block_on(work));
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => failure::report(&error),
    }
}
