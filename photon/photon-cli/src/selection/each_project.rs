//! `--all-projects` for a user with roles in several projects.
//!
//! A member's session acts in one project for the life of a process, so the list runs once per project.

use std::{
    collections::{BTreeSet, HashSet},
    env,
    ffi::OsString,
    process::{Command, Stdio},
    time::Duration,
};

use anyhow::Result;
use serde_json::Value;

use super::VARIABLE;
use crate::{
    cli::Cli,
    context,
    failure::ProgramExit,
    invocation::Invocation,
    login::session,
    output::{Output, line},
};

const LISTS: [&str; 7] = ["audit", "flows", "list", "names", "status", "top", "usage"];

/// Returns false if the command must run as usual.
pub(crate) async fn list_if_needed(
    cli: &Cli,
    invocation: &Invocation<'_>,
    args: &[OsString],
) -> Result<bool> {
    let projects = projects(cli, invocation).await?;
    if projects.is_empty() {
        return Ok(false);
    }
    list(&projects, args, cli.output)?;
    Ok(true)
}

/// Returns the names of the projects to list. It is empty if one request covers all that the caller can see.
async fn projects(cli: &Cli, invocation: &Invocation<'_>) -> Result<BTreeSet<String>> {
    let is_list = LISTS.contains(&invocation.command.get_name());
    let names_resource = invocation.path != "audit" && !invocation.positional_values().is_empty();
    let is_stream = invocation.has("follow") || invocation.has("csv");
    if !cli.all_projects || !is_list || names_resource || is_stream {
        return Ok(BTreeSet::new());
    }
    let context = context::load(cli.context.as_deref())?;
    if session::read(&context).is_none() {
        return Ok(BTreeSet::new());
    }
    let roles = session::current_user(&context, Duration::from_secs(cli.timeout_s)).await?.roles;
    let is_operator = roles.iter().any(|grant| grant.project_id.is_empty());
    Ok(roles.into_iter().filter(|_| !is_operator).map(|grant| grant.project_name).collect())
}

/// Prints a table per project, or one JSON array.
fn list(projects: &BTreeSet<String>, args: &[OsString], output: Output) -> Result<()> {
    let mut rows: Vec<Value> = Vec::new();
    for project in projects {
        let mut command = Command::new(env::current_exe()?);
        command.args(without_selection(args)).env(VARIABLE, project).stderr(Stdio::inherit());
        let result = command.output()?;
        if !result.status.success() {
            return Err(ProgramExit(result.status.code().unwrap_or(1)).into());
        }
        match output {
            Output::Table => {
                line(&format!("Project {project}:\n{}", String::from_utf8_lossy(&result.stdout)))?
            }
            Output::Json => rows.extend(serde_json::from_slice::<Vec<Value>>(&result.stdout)?),
        }
    }
    if output == Output::Json {
        // Every project lists the shared networks and public images.
        let mut seen = HashSet::new();
        rows.retain(|row| seen.insert(row.to_string()));
        line(&serde_json::to_string_pretty(&rows)?)?;
    }
    Ok(())
}

fn without_selection(args: &[OsString]) -> impl Iterator<Item = &OsString> {
    args.iter().zip(args.iter().skip(1)).filter_map(|(previous, arg)| {
        let is_option =
            matches!(arg.to_string_lossy().split('=').next(), Some("--project" | "--all-projects"));
        (!is_option && previous != "--project").then_some(arg)
    })
}
