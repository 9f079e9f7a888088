//! The `chainfire` command line: runs the server and provides administrative commands.
//!
//! `etcdctl` works against a running cluster. The commands in [`crate::operator`] cover what it lacks.

use std::{path::PathBuf, process::ExitCode};

use clap::{CommandFactory as _, Parser, Subcommand};
use photon_runtime::operator::{Shell, usage};

use crate::{Agent, ChainFire, operator};

/// ChainFire: a replicated configuration and coordination store compatible with the etcd v3 API.
#[derive(Debug, Parser)]
#[command(name = "chainfire", propagate_version = true, after_help = EXAMPLES)]
#[command(version = photon_runtime::version::description())]
struct Cli {
    #[command(flatten)]
    options: operator::Options,
    #[command(subcommand)]
    command: Command,
}

const EXAMPLES: &str = "Examples:
  chainfire serve --config /etc/photon/chainfire.toml
  chainfire agent --config /etc/photon/chainfire-agent.toml
  chainfire status
  chainfire status --endpoints https://db1:2379 --ca ca.crt --cert user-ada.crt --key user-ada.key
  chainfire member add https://db4:2380
  chainfire snapshot save backup.db
  chainfire snapshot restore backup.db --data-dir /var/lib/chainfire --cluster photon --node-id 1 \\
      --member 1=https://db1:2380 --member 2=https://db2:2380 --member 3=https://db3:2380

Set endpoints and credentials once with `photon context set`.";

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a node.
    Serve(photon_runtime::ServeArgs),
    /// Run a gossip-only agent on a host that stores no ChainFire data.
    Agent(photon_runtime::ServeArgs),
    /// Save and restore etcd-compatible snapshots.
    #[command(subcommand)]
    Snapshot(operator::Snapshot),
    /// List cluster members and gossip nodes.
    Members,
    /// List, add and remove members of the cluster.
    #[command(subcommand)]
    Member(operator::Member),
    /// Show each member's role, progress and errors. Exits with 5 if any has a problem.
    Status,
    /// List registered services, or the instances of one.
    Services {
        /// Service name.
        name: Option<String>,
    },
    /// Manage gossip encryption keys.
    #[command(subcommand)]
    Gossip(operator::Gossip),
    /// Print a shell completion script, e.g. `chainfire completions bash > /etc/bash_completion.d/chainfire`.
    Completions {
        /// Target shell.
        shell: Shell,
    },
    /// Write man pages to a directory, e.g. `chainfire man /usr/local/share/man/man1`.
    Man {
        /// Output directory.
        folder: PathBuf,
    },
}

/// The binary's entry point.
pub fn main() -> ExitCode {
    let Cli { options, command } = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(error) => return usage(&error),
    };
    match command {
        Command::Serve(args) => photon_runtime::run_with::<ChainFire>(args),
        Command::Agent(args) => photon_runtime::run_with::<Agent>(args),
        Command::Members => operator::members(&options),
        Command::Member(command) => operator::member(command, &options),
        Command::Status => operator::status(&options),
        Command::Services { name } => operator::services(name.as_deref(), &options),
        Command::Gossip(command) => operator::gossip(command, &options),
        Command::Snapshot(command) => operator::snapshot(command, &options),
        Command::Completions { shell } => operator::completions(shell, Cli::command()),
        Command::Man { folder: dir } => operator::manual(&dir, Cli::command()),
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
    fn global_options_parse_before_and_after_subcommand() {
        for args in [
            &["--endpoints", "http://a:1", "members"][..],
            &["members", "--endpoints", "http://a:1", "--timeout-ms", "5"],
            &["gossip", "keys", "list", "--token-file", "t", "--timeout-s", "5"],
            &["snapshot", "status", "file", "--output", "json"],
            &["member", "list"],
        ] {
            assert!(Cli::try_parse_from(["chainfire"].iter().chain(args)).is_ok(), "{args:?}");
        }
    }
}
