//! `photon project`: manages projects, which isolate one team's resources from those of others.

mod delete;
mod limits;
mod remote;

use std::{sync::Arc, time::Duration};

use anyhow::Result;
use clap::Subcommand;
use flaredb_client::RdbClient;
use metadata_store::{FlareDbStore, OpenError};
use photon_projects::{EditError, Editor, NAMESPACE, Project};
use serde::Serialize;

use crate::{
    connect::{Credentials, failover},
    context::{self, Context},
    failure::Misuse,
    output::{Output, Row},
};

/// Subcommands for projects.
#[derive(Debug, Subcommand)]
pub(crate) enum ProjectCommand {
    /// Create a project, e.g. `photon project create shop`.
    Create {
        /// Project name: up to 64 letters, digits, '-', '_' and '.'.
        name: String,
    },
    /// List projects. The `default` project always exists.
    List,
    /// Show a project's usage and quotas.
    Show {
        /// Project name or ID. Default: your project; for operators, `default`.
        project: Option<String>,
    },
    /// Set a project's quotas and budgets; see `photon project show`. Existing resources over quota are kept.
    Limit(Box<limits::Limit>),
    /// Delete a project with its tokens, roles and domain grants. It must have no buckets, access keys, load
    /// balancers, networks, routers, floating IPs, instances, volumes, images, instance backups or DNS zones.
    Delete {
        /// Project name or ID.
        project: String,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Rename a project. Its ID and account number do not change.
    Rename {
        /// Project name or ID.
        project: String,
        /// The new name.
        name: String,
    },
}

#[derive(Debug, Serialize)]
struct ProjectRow {
    id: String,
    name: String,
    account: String,
}

impl From<Project> for ProjectRow {
    fn from(Project { id, name, account }: Project) -> Self {
        Self { id, name, account }
    }
}

impl Row for ProjectRow {
    const COLUMNS: &'static [&'static str] = &["NAME", "ID", "ACCOUNT"];

    fn cells(&self) -> Vec<String> {
        vec![self.name.clone(), self.id.clone(), self.account.clone()]
    }
}

/// Runs a `photon project` subcommand. Fails if the context has no FlareDB, or if FlareDB is unreachable or
/// rejects the change.
pub(crate) async fn run(
    command: ProjectCommand,
    context: Option<&str>,
    output: Output,
    timeout_s: u64,
) -> Result<()> {
    let context = context::load(context)?;
    if crate::login::session::read(&context).is_some() {
        return remote::run(command, context, output, timeout_s).await;
    }
    run_directly(command, context, output, timeout_s).await
}

async fn run_directly(
    command: ProjectCommand,
    context: Context,
    output: Output,
    timeout_s: u64,
) -> Result<()> {
    match command {
        ProjectCommand::Create { name } => {
            let project = open_or_create(&context, timeout_s).await?.create_project(&name).await?;
            Ok(output.row(&ProjectRow::from(project))?)
        }
        ProjectCommand::List => {
            let projects = match open(&context, timeout_s).await? {
                Some(editor) => editor.projects().await?,
                None => vec![Project::default()],
            };
            let rows: Vec<_> = projects.into_iter().map(ProjectRow::from).collect();
            Ok(output.rows(&rows)?)
        }
        ProjectCommand::Rename { project, name } => {
            let editor = open(&context, timeout_s).await?;
            let editor =
                editor.ok_or_else(|| EditError::Missing { what: "project", name: project.clone() })?;
            let renamed_project = editor.rename_project(&project, &name).await?;
            Ok(output.row(&ProjectRow::from(renamed_project))?)
        }
        ProjectCommand::Show { project } => {
            limits::show(&project.unwrap_or_default(), &context, timeout_s, output).await
        }
        ProjectCommand::Limit(limit) => limits::limit(*limit, &context, timeout_s, output).await,
        ProjectCommand::Delete { project, yes } => delete::run(&project, yes, &context, timeout_s).await,
    }
}

/// Opens the store of projects and tokens. Returns `None` if its namespace has not been created yet.
pub(crate) async fn open(context: &Context, timeout_s: u64) -> Result<Option<Editor>> {
    match connect(context, timeout_s, false).await? {
        Ok(editor) => Ok(Some(editor)),
        Err(OpenError::Namespace { .. }) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Like [`open`], but creates the namespace if it is missing, which requires write access.
pub(crate) async fn open_or_create(context: &Context, timeout_s: u64) -> Result<Editor> {
    Ok(connect(context, timeout_s, true).await??)
}

async fn connect(context: &Context, timeout_s: u64, create: bool) -> Result<Result<Editor, OpenError>> {
    let store = FlareDbStore::over(database(context, timeout_s)?, NAMESPACE, create).await;
    Ok(store.map(|store| Editor::new(Arc::new(store))))
}

/// Returns a client for the context's FlareDB.
pub(crate) fn database(context: &Context, timeout_s: u64) -> Result<RdbClient> {
    let voters = failover::roster(context).into_iter().filter(|node| node.voter);
    let endpoints = failover::with_node_endpoints(context.flaredb_endpoints.clone(), voters);
    if endpoints.is_empty() && crate::login::is_login(context) {
        return Err(Misuse(
            "this requires an operator's token from tokens.toml; to get one, run on a voter: photon login --print".to_owned(),
        )
        .into());
    }
    if endpoints.is_empty() {
        let message = "the context has no FlareDB, which keeps projects and their tokens. A cloud without it has the project \
                     default alone, and operators by photon pki token. If it has one: photon context update NAME \
                     --flaredb-endpoint URL";
        return Err(Misuse(message.to_owned()).into());
    }
    Credentials::read(context)?.flaredb(endpoints, Duration::from_secs(timeout_s))
}
