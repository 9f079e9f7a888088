//! The whole `main` of a service: the command line, the configuration, the logs, the process, the signals.
//!
//! What goes wrong before the process serves is one message on stderr, whatever `[log]` says. Exit codes: 64 for the
//! command line and the configuration, 1 for everything that fails at run time.

use std::{path::PathBuf, process::ExitCode};

use clap::{ArgMatches, Args, Command, FromArgMatches as _, value_parser};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::{
    auth::Authenticator,
    config::{ConfigError, HasCommon as _, Sources, check_address, load, schema, unread_variables},
    errors::chain,
    exit::end_process,
    open_files,
    operator::{Exit, Shell, completions, manual, usage},
    output::{bytes, line, remark},
    process::Process,
    ready_probe,
    secret::hide,
    service::{BoxError, Service, StartError},
    takeover::{hangups, start_next},
    telemetry,
    tls::Tls,
};

/// Run the server.
#[derive(Debug, Clone, Default, Args)]
pub struct ServeArgs {
    /// The configuration file: TOML, or JSON when its name ends in .json.
    #[arg(long, short, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Set one value, whatever the file and the environment say, e.g. --set server.listen=127.0.0.1:7000; may be repeated.
    #[arg(long, value_name = "KEY=VALUE")]
    pub set: Vec<String>,
    /// Check the configuration, every file and folder that it names and its addresses, and exit.
    #[arg(long, conflicts_with = "print_config")]
    pub check_config: bool,
    /// Print the settings in effect, without secrets, and exit.
    #[arg(long)]
    pub print_config: bool,
    /// Print what a configuration may hold, as a JSON Schema, and exit.
    #[arg(long, conflicts_with_all = ["check_config", "print_config"])]
    pub print_schema: bool,
    /// Ask the process that runs with this configuration whether it is ready, and exit with 1 if it is not.
    #[arg(long, conflicts_with_all = ["check_config", "print_config", "print_schema"])]
    pub check_ready: bool,
}

/// Why a process ended other than well.
enum Failure {
    Config(BoxError),
    Start(BoxError),
    Run(BoxError),
}

/// Runs a service whose command line is `serve` and nothing else. The word may be left out.
#[must_use]
pub fn run<S: Service>() -> ExitCode {
    let matches = match command(S::NAME).try_get_matches() {
        Ok(matches) => matches,
        Err(error) => return usage(&error),
    };
    let done = match matches.subcommand() {
        Some(("completions", given)) => {
            given.get_one::<Shell>("shell").map_or(Ok(()), |shell| completions(*shell, command(S::NAME)))
        }
        Some(("man", given)) => {
            given.get_one::<PathBuf>("folder").map_or(Ok(()), |folder| manual(folder, command(S::NAME)))
        }
        Some((_serve, given)) => return serve_as::<S>(given),
        None => return serve_as::<S>(&matches),
    };
    ExitCode::from(code(S::NAME, done.map_err(|error| Failure::Run(error.into()))))
}

fn serve_as<S: Service>(given: &ArgMatches) -> ExitCode {
    match ServeArgs::from_arg_matches(given) {
        Ok(args) => run_with::<S>(args),
        Err(error) => usage(&error),
    }
}

fn command(name: &'static str) -> Command {
    let shell = clap::Arg::new("shell").required(true).value_parser(value_parser!(Shell)).help("The shell");
    let completions = Command::new("completions").about("Print the completion script of a shell").arg(shell);
    let folder =
        clap::Arg::new("folder").required(true).value_parser(value_parser!(PathBuf)).help("The folder");
    let man = Command::new("man").about("Write the manual pages into a folder").arg(folder);
    ServeArgs::augment_args(Command::new(name))
        .about("Run the server, with or without the word `serve`")
        .version(crate::version::description())
        .args_conflicts_with_subcommands(true)
        .subcommand(ServeArgs::augment_args(Command::new("serve")).about("Run the server"))
        .subcommand(completions)
        .subcommand(man)
        .after_help(examples(name))
}

