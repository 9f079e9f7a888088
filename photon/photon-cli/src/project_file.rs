//! `photon diff`, `apply` and `export`: a project as one TOML file.
//!
//! [`parse`] turns a file into resources, and [`read`] and [`state`] do the same for a project. [`plan`] compares
//! the two. [`check`] has the services validate the steps' [`calls`], and [`run`] makes the same calls for real.
//! The tables in [`kinds`] relate the file's keys to the APIs' fields, so most new settings take one line.
//!
//! There is no state file: each resource's record names the file that created it.

mod calls;
mod check;
mod cloud;
mod content;
mod export;
mod field;
pub(crate) mod inventory;
mod json;
mod kinds;
mod objects;
mod parse;
mod plan;
mod print;
mod read;
mod references;
mod report;
mod resource;
mod run;
mod schema;
mod secret_file;
mod shorthand;
mod state;
mod syntax;
mod template;
#[cfg(test)]
mod tests;
mod wire;

use std::{collections::BTreeSet, path::PathBuf};

use anyhow::{Result, ensure};
use clap::{Args, Subcommand};
use photon_client::translation::shell_quote;
use photon_runtime::operator::NonInteractive;
use tonic::{Code, Status};

use self::{
    cloud::{Cloud, has_code},
    plan::Plan,
    read::Depth,
    resource::ProjectFile,
    state::State,
};
use crate::{
    context,
    failure::{Misuse, ProgramExit},
    output::{Output, line, remark},
    question::confirm,
    selection,
};

const DIFFERS_EXIT_CODE: i32 = 2;

const DIFF_EXAMPLES: &str = "Examples:
  photon diff shop.toml
  photon diff shop.toml --project staging --var domain=staging.example --prune

Exits with 0 if nothing differs, and with 2 if `photon apply` would change something.";

const APPLY_EXAMPLES: &str = "Examples:
  photon apply shop.toml
  photon apply shop.toml --project staging --var domain=staging.example --yes
  photon apply shop.toml --prune --allow-destroy instance.web-2

