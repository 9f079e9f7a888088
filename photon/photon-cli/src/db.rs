//! `photon db`: a project's namespaces in FlareDB, and their records.

use anyhow::{Context as _, Result};
use clap::Subcommand;
use flaredb_client::{
    RdbClient,
    commands::{Environment, RecordCommand},
};
use flaredb_proto::v1::ProjectNamespace;
use indicatif::HumanBytes;
use photon_runtime::operator::NonInteractive;
use serde::Serialize;

use crate::{
    connect::flaredb,
    context,
    outcome::report,
    output::{Output, Row},
    question::confirm,
    selection,
    storage::parse_size,
};

pub(crate) const EXAMPLES: &str = "Examples:
  photon db create carts --size 64M
  photon db record put carts ada/book 1 --if-version 0
  photon db record scan carts --prefix ada/
  photon db resize carts 128M

An operator must first grant a budget: photon project limit PROJECT --db-space 1G";

/// Subcommands for namespaces.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a namespace, and reserve its size in the project's budget.
    Create {
        /// Namespace name: up to 63 lower-case letters, digits, '-' and '_'.
        name: String,
        /// Maximum total size of keys and values, e.g. 64M.
        #[arg(long, value_name = "SIZE", value_parser = parse_size)]
        size: u64,
    },
    /// List namespaces with their usage.
    List,
    /// Change a namespace's size. Its records must fit.
    Resize {
        /// Namespace name.
        name: String,
        /// The new size, e.g. 128M.
        #[arg(value_name = "SIZE", value_parser = parse_size)]
        size: u64,
    },
    /// Delete a namespace and all its records.
    Delete {
        /// Namespace name.
        name: String,
        /// Skip confirmation. Required without a terminal.
        #[arg(long)]
        yes: bool,
    },
    /// Read, write and watch the records of a namespace.
    #[command(subcommand)]
    Record(RecordCommand),
}

#[derive(Debug, Serialize)]
struct NamespaceRow {
    name: String,
    project_id: String,
    project_name: String,
    keys: u64,
    keys_max: u64,
    bytes: u64,
    bytes_max: u64,
    history_bytes: u64,
    revision: u64,
    oldest_revision: u64,
}

impl From<ProjectNamespace> for NamespaceRow {
    fn from(namespace: ProjectNamespace) -> Self {
        Self {
            name: namespace.name,
            project_id: namespace.project_id,
            project_name: namespace.project_name,
            keys: namespace.keys,
            keys_max: namespace.keys_max,
            bytes: namespace.bytes,
            bytes_max: namespace.bytes_max,
            history_bytes: namespace.history_bytes,
            revision: namespace.revision,
            oldest_revision: namespace.oldest_revision,
        }
    }
}

impl Row for NamespaceRow {
    const COLUMNS: &'static [&'static str] = &["NAME", "RECORDS", "USED", "SIZE", "PROJECT"];

    fn cells(&self) -> Vec<String> {
        let project = if self.project_name.is_empty() { &self.project_id } else { &self.project_name };
        vec![
            self.name.clone(),
            self.keys.to_string(),
            HumanBytes(self.bytes).to_string(),
            HumanBytes(self.bytes_max).to_string(),
            project.clone(),
        ]
    }
}

pub(crate) async fn run(
    command: Command,
    context: Option<&str>,
    output: Output,
    timeout_s: u64,
) -> Result<()> {
    let client = flaredb::client(&context::load(context)?, timeout_s)?;
    let project = selection::project().unwrap_or_default();
    match command {
        Command::Create { name, size } => {
            let result = client.projects().create(&project, &name, size).await;
            let namespace = result.with_context(|| format!("cannot create namespace {name}"))?;
            Ok(output.row(&NamespaceRow::from(namespace))?)
        }
        Command::List => {
            let namespaces = client.projects().list(&project).await.context("cannot list the namespaces")?;
            let rows: Vec<_> = namespaces.into_iter().map(NamespaceRow::from).collect();
            Ok(output.rows(&rows)?)
        }
        Command::Resize { name, size } => {
            let result = client.projects().resize(&project, &name, size).await;
            let namespace = result.with_context(|| format!("cannot resize namespace {name}"))?;
            Ok(output.row(&NamespaceRow::from(namespace))?)
        }
        Command::Delete { name, yes } => {
            confirm(
                &format!("This deletes namespace {name} and all its records."),
                yes,
                NonInteractive::Refused,
            )?;
            let result = client.projects().delete(&project, &name).await;
            result.with_context(|| format!("cannot delete namespace {name}"))?;
            Ok(report(&format!("deleted {name}"))?)
        }
        Command::Record(command) => Box::pin(run_record(command, client, &project, output)).await,
    }
}

async fn run_record(
    mut command: RecordCommand,
    client: RdbClient,
    project: &str,
    output: Output,
) -> Result<()> {
    // For an operator, the short name would mean a system namespace.
    let name = command.namespace_mut();
    *name = client.projects().get(project, name).await?.full_name;
    command.run(Environment { client: Box::pin(async { Ok(client) }), output, report }).await
}
