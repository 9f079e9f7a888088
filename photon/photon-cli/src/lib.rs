//! `photon`: one command line for the whole cloud.
//!
//! Data goes to stdout, messages to stderr. Every command prints a table or, with `--output json`, the same
//! data as JSON. An error states what failed, why, and what to do next. The exit code identifies its kind: 64
//! usage, 1 failure, 3 not found, 4 conflict, 5 unavailable.
//!
//! [`cli`] defines the top-level commands, and each service has its own module.

mod aliases;
mod audit;
mod cli;
mod cluster;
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
mod notify;
mod pki;
mod project;
#[cfg(test)]
mod reference;
mod route;
mod secret;
mod service;
mod status;
mod storage;
mod token;
mod user;
mod vm;

use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _};
use photon_client::{connect, outcome, timestamp};
use photon_runtime::output;
pub use photon_up::Servers;

/// The entry point of `photon`. `servers` specifies where to find the server programs.
#[must_use]
pub fn main(servers: Servers) -> ExitCode {
    let command = aliases::add(cli::Cli::command());
    let args = dns::escape_dash_values(std::env::args_os());
    let matches = command.try_get_matches_from(args).inspect(login::session::note_project);
    let cli = match matches.and_then(|matches| cli::Cli::from_arg_matches(&matches)) {
        Ok(cli) => cli,
        Err(error) => return failure::usage(&error),
    };
    let is_dns_command = cli.is_dns_command();
    match outcome::run_with_format(cli.output, || cli::run(cli, servers)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => failure::report(&error, is_dns_command),
    }
}
