//! `photon app`: the Compose applications of project files.

mod compose;
mod list;

use std::time::Duration;

use anyhow::Result;
use clap::Subcommand;
use photon_project_file::apps::{self, Undo};

pub(crate) use self::list::instances;
use crate::{
    connect::PlasmaVmc, context, convention::duration, outcome::report, output::Output, project_file,
    selection, service::Session,
};

pub(crate) const EXAMPLES: &str = "Examples:
  photon app list
  photon app compose blog logs --follow web
  photon app compose blog exec db psql
  photon app undo blog

`photon apply` deploys an application.";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List applications, with their services and the space on their volumes.
    List,
    /// Run Docker Compose in an application's guest.
    Compose {
        /// Application name.
        app: String,
        /// Compose's command and its arguments, such as: logs --follow
        #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true, value_name = "ARGUMENT")]
        arguments: Vec<String>,
    },
    /// Return to the last earlier version that passed its checks, with its data of that time.
    Undo {
        /// Application name.
        app: String,
        /// Return to the state before the last undo instead.
        #[arg(long)]
        reverse: bool,
        /// How long the application may take to pass its checks. With 0, it is not checked.
        #[arg(long = "health-timeout", value_name = "DURATION")]
        #[arg(value_parser = duration::seconds::<u32>, default_value = "10m")]
        health_timeout_s: u32,
        /// Skip confirmation. Required without a terminal.
        #[arg(long)]
        yes: bool,
    },
}

pub(crate) async fn run(
    command: Command,
    context: Option<&str>,
    output: Output,
    timeout_s: u64,
) -> Result<()> {
    let session = Session::new(PlasmaVmc::connect(context, timeout_s)?, output);
    match command {
        Command::List => list::run(&session).await,
        Command::Compose { app, arguments } => compose::run(&app, &arguments, &session, context).await,
        Command::Undo { app, reverse, health_timeout_s, yes } => {
            let project = selection::project().unwrap_or_default();
            let cloud = project_file::connect(&context::load(context)?, &project, timeout_s).await?;
            let health_timeout = Duration::from_secs(health_timeout_s.into());
            let request = Undo { name: app, reverses: reverse, is_confirmed: yes, health_timeout };
            Box::pin(apps::undo(&request, &cloud)).await?;
            Ok(report(&format!("{} is back", request.name))?)
        }
    }
}
