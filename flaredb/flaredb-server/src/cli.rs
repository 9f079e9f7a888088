//! The `flaredb` command line: the server, and operator commands for a running cluster.
//!
//! Data goes to stdout and messages to stderr. A failed command prints what failed, why, and what to do next.
//! Exit codes: 64 usage, 1 failure, 2 incomplete snapshot, 3 not found, 4 conflict, 5 unavailable.

mod connect;
mod doctor;
mod failure;
mod member;
mod namespace;
mod output;
mod snapshot;
mod status;

use std::{future::Future, path::PathBuf, process::ExitCode};

use clap::{Args, CommandFactory as _, Parser, Subcommand};
use flaredb_client::commands::{Environment, RecordCommand};
use photon_runtime::operator::{Shell, completions, manual};

use crate::FlareDb;

/// FlareDB: the replicated database that holds the records of every PhotonCloud service.
#[derive(Debug, Parser)]
#[command(name = "flaredb", propagate_version = true, after_help = EXAMPLES)]
#[command(version = photon_runtime::version::description())]
struct Cli {
    #[command(flatten)]
    options: Options,
    #[command(subcommand)]
    command: Command,
}

const EXAMPLES: &str = "Examples:
  flaredb serve --config /etc/photon/flaredb.toml
  flaredb status
  flaredb status --endpoints https://db1:7001,https://db2:7001 --ca ca.crt --token-file ada.token
  flaredb doctor
  flaredb namespace create notes --mode strong
  flaredb put notes greeting hello --if-version 0
  flaredb scan notes --prefix gr --output json

Set endpoints and credentials once with `photon context set`.";

/// Options of all commands except `serve`.
#[derive(Clone, Debug, Args)]
#[group(skip)]
struct Options {
    #[command(flatten)]
    connect: connect::Options,
    /// Output format: table or JSON.
    #[arg(long, short, global = true, value_enum, default_value = "table", env = "FLAREDB_OUTPUT")]
    output: output::Output,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a node.
    Serve(photon_runtime::ServeArgs),
    /// Show each node's role, term, progress and readiness problems. Exits with 5 if any is not ready.
    Status,
    /// Check clocks, disks, certificates, quorum and lag on every node. Exits with 1 if a check fails.
    Doctor,
    /// List, add, update and remove nodes of the cluster.
    #[command(alias = "members")]
    Member {
        /// Subcommand. Default: list.
        #[command(subcommand)]
        command: Option<member::MemberCommand>,
    },
    /// Create, list and delete namespaces.
    #[command(alias = "namespaces", subcommand)]
    Namespace(namespace::NamespaceCommand),
    #[command(flatten)]
    Record(RecordCommand),
    /// Save a cluster snapshot, or restore one into a new cluster.
    #[command(subcommand)]
    Snapshot(snapshot::SnapshotCommand),
    /// Print a shell completion script, e.g. `flaredb completions bash > /etc/bash_completion.d/flaredb`.
    Completions {
        /// Target shell.
        shell: Shell,
    },
    /// Write man pages to a directory, e.g. `flaredb man /usr/local/share/man/man1`.
    Man {
        /// Output directory.
        folder: PathBuf,
    },
}

/// The entry point of the `flaredb` binary.
pub fn main() -> ExitCode {
    match Cli::try_parse() {
        Err(error) => failure::usage(&error),
        Ok(Cli { command: Command::Serve(args), .. }) => photon_runtime::run_with::<FlareDb>(args),
        Ok(Cli { command, options }) => run_client_command(command, &options),
    }
}

fn run_client_command(command: Command, options: &Options) -> ExitCode {
    match block_on(dispatch(command, options)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => failure::report(&error),
    }
}

/// Runs a client command on a single-threaded runtime.
fn block_on(work: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(work)
}

async fn dispatch(command: Command, options: &Options) -> anyhow::Result<()> {
    match command {
        // Handled in `main`, because the server creates its own runtime.
        Command::Serve(_) => Ok(()),
        Command::Completions { shell } => Ok(completions(shell, Cli::command())?),
        Command::Man { folder: dir } => Ok(manual(&dir, Cli::command())?),
        Command::Status => status::status(options).await,
        Command::Doctor => doctor::run(options).await,
        Command::Member { command } => {
            member::run(command.unwrap_or(member::MemberCommand::List), options).await
        }
        Command::Namespace(command) => namespace::run(command, options).await,
        Command::Record(command) => {
            let environment = Environment {
                client: Box::pin(options.connect.client()),
                output: options.output,
                report: |message| {
                    output::remark(message);
                    Ok(())
                },
            };
            command.run(environment).await
        }
        Command::Snapshot(command) => snapshot::run(command, options).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_in_messages_fits_the_command_line() {
        photon_advice_check::Checker::new(Cli::command()).assert_workspace();
    }

    #[test]
    fn cli_definition_is_valid() {
        Cli::command().debug_assert();
    }

    #[test]
    fn command_aliases_are_accepted() {
        for args in [
            &["member", "list"][..],
            &["members", "list"],
            &["members"],
            &["snapshot", "verify", "file"],
            &["snapshot", "status", "file"],
        ] {
            assert!(Cli::try_parse_from(["flaredb"].iter().chain(args)).is_ok(), "{args:?}");
        }
    }
}
