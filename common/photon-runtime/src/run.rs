//! The `main` function of a service: parses the command line, loads the configuration, sets up logging, runs
//! the process and handles signals.
//!
//! A startup error is printed to stderr as one message, regardless of `[log]`. The exit code is 64 for usage
//! and configuration errors, and 1 for failures at run time.

use std::{path::PathBuf, process::ExitCode};

use clap::{ArgMatches, Args, Command, FromArgMatches as _, value_parser};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::{
    config::{ConfigError, HasCommon as _, Sources, load, misspelled_variable_warnings, schema},
    errors::{BoxError, chain},
    exit::end_process,
    open_files,
    operator::{Exit, Shell, completions, manual, usage},
    output::{bytes, line, remark},
    process::Process,
    ready_probe, restart,
    secret::hide,
    service::Service,
    start_error::StartError,
    takeover::{reload_signal, spawn_successors},
    telemetry,
};

/// Run the server.
#[derive(Debug, Clone, Default, Args)]
pub struct ServeArgs {
    /// The configuration file: TOML, or JSON when its name ends in .json.
    #[arg(long, short, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Set one value, overriding the file and the environment, e.g. --set server.listen=127.0.0.1:7000; may
    /// be repeated.
    #[arg(long, value_name = "KEY=VALUE")]
    pub set: Vec<String>,
    /// Check the configuration, every file and directory that it names and its addresses, and exit.
    #[arg(long, conflicts_with = "print_config")]
    pub check_config: bool,
    /// Print the settings in effect, without secrets, and exit.
    #[arg(long)]
    pub print_config: bool,
    /// Print the JSON Schema of the configuration, and exit.
    #[arg(long, conflicts_with_all = ["check_config", "print_config"])]
    pub print_schema: bool,
    /// Ask the process that runs with this configuration whether it is ready, and exit with 1 if it is not.
    #[arg(long, conflicts_with_all = ["check_config", "print_config", "print_schema"])]
    pub check_ready: bool,
}

/// A fatal error, classified by the phase in which it occurred.
enum Failure {
    Config(BoxError),
    Start(BoxError),
    Run(BoxError),
}

/// Runs a service that has no subcommands of its own. The `serve` subcommand may be omitted.
pub fn run<S: Service>() -> ExitCode {
    let matches = match command(S::NAME).try_get_matches() {
        Ok(matches) => matches,
        Err(error) => return usage(&error),
    };
    let result = match matches.subcommand() {
        Some(("completions", sub_matches)) => sub_matches
            .get_one::<Shell>("shell")
            .map_or(Ok(()), |shell| completions(*shell, command(S::NAME))),
        Some(("man", sub_matches)) => {
            sub_matches.get_one::<PathBuf>("folder").map_or(Ok(()), |dir| manual(dir, command(S::NAME)))
        }
        Some((_serve, sub_matches)) => return run_from_matches::<S>(sub_matches),
        None => return run_from_matches::<S>(&matches),
    };
    ExitCode::from(exit_code(S::NAME, result.map_err(|error| Failure::Run(error.into()))))
}

fn run_from_matches<S: Service>(matches: &ArgMatches) -> ExitCode {
    match ServeArgs::from_arg_matches(matches) {
        Ok(args) => run_with::<S>(args),
        Err(error) => usage(&error),
    }
}

fn command(name: &'static str) -> Command {
    let shell = clap::Arg::new("shell").required(true).value_parser(value_parser!(Shell)).help("The shell");
    let completions = Command::new("completions").about("Print the completion script of a shell").arg(shell);
    let dir = clap::Arg::new("folder")
        .required(true)
        .value_parser(value_parser!(PathBuf))
        .value_name("DIR")
        .help("The output directory");
    let man = Command::new("man").about("Write the manual pages into a directory").arg(dir);
    ServeArgs::augment_args(Command::new(name))
        .about("Run the server, with or without the word `serve`")
        .version(crate::version::description())
        .args_conflicts_with_subcommands(true)
        .subcommand(ServeArgs::augment_args(Command::new("serve")).about("Run the server"))
        .subcommand(completions)
        .subcommand(man)
        .after_help(examples(name))
}

/// Runs a service that parses its own command line, given the runtime's share of the arguments.
pub fn run_with<S: Service>(args: ServeArgs) -> ExitCode {
    let result = match (args.check_config, args.print_config) {
        (true, _) => check_config::<S>(args),
        (_, true) => print_config::<S>(args),
        _ if args.print_schema => print_schema::<S>(),
        _ if args.check_ready => check_ready::<S>(args),
        _ => end_process(exit_code(S::NAME, serve::<S>(args))),
    };
    ExitCode::from(exit_code(S::NAME, result))
}

fn examples(name: &str) -> String {
    let variable = name.to_ascii_uppercase().replace('-', "_");
    format!(
        "Examples:
  {name} serve --config /etc/photon/{name}.toml
  {name} serve --config /etc/photon/{name}.toml --check-config
  {variable}__SERVER__LISTEN=127.0.0.1:7000 {name} serve --set log.filter=debug --print-config"
    )
}

