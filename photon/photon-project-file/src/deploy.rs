//! `diff` and `apply`: reads the project, makes a plan, shows it, and runs it.

use std::time::Duration;

use anyhow::{Result, ensure};
use photon_client::{failure::Misuse, interruptions, reporter::Reporter, translation::shell_quote};
use photon_runtime::output::{Output, line, remark};
use tonic::{Code, Status};

use crate::{
    check,
    cloud::{Cloud, has_code},
    plan::{Options, Plan},
    read::{self, Depth},
    report,
    resource::ProjectFile,
    run, secret_file,
    state::State,
    takeover,
};

/// The user's consent and time limits for one run.
#[derive(Debug)]
pub struct Rollout {
    /// The resources whose data the plan may destroy.
    pub allowed_losses: Vec<String>,
    /// The ID that the plan must have.
    pub expected_plan: Option<String>,
    /// Whether the user need not be asked.
    pub is_confirmed: bool,
    /// How long an instance may take to pass its health checks. Zero turns all waits for health off.
    pub health_timeout: Duration,
    /// How long a drained member's requests may take to end.
    pub drain_timeout: Duration,
}

async fn read_state(file: &ProjectFile, options: &Options, cloud: &Cloud) -> Result<State> {
    let unreachable = file.resources.values().filter(|resource| !cloud.has(resource.kind.service));
    let mistakes = unreachable
        .map(|resource| (resource.line, format!("the context has no {}", resource.kind.service.name())));
    file.refuse(mistakes.collect())?;
    let needs_all = options.prunes || !file.renamed_from.is_empty();
    let depth = if needs_all { Depth::Complete(Some(file)) } else { Depth::Mentioned(file) };
    let mut listing = Box::pin(read::read(cloud, depth)).await?;
    takeover::rename(&mut listing, file);
    let mut state = State::new(&listing)?;
    takeover::claim(&mut state, file, options);
    secret_file::mark_lost_secrets(file, &mut state);
    Ok(state)
}

/// Prints a plan, and returns its fingerprint.
fn show(plan: &Plan<'_>, is_validated: bool, cloud: &Cloud, output: Output) -> Result<String> {
    plan.ensure_no_other_owner()?;
    for resource in plan.file.resources.values() {
        let Some(current) = plan.state.resources.get(&resource.id) else { continue };
        if current.row["unsettled"].is_string() {
            continue;
        }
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
    let found: Vec<_> = plan.steps.iter().flat_map(|step| step.interruptions.clone()).collect();
    interruptions::report(&found, &cloud.project.id, &Reporter::Terminal);
    Ok(fingerprint)
}

/// Prints the plan for a file, and returns whether it changes anything.
pub async fn diff(file: &ProjectFile, options: &Options, cloud: &Cloud, output: Output) -> Result<bool> {
    let state = read_state(file, options, cloud).await?;
    let mut plan = Plan::new(file, &state, options)?;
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
    Ok(!plan.is_empty())
}

/// Changes the project to match a file.
pub async fn apply(
    file: &ProjectFile,
    options: &Options,
    rollout: &Rollout,
    cloud: &Cloud,
    output: Output,
) -> Result<()> {
    let mut state = read_state(file, options, cloud).await?;
    if run::await_rebuilds(file, &state, cloud).await? {
        state = read_state(file, options, cloud).await?;
    }
    let mut plan = Plan::new(file, &state, options)?;
    let project = &cloud.project.id;
    let unchecked = (plan.fingerprint(project), plan.steps_fingerprint(project));
    plan.ensure_nodes_are_up()?;
    check::check(&mut plan, cloud).await?;
    let fingerprint = show(&plan, true, cloud, output)?;
    if plan.is_empty() {
        // A certificate may still be missing.
        return run::run(&plan, rollout, cloud).await;
    }
    let conflict = || {
        Status::aborted("the project or the file has changed since the plan was shown; nothing was changed")
    };
    ensure!(rollout.expected_plan.as_ref().is_none_or(|expected| *expected == fingerprint), conflict());
    ensure_losses_allowed(&plan, &rollout.allowed_losses)?;
    if !rollout.is_confirmed {
        cloud.commands.confirm("This makes the changes above.")?;
        let state = read_state(file, options, cloud).await?;
        ensure!(Plan::new(file, &state, options)?.fingerprint(project) == unchecked.0, conflict());
    }
    if rollout.is_confirmed && plan.takeovers.is_empty() {
        run::run(&plan, rollout, cloud).await?;
    } else {
        Box::pin(takeover::run(&plan.takeovers, file, cloud)).await?;
        Box::pin(plan_again_and_run(&plan, (options, &unchecked.1), rollout, cloud)).await?;
    }
    remark(&format!("applied {}", file.path.display()));
    Ok(())
}

/// Takeovers change versions and names, and the members' health may change while the user is asked. The steps must
/// be the ones shown.
async fn plan_again_and_run(
    shown: &Plan<'_>,
    (options, steps_fingerprint): (&Options, &str),
    rollout: &Rollout,
    cloud: &Cloud,
) -> Result<()> {
    let state = read_state(shown.file, options, cloud).await?;
    let mut plan = Plan::new(shown.file, &state, options)?;
    if let Some(observed) = plan.takeovers.first() {
        let id = &observed.resource.id;
        let message = format!("{id} was not taken over; if a node has an older release, upgrade it first");
        return Err(Status::failed_precondition(message).into());
    }
    ensure!(
        plan.steps_fingerprint(&cloud.project.id) == steps_fingerprint,
        Status::aborted("the project has changed since the plan was shown; no step was taken")
    );
    check::check(&mut plan, cloud).await?;
    run::run(&plan, rollout, cloud).await
}

pub(crate) fn ensure_losses_allowed(plan: &Plan<'_>, allowed: &[String]) -> Result<(), Misuse> {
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
