//! The command line of `flaredb`: the server itself, and an operator's verbs against a running cluster.
//!
//! Data goes to stdout, talk to stderr. A verb that fails says what failed, why, and what to do next; its exit code
//! tells the kind: 64 usage, 1 failure, 3 not found, 4 conflict, 5 unavailable.

mod archive;
mod connect;
mod data;
mod doctor;
mod failure;
mod member;
mod namespace;
mod output;
mod snapshot;
mod status;
mod watch;

use std::{future::Future, path::PathBuf, process::ExitCode};

use clap::{Args, CommandFactory as _, Parser, Subcommand};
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
    verb: Verb,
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
enum Verb {
    /// Run a node.
    Serve(photon_runtime::ServeArgs),
    /// Show each node's role, term, progress and readiness problems. Exits with 5 if any is not ready.
    Status,
    /// Check clocks, disks, certificates, quorum and lag on every node. Exits with 1 if a check fails.
    Doctor,
    /// List, add and remove nodes of the cluster.
    #[command(alias = "members")]
    Member {
        /// Subcommand. Default: list.
        #[command(subcommand)]
        verb: Option<member::Verb>,
    },
    /// Create, list and delete namespaces.
    #[command(alias = "namespaces", subcommand)]
    Namespace(namespace::Verb),
    /// Read one record.
    Get(data::Get),
    /// Write one record.
    Put(data::Put),
    /// Delete one record.
    Delete(data::Delete),
    /// Read a range of records in key order.
    Scan(data::Scan),
    /// Stream changes until interrupted with Ctrl-C.
    Watch(watch::Watch),
    /// Save a cluster snapshot, or restore one into a new cluster.
    #[command(subcommand)]
    Snapshot(snapshot::Verb),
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

/// The whole `main` of the binary.
#[must_use]
pub fn main() -> ExitCode {
    match Cli::try_parse() {
        Err(error) => failure::usage(&error),
        Ok(Cli { verb: Verb::Serve(args), .. }) => photon_runtime::run_with::<FlareDb>(args),
        Ok(Cli { verb, options }) => operate(verb, &options),
    }
}

fn operate(verb: Verb, options: &Options) -> ExitCode {
    match run(perform(verb, options)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => failure::report(&error),
    }
}

/// A verb is one conversation; one thread is enough.
fn run(work: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(work)
}

async fn perform(verb: Verb, options: &Options) -> anyhow::Result<()> {
    match verb {
        // Taken by `main` before; it runs a runtime of its own.
        Verb::Serve(_) => Ok(()),
        Verb::Completions { shell } => Ok(completions(shell, Cli::command())?),
        Verb::Man { folder } => Ok(manual(&folder, Cli::command())?),
        Verb::Status => status::status(options).await,
        Verb::Doctor => doctor::run(options).await,
        Verb::Member { verb } => member::run(verb.unwrap_or(member::Verb::List), options).await,
        Verb::Namespace(verb) => namespace::run(verb, options).await,
        Verb::Get(get) => get.run(options).await,
        Verb::Put(put) => put.run(options).await,
        Verb::Delete(delete) => delete.run(options).await,
        Verb::Scan(scan) => scan.run(options).await,
        Verb::Watch(watch) => watch.run(options).await,
        Verb::Snapshot(verb) => snapshot::run(verb, options).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn words_of_the_other_programs_are_understood() {
        for words in [
            &["member", "list"][..],
            &["members", "list"],
            &["members"],
            &["snapshot", "verify", "file"],
            &["snapshot", "status", "file"],
        ] {
            assert!(Cli::try_parse_from(["flaredb"].iter().chain(words)).is_ok(), "{words:?}");
        }
    }
}