fn load_config<S: Service>(args: ServeArgs) -> Result<S::Config, ConfigError> {
    let sources = Sources::of_process(S::NAME, args.config, args.set);
    // Warn first, because a misspelled variable often explains why loading fails.
    misspelled_variable_warnings::<S::Config>(&sources).iter().for_each(|warning| warn(warning));
    load(&sources, S::validate)
}

fn warn(message: &str) {
    remark(&format!("warning: {message}"));
}

fn check_config<S: Service>(args: ServeArgs) -> Result<(), Failure> {
    let config = load_config::<S>(args)?;
    open_files::raise();
    let tls = restart::check_common(S::NAME, &config.common())?;
    S::examine(&config, tls.as_ref())?.iter().for_each(|warning| warn(warning));
    line(&format!("{}: the configuration is valid", S::NAME)).map_err(|error| Failure::Run(error.into()))
}

fn print_config<S: Service>(args: ServeArgs) -> Result<(), Failure> {
    let text =
        toml::to_string_pretty(&load_config::<S>(args)?).map_err(|error| Failure::Config(error.into()))?;
    bytes(hide(&text).as_bytes()).map_err(|error| Failure::Run(error.into()))
}

fn print_schema<S: Service>() -> Result<(), Failure> {
    line(&format!("{:#}", schema::<S::Config>())).map_err(|error| Failure::Run(error.into()))
}

fn check_ready<S: Service>(args: ServeArgs) -> Result<(), Failure> {
    let config = load_config::<S>(args)?;
    ready_probe::check_ready(config.common().server.admin_listen).map_err(Failure::Run)
}

fn serve<S: Service>(args: ServeArgs) -> Result<(), Failure> {
    let sources = Sources::of_process(S::NAME, args.config.clone(), args.set.clone());
    let config = load_config::<S>(args)?;
    telemetry::init(config.common().log, S::LOG_UNLESS_TOLD)?;
    open_files::raise();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::Start(error.into()))?;
    let result = runtime.block_on(run_until_signal::<S>(config, sources));
    // The drain has already reported unfinished tasks. Blocking work must not delay the exit.
    runtime.shutdown_background();
    result
}

async fn run_until_signal<S: Service>(config: S::Config, sources: Sources) -> Result<(), Failure> {
    let mut signals = Signals::new().map_err(|error| Failure::Start(error.into()))?;
    let hangups = reload_signal(S::takeover_folder(&config).is_some());
    let process = tokio::select! {
        process = Process::start::<S>(config) => process,
        name = signals.next() => {
            tracing::info!(signal = name, "interrupted during startup");
            return Ok(());
        }
    };
    let process = process?;
    tracing::info!(service = S::NAME, grpc = %process.grpc_address(), admin = %process.admin_address(), "serving");
    let shutdown = process.shutdown().clone();
    let rehearsals = Box::pin(restart::rehearse(process.health().clone(), sources, restart::check::<S>));
    let second_signal = async {
        tracing::info!(signal = signals.next().await, "shutting down; a second signal exits immediately");
        shutdown.request();
        signals.next().await
    };
    tokio::select! {
        result = process.wait() => result.map_err(|error| Failure::Run(error.into())),
        never = spawn_successors(hangups) => match never {},
        never = rehearsals => match never {},
        name = second_signal => Err(Failure::Run(format!("a second signal ({name}) interrupted the drain").into())),
    }
}

/// SIGTERM and SIGINT.
struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    fn new() -> std::io::Result<Self> {
        Ok(Self { terminate: signal(SignalKind::terminate())?, interrupt: signal(SignalKind::interrupt())? })
    }

    /// Waits for the next signal and returns its name.
    async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        Self::Config(error.into())
    }
}

impl From<StartError> for Failure {
    fn from(error: StartError) -> Self {
        match error.is_config() {
            true => Self::Config(error.into_inner()),
            false => Self::Start(error.into_inner()),
        }
    }
}

/// Reports a failure, if any, and returns the exit code.
fn exit_code(service: &str, result: Result<(), Failure>) -> u8 {
    result.map_or_else(|failure| report(service, &failure), |()| 0)
}

/// Prints the failure to stderr and returns its exit code.
fn report(service: &str, failure: &Failure) -> u8 {
    let (summary, error, exit) = match failure {
        Failure::Config(error) => ("has an invalid configuration", error, Exit::Usage),
        Failure::Start(error) => ("did not start", error, Exit::Failure),
        Failure::Run(error) => ("failed", error, Exit::Failure),
    };
    remark(&format!("error: {service} {summary}: {}", chain(error.as_ref())));
    exit as u8
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_starts_with_summary() {
        let help = command("flashdns").render_help().to_string();
        assert!(help.starts_with("Run the server, with or without the word `serve`\n"), "{help}");
    }
}