After an interruption, run it again.";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show what applying a project file would change, restart and destroy.
    #[command(after_help = DIFF_EXAMPLES)]
    Diff(Input),
    /// Validate a project file, and change the project to match it.
    #[command(after_help = APPLY_EXAMPLES)]
    Apply(Apply),
    /// Print the project as a project file, without secrets.
    Export {
        /// The file's own name. Default: that of the only file applied so far, else the project's.
        #[arg(long)]
        name: Option<String>,
        /// Print the JSON Schema of project files instead, for an editor.
        #[arg(long, conflicts_with = "name")]
        schema: bool,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Input {
    /// The project file, in TOML.
    file: PathBuf,
    /// Set a variable. Repeatable.
    #[arg(long = "var", value_name = "NAME=VALUE", value_parser = variable)]
    variables: Vec<(String, String)>,
    /// Delete the resources that this file created and no longer has.
    #[arg(long)]
    prune: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Apply {
    #[command(flatten)]
    input: Input,
    /// Allow the plan to destroy this resource's data, e.g. instance.web-1. Repeatable.
    #[arg(long, value_name = "RESOURCE")]
    allow_destroy: Vec<String>,
    /// Only if the plan is still the one that `photon diff` showed with this ID.
    #[arg(long, value_name = "ID")]
    if_plan: Option<String>,
    /// Skip confirmation. Required without a terminal.
    #[arg(long)]
    yes: bool,
}

fn variable(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE, such as domain=example.org")?;
    Ok((name.to_owned(), value.to_owned()))
}

pub(crate) async fn dispatch(
    command: Command,
    context: Option<&str>,
    output: Output,
    timeout_s: u64,
) -> Result<()> {
    ensure!(
        !selection::is_all_projects(),
        Misuse("a file describes one project; leave out --all-projects".to_owned())
    );
    let project = selection::project().unwrap_or_default();
    let connect = async || Cloud::connect(context::load(context)?, &project, timeout_s).await;
    match command {
        Command::Diff(input) => {
            let file = parse::read(&input.file, &input.variables)?;
            Box::pin(diff(&file, input.prune, &connect().await?, output)).await
        }
        Command::Apply(args) => {
            let file = parse::read(&args.input.file, &args.input.variables)?;
            Box::pin(apply(&file, &args, &connect().await?, output)).await
        }
        Command::Export { schema: true, .. } => Ok(line(&format!("{:#}", schema::schema()))?),
        Command::Export { name, .. } => Box::pin(export_project(name, &connect().await?, output)).await,
    }
}

async fn read_state(file: &ProjectFile, prunes: bool, cloud: &Cloud) -> Result<State> {
    let unreachable = file.resources.values().filter(|resource| !cloud.has(resource.kind.service));
    let mistakes = unreachable
        .map(|resource| (resource.line, format!("the context has no {}", resource.kind.service.name())));
    file.refuse(mistakes.collect())?;
    let depth = if prunes { Depth::Complete(Some(file)) } else { Depth::Mentioned(file) };
    let mut state = State::new(&Box::pin(read::read(cloud, depth)).await?)?;
    secret_file::mark_lost_secrets(file, &mut state);
    Ok(state)
}

/// Prints a plan, and returns its fingerprint.
fn show(plan: &Plan<'_>, is_validated: bool, cloud: &Cloud, output: Output) -> Result<String> {
    plan.ensure_no_other_owner()?;
    for resource in plan.file.resources.values() {
        let Some(current) = plan.state.resources.get(&resource.id) else { continue };
        // An older site's settings are compared on its listeners.
        let is_exempt = |key: &str| ["key", "replace-dns-records"].contains(&key) || key.starts_with("site-");
        for key in resource.kind.fields.iter().map(|field| field.key).filter(|key| !is_exempt(key)) {
            if !resource.values[key].is_null() && current.resource.values[key].is_null() {
                remark(&format!(
                    "warning: the current {key} of {} is unknown, so it is not compared",
                    resource.id
                ));
            }
        }
    }
    let fingerprint = plan.fingerprint(&cloud.project.id);
    line(&match output {
        Output::Table => report::text(plan, &cloud.project.name, &fingerprint),
        Output::Json => format!("{:#}", report::json(plan, &fingerprint, is_validated)),
    })?;
    Ok(fingerprint)
}

async fn diff(file: &ProjectFile, prunes: bool, cloud: &Cloud, output: Output) -> Result<()> {
    let state = read_state(file, prunes, cloud).await?;
    let mut plan = Plan::new(file, &state, prunes)?;
    let is_validated = match check::check(&mut plan, cloud).await {
        Err(error) if has_code(&error, Code::PermissionDenied) => {
            remark(&format!(
                "warning: the plan is not validated, because your role does not allow it: {error}"
            ));
            false
        }
        result => result.map(|()| true)?,
    };
    show(&plan, is_validated, cloud, output)?;
    ensure!(plan.steps.is_empty(), ProgramExit(DIFFERS_EXIT_CODE));
    Ok(())
}

async fn apply(file: &ProjectFile, args: &Apply, cloud: &Cloud, output: Output) -> Result<()> {
    let prunes = args.input.prune;
    let state = read_state(file, prunes, cloud).await?;
    let mut plan = Plan::new(file, &state, prunes)?;
    let unchecked_fingerprint = plan.fingerprint(&cloud.project.id);
    check::check(&mut plan, cloud).await?;
    let fingerprint = show(&plan, true, cloud, output)?;
    if plan.steps.is_empty() {
        // A certificate may still be missing.
        return run::run(&plan, cloud).await;
    }
    let conflict = || {
        Status::aborted("the project or the file has changed since the plan was shown; nothing was changed")
    };
    ensure!(args.if_plan.as_ref().is_none_or(|expected| *expected == fingerprint), conflict());
    ensure_losses_allowed(&plan, &args.allow_destroy)?;
    confirm("This makes the changes above.", args.yes, NonInteractive::Refused)?;
    if !args.yes {
        let state = read_state(file, prunes, cloud).await?;
        ensure!(
            Plan::new(file, &state, prunes)?.fingerprint(&cloud.project.id) == unchecked_fingerprint,
            conflict()
        );
    }
    run::run(&plan, cloud).await?;
    remark(&format!("applied {}", file.path.display()));
    Ok(())
}

fn ensure_losses_allowed(plan: &Plan<'_>, allowed: &[String]) -> Result<(), Misuse> {
    let destroyed =
        plan.steps.iter().filter(|step| step.loss.is_some()).map(|step| step.resource.id.to_string());
    let options: Vec<_> = destroyed
        .filter(|id| !allowed.contains(id))
        .map(|id| format!("--allow-destroy {}", shell_quote(&id)))
        .collect();
    if options.is_empty() {
        return Ok(());
    }
    Err(Misuse(format!(
        "the plan loses data, so nothing was changed; to accept that, add: {}",
        options.join(" ")
    )))
}

async fn export_project(name: Option<String>, cloud: &Cloud, output: Output) -> Result<()> {
    let listing = read::read(cloud, Depth::Complete(None)).await?;
    let state = State::new(&listing)?;
    let files: BTreeSet<_> =
        state.resources.values().map(|observed| &observed.file).filter(|file| !file.is_empty()).collect();
    let only_file = files.first().copied().filter(|_| files.len() == 1);
    let name = name.as_ref().or(only_file).unwrap_or(&cloud.project.name);
    let printed = print::print(name, &export::resources(&state));
    match output {
        Output::Table => line(printed.text.trim_end())?,
        Output::Json => line(&format!(
            "{:#}",
            serde_json::json!({ "text": printed.text, "missing_files": printed.missing_files })
        ))?,
    }
    for row in inventory::undescribed(&listing) {
        remark(&format!("warning: a project file cannot describe {} {}", row.kind, row.name));
    }
    for (id, observed) in state.resources.iter().filter(|(id, _)| id.kind == "instance") {
        for key in ["image", "user-data"].into_iter().filter(|key| observed.resource.values[key].is_null()) {
            remark(&format!("warning: the {key} of {id} is unknown"));
        }
    }
    if !printed.missing_files.is_empty() {
        remark(&format!("Put these beside the file before you use it: {}", printed.missing_files.join(", ")));
    }
    Ok(())
}
