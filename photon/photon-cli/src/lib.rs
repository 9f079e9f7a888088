//! `photon`: one command line for the whole cloud.
//!
//! Data goes to stdout, talk to stderr. Every verb prints a table for people or, with `--output json`, the same
//! facts for programs. An error says what failed, why, and what to do next, and its exit code tells the kind:
//! 64 usage, 1 failure, 3 not found, 4 conflict, 5 unavailable.
//!
//! Start at [`cli`] for the verbs; each service has a module of its own.

mod aliases;
mod backup;
mod cli;
mod cluster;
mod connect;
mod console;
mod context;
mod dns;
mod doctor;
mod failure;
mod image;
mod lb;
mod login;
mod migrate;
mod net;
mod node;
mod outcome;
mod pki;
mod project;
#[cfg(test)]
mod reference;
mod restore;
mod service;
mod status;
mod storage;
mod token;
mod vm;

use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _};
use photon_runtime::output;
pub use photon_up::Servers;

/// The whole `main` of `photon`, which starts servers from where they are.
#[must_use]
pub fn main(servers: Servers) -> ExitCode {
    let matches =
        aliases::add(cli::Cli::command()).try_get_matches_from(dns::behind_spaces(std::env::args_os()));
    let cli = match matches.and_then(|matches| cli::Cli::from_arg_matches(&matches)) {
        Ok(cli) => cli,
        Err(error) => return failure::usage(&error),
    };
    match outcome::in_format(cli.output, || cli::run(cli, servers)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => failure::report(&error),
    }
}
