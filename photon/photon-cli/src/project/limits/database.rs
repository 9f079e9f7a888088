//! A project's budget in FlareDB.

use anyhow::Result;
use clap::Args;
use flaredb_proto::v1::{ProjectBudget, SetProjectBudgetRequest};
use photon_runtime::errors::chain;
use tonic::Code;

use super::ProjectUsage;
use crate::{connect::flaredb, context::Context, output::remark, route::direct_access, storage::parse_size};

/// Limits the wait of a caller whose firewall admits only the other services' ports.
const SHOW_TIMEOUT_S: u64 = 3;

/// The database budget.
#[derive(Debug, Args)]
pub(super) struct DatabaseLimits {
    /// Maximum total size of the database namespaces, e.g. 1G. 0 withdraws access and keeps the records.
    #[arg(long, value_name = "SIZE", group = "limits", value_parser = parse_size)]
    db_space: Option<u64>,
    /// Maximum number of database namespaces.
    #[arg(long, value_name = "NUMBER", group = "limits")]
    db_namespaces: Option<u32>,
    /// Maximum number of database watches at each voter.
    #[arg(long, value_name = "NUMBER", group = "limits")]
    db_watches: Option<u32>,
    /// Maximum number of database connections to each voter.
    #[arg(long, value_name = "NUMBER", group = "limits")]
    db_connections: Option<u32>,
    /// Database request units per second at each voter. A small read or write costs one.
    #[arg(long, value_name = "NUMBER", group = "limits")]
    db_rate: Option<u32>,
}

impl DatabaseLimits {
    pub(super) async fn set(&self, project: &str, context: &Context, timeout_s: u64) -> Result<()> {
        let limits = SetProjectBudgetRequest {
            project: String::new(),
            bytes_max: self.db_space,
            namespaces_max: self.db_namespaces,
            watches_max: self.db_watches,
            connections_max: self.db_connections,
            units_per_second: self.db_rate,
        };
        if limits != SetProjectBudgetRequest::default() {
            let request = SetProjectBudgetRequest { project: project.to_owned(), ..limits };
            flaredb::client(context, timeout_s)?.projects().set_budget(request).await?;
        }
        Ok(())
    }
}

impl ProjectUsage {
    /// Adds the database budget. The other quotas are shown even if FlareDB does not answer.
    pub(super) async fn add_database(&mut self, context: &Context, project: &str) -> Result<()> {
        if flaredb::endpoints(context).is_empty() {
            return Ok(());
        }
        let client = flaredb::client(context, SHOW_TIMEOUT_S)?;
        match client.projects().budget(project).await {
            Ok(budget) => self.add_database_budget(&budget),
            // An earlier release knows neither the call nor a project's tokens.
            Err(error) if matches!(error.code(), Code::Unimplemented | Code::Unauthenticated) => {}
            Err(error) => remark(&format!("The database budget is unknown: {}", chain(&error))),
        }
        Ok(())
    }

    fn add_database_budget(&mut self, budget: &ProjectBudget) {
        self.push("db space bytes", Some(budget.bytes_reserved), Some(budget.bytes_max));
        self.push("db namespaces", Some(budget.namespaces.into()), Some(budget.namespaces_max.into()));
        self.push("db watches", None, Some(budget.watches_max.into()));
        self.push("db connections", None, Some(budget.connections_max.into()));
        self.push("db rate", None, Some(budget.units_per_second.into()));
    }
}

/// Reads the usage in a context that has only FlareDB.
pub(super) async fn read_usage(project: &str, context: &Context, timeout_s: u64) -> Result<ProjectUsage> {
    let budget = flaredb::client(context, timeout_s)?.projects().budget(project).await?;
    let id = budget.project_id.clone();
    let name = match project {
        name if !name.is_empty() && name != id => name.to_owned(),
        _ => find_name(&id, context, timeout_s).await.unwrap_or_else(|| id.clone()),
    };
    let mut usage = ProjectUsage { id, name, ..ProjectUsage::default() };
    usage.add_database_budget(&budget);
    Ok(usage)
}

/// Only an operator can read the names in FlareDB.
async fn find_name(id: &str, context: &Context, timeout_s: u64) -> Option<String> {
    let editor = direct_access(context.clone(), timeout_s).open().await.ok()??;
    Some(editor.project(id).await.ok()?.name)
}