/// Runs a service that has a command line of its own, with the part of it that is the runtime's.
#[must_use]
pub fn run_with<S: Service>(args: ServeArgs) -> ExitCode {
    let done = match (args.check_config, args.print_config) {
        (true, _) => check::<S>(args),
        (_, true) => print::<S>(args),
        _ if args.print_schema => print_schema::<S>(),
        _ if args.check_ready => ask::<S>(args),
        _ => end_process(code(S::NAME, serve::<S>(args))),
    };
    ExitCode::from(code(S::NAME, done))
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

fn config<S: Service>(args: ServeArgs) -> Result<S::Config, ConfigError> {
    let sources = Sources::of_process(S::NAME, args.config, args.set);
    // First, because such a variable is often why the rest is refused.
    unread_variables::<S::Config>(&sources).iter().for_each(|unread| warn(unread));
    load(&sources, S::validate)
}

fn warn(what: &str) {
    remark(&format!("warning: {what}"));
}

fn check<S: Service>(args: ServeArgs) -> Result<(), Failure> {
    let config = config::<S>(args)?;
    open_files::raise();
    let common = config.common();
    let tls = Tls::load(common.tls, common.auth, S::NAME)?;
    Authenticator::load(common.auth)?;
    common.auth.machines_file.as_deref().map(crate::roster::Roster::read).transpose()?;
    check_address("server.listen", common.server.listen)?;
    check_address("server.admin_listen", common.server.admin_listen)?;
    S::examine(&config, tls.as_ref())?.iter().for_each(|found| warn(found));
    line(&format!("{}: the configuration is valid", S::NAME)).map_err(|error| Failure::Run(error.into()))
}

fn print<S: Service>(args: ServeArgs) -> Result<(), Failure> {
    let text = toml::to_string_pretty(&config::<S>(args)?).map_err(|error| Failure::Config(error.into()))?;
    bytes(hide(&text).as_bytes()).map_err(|error| Failure::Run(error.into()))
}

fn print_schema<S: Service>() -> Result<(), Failure> {
    line(&format!("{:#}", schema::<S::Config>())).map_err(|error| Failure::Run(error.into()))
}

fn ask<S: Service>(args: ServeArgs) -> Result<(), Failure> {
    ready_probe::ready(config::<S>(args)?.common().server.admin_listen).map_err(Failure::Run)
}

fn serve<S: Service>(args: ServeArgs) -> Result<(), Failure> {
    let config = config::<S>(args)?;
    telemetry::init(config.common().log, S::LOG_UNLESS_TOLD)?;
    open_files::raise();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::Start(error.into()))?;
    let ended = runtime.block_on(until_signalled::<S>(config));
    // What has not ended by now was named already; blocking work must not hold the process.
    runtime.shutdown_background();
    ended
}

async fn until_signalled<S: Service>(config: S::Config) -> Result<(), Failure> {
    let mut signals = Signals::new().map_err(|error| Failure::Start(error.into()))?;
    let hangups = hangups(S::takeover_folder(&config).is_some());
    let process = tokio::select! {
        process = Process::start::<S>(config) => process,
        name = signals.next() => {
            tracing::info!(signal = name, "ended while it was starting");
            return Ok(());
        }
    };
    let process = process?;
    tracing::info!(service = S::NAME, grpc = %process.grpc_address(), admin = %process.admin_address(), "serving");
    let shutdown = process.shutdown().clone();
    let twice = async {
        tracing::info!(signal = signals.next().await, "asked to end; a second signal ends it at once");
        shutdown.request();
        signals.next().await
    };
    tokio::select! {
        ended = process.wait() => ended.map_err(|error| Failure::Run(error.into())),
        never = start_next(hangups) => match never {},
        name = twice => Err(Failure::Run(format!("a second signal ({name}) ended it before it had drained").into())),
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

    /// The name of the next one.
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

/// The exit code of a command that ended like this.
fn code(service: &str, done: Result<(), Failure>) -> u8 {
    done.map_or_else(|failure| report(service, &failure), |()| 0)
}

/// Tells what went wrong; returns the exit code.
fn report(service: &str, failure: &Failure) -> u8 {
    let (what, error, exit) = match failure {
        Failure::Config(error) => ("is not configured right", error, Exit::Usage),
        Failure::Start(error) => ("did not start", error, Exit::Failure),
        Failure::Run(error) => ("failed", error, Exit::Failure),
    };
    remark(&format!("error: {service} {what}: {}", chain(error.as_ref())));
    exit as u8
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_of_a_server_begins_with_what_the_program_does() {
        let help = command("flashdns").render_help().to_string();
        assert!(help.starts_with("Run the server, with or without the word `serve`\n"), "{help}");
    }
}
