//! `photon`: one command line for the whole cloud.
//!
//! Data goes to stdout, messages to stderr. Every command prints a table or, with `--output json`, the same
//! data as JSON. An error states what failed, why, and what to do next. The exit code identifies its kind: 64
//! usage, 1 failure, 3 not found, 4 conflict, 5 unavailable.
//!
//! [`cli`] defines the top-level commands, and each service has its own module. [`convention`] has the rules
//! that all commands share, and [`selection`] decides their project.

mod app;
mod audit;
mod cli;
mod cluster;
mod console;
mod context;
mod convention;
mod db;
mod dns;
mod doctor;
mod failure;
mod hosts;
mod image;
mod invocation;
mod lb;
mod login;
mod migrate;
mod net;
mod node;
mod notify;
mod pki;
mod project;
mod project_file;
mod question;
#[cfg(test)]
mod reference;
mod route;
mod secret;
mod selection;
mod service;
mod silence;
mod status;
mod storage;
mod terminal;
mod token;
mod upgrade;
mod user;
mod vm;
mod why;

use std::{ffi::OsString, process::ExitCode};

use anyhow::Result;
use clap::FromArgMatches as _;
use photon_client::{connect, outcome, timestamp};
use photon_runtime::output;
pub use photon_up::Servers;

use crate::{
    cli::Cli,
    invocation::Invocation,
    selection::{each_project, guard},
};

/// The entry point of `photon`. `servers` specifies where to find the server programs.
pub fn main(servers: Servers) -> ExitCode {
    let mut command = convention::command();
    let args = dns::escape_dash_values(std::env::args_os());
    let matches = match command.try_get_matches_from_mut(&args) {
        Ok(matches) => matches,
        Err(error) => return failure::usage(&error),
    };
    let cli = match Cli::from_arg_matches(&matches) {
        Ok(cli) => cli,
        Err(error) => return failure::usage(&error),
    };
    let invocation = Invocation::new(&command, &matches);
    photon_client::translation::set_command_options(invocation.options());
    let is_dns_command = cli.is_dns_command();
    match outcome::run_with_format(cli.output, || run(cli, &invocation, &args, servers)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => failure::report(&error, is_dns_command),
    }
}

/// Applies the rules that all commands share, and then runs the command.
fn run(cli: Cli, invocation: &Invocation<'_>, args: &[OsString], servers: Servers) -> Result<()> {
    convention::duration::require_units(invocation, args)?;
    selection::select(&cli, invocation)?;
    cli.refresh_node_list();
    if selection::applies() {
        let mut is_listed = false;
        cli::block_on(async {
            guard::check(&cli, invocation).await?;
            is_listed = each_project::list_if_needed(&cli, invocation, args).await?;
            Ok(())
        })?;
        if is_listed {
            return Ok(());
        }
    }
    question::ask_for(invocation)?;
    cli::run(cli, servers)
}
