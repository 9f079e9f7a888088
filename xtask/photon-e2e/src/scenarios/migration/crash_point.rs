//! A migrator child process that kills itself with SIGKILL just before or after a given step.

use std::{path::PathBuf, process::ExitCode};

use anyhow::{Context as _, Result, bail};
use chainfire_client::{Client, ClientConfig};
use clap::{Args, ValueEnum};
use metadata_store::{
    SERVICES,
    migrate::{Migration, Moment, Step},
};
use nix::sys::signal::{Signal, raise};
use photon_runtime::client::{ClientTls, CredentialFiles};

use super::Clusters;
use crate::{cloud::database, process::Process};

/// The operation that the migrator runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum MigratorAction {
    Run,
    RollBack,
    Complete,
}

/// The child process's arguments.
#[derive(Debug, Clone, Args)]
pub(crate) struct Options {
    action: MigratorAction,
    service: String,
    /// The crash point, as the `Debug` names of a [`Step`] and a [`Moment`].
    step: String,
    moment: String,
    #[arg(long, required = true)]
    chainfire: Vec<String>,
    #[arg(long, required = true)]
    flaredb: Vec<String>,
    #[arg(long)]
    ca: PathBuf,
    #[arg(long)]
    token_file: PathBuf,
}

/// Runs the operation and dies at the crash point. Returns only with an error.
pub(crate) async fn run(options: Options) -> Result<ExitCode> {
    let Options { action, service, step, moment, .. } = options.clone();
    let migration = connect(options).await?;
    let crash_point = format!("{step} {moment}");
    let migration = migration.observed(move |step, moment| {
        if format!("{step:?} {moment:?}") == crash_point {
            // No further code runs in this process.
            raise(Signal::SIGKILL).ok();
        }
    });
    let phase = match action {
        MigratorAction::Run => migration.run().await?,
        MigratorAction::RollBack => migration.roll_back().await?,
        MigratorAction::Complete => migration.complete().await?,
    };
    bail!("{service} is {phase}, and the migrator never reached {step} {moment}")
}

async fn connect(options: Options) -> Result<Migration> {
    let Options { service, chainfire, flaredb, ca, token_file, .. } = options;
    let namespace = SERVICES.into_iter().find(|namespace| namespace.name == service);
    let namespace = namespace.with_context(|| format!("there is no service {service:?}"))?;
    let files = CredentialFiles { ca: Some(ca), token: Some(token_file), identity: None };
    let credentials = ClientTls::read(&files)?;
    let token = credentials.token().map(str::to_owned);
    let target = database(flaredb.clone(), &credentials, token).await?;
    let source = ClientConfig { endpoints: chainfire.clone(), ..ClientConfig::default() };
    Ok(Migration::new(namespace, (Client::connect(source).await?, chainfire), (target, flaredb)))
}

/// Starts the migrator as a child process.
pub(super) fn start(
    clusters: &Clusters,
    action: MigratorAction,
    service: &str,
    (step, moment): (Step, Moment),
) -> Result<Process> {
    let action = action.to_possible_value().context("every action has a name")?;
    let step = format!("{step:?}");
    let moment = format!("{moment:?}");
    let ca = clusters.cloud.ca().display().to_string();
    let token = clusters.cloud.token_file().display().to_string();
    let mut args =
        vec!["migrator", action.get_name(), service, &step, &moment, "--ca", &ca, "--token-file", &token];
    let chainfire = clusters.chainfire.urls();
    let flaredb = clusters.cloud.database_urls();
    chainfire.iter().for_each(|url| args.extend(["--chainfire", url]));
    flaredb.iter().for_each(|url| args.extend(["--flaredb", url]));
    let program = std::env::current_exe()?.display().to_string();
    Process::start(&program, &args, &clusters.dir.join("migrator.log"))
}
