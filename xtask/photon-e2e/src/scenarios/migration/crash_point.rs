//! A migrator in a process of its own that ends by SIGKILL before or after a named step, exactly there.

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

use super::House;
use crate::{cloud::database, process::Process};

/// What it is to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum MigratorAction {
    Run,
    RollBack,
    Complete,
}

/// Which records, how, until when, and where the two clusters are.
#[derive(Debug, Clone, Args)]
pub(crate) struct Options {
    deed: MigratorAction,
    service: String,
    /// As [`Step`] and [`Moment`] are written.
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

/// Moves records until the step.
///
/// # Errors
/// When it ends in any other way than by the signal.
pub(crate) async fn run(options: Options) -> Result<ExitCode> {
    let Options { deed, service, step, moment, .. } = options.clone();
    let migration = migration(options).await?;
    let wanted = format!("{step} {moment}");
    let migration = migration.observed(move |step, moment| {
        if format!("{step:?} {moment:?}") == wanted {
            // Nothing of this process runs behind it.
            raise(Signal::SIGKILL).ok();
        }
    });
    let phase = match deed {
        MigratorAction::Run => migration.run().await?,
        MigratorAction::RollBack => migration.roll_back().await?,
        MigratorAction::Complete => migration.complete().await?,
    };
    bail!("{service} is {phase}, and there was no {step} {moment}")
}

async fn migration(options: Options) -> Result<Migration> {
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

/// Starts one, as a process beside this one.
pub(super) fn start(
    house: &House,
    deed: MigratorAction,
    service: &str,
    (step, moment): (Step, Moment),
) -> Result<Process> {
    let deed = deed.to_possible_value().context("every deed has a name")?;
    let (step, moment) = (format!("{step:?}"), format!("{moment:?}"));
    let (ca, token) =
        (house.cloud.ca().display().to_string(), house.cloud.token_file().display().to_string());
    let mut words =
        vec!["migrator", deed.get_name(), service, &step, &moment, "--ca", &ca, "--token-file", &token];
    let (chainfire, flaredb) = (house.keys.urls(), house.cloud.database_urls());
    chainfire.iter().for_each(|url| words.extend(["--chainfire", url]));
    flaredb.iter().for_each(|url| words.extend(["--flaredb", url]));
    let program = std::env::current_exe()?.display().to_string();
    Process::start(&program, &words, &house.folder.join("migrator.log"))
}
