//! Selects the project of a context, after checking that its user or token can work there.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use photon_client::failure::find_cause;
use photon_cluster::cloud::{RoleGrant, User};
use photon_runtime::Token;
use tokio::time::sleep;
use tonic::{Code, Status};

use super::{TOKEN_DELAY, session, write_atomically};
use crate::{
    context::{self, Context},
    selection::{
        lookup::{self, Project},
        stored,
    },
};

/// Stores the project of the context `name`, and describes the result. Without `requested`, keeps the stored
/// project if the caller can still see it, unless `forgets` is set.
pub(super) async fn select(
    name: &str,
    requested: Option<&str>,
    forgets: bool,
    timeout_s: u64,
) -> Result<String> {
    let context = context::load(Some(name))?;
    let previous = stored::of_context(Some(name))?.filter(|_| !forgets);
    let mut caller = "the token".to_owned();
    if let Some(session) = session::read(&context) {
        let user = session::current_user(&context, Duration::from_secs(timeout_s)).await?;
        if user.roles.iter().all(|grant| !grant.project_id.is_empty()) {
            let grant = choose_grant(&user, requested, previous.as_deref().or_else(|| session.scope()))?;
            stored::write(name, grant.map(|grant| grant.project_id.as_str()))?;
            return scope_session(&context, &session, &user.name, grant);
        }
        caller = format!("{} is an operator, and", user.name);
    }
    let project = match requested.or(previous.as_deref()) {
        Some(project) => match find(&context, project, timeout_s).await {
            Err(error) if requested.is_none() && has_code(&error, Code::NotFound) => None,
            result => Some(result.context("the context's project was not changed")?),
        },
        None => None,
    };
    stored::write(name, project.as_ref().map(|project| project.id.as_str()))?;
    Ok(match project {
        Some(project) => format!("{caller} works in project {}", project.name),
        None => format!("{caller} has no project selected; to select one: photon login --project NAME"),
    })
}

/// Returns a member's role in the requested project, else in the previous one, else the first.
fn choose_grant<'a>(
    user: &'a User,
    requested: Option<&str>,
    previous: Option<&str>,
) -> Result<Option<&'a RoleGrant>, Status> {
    let find = |project: &str| {
        user.roles.iter().find(|grant| grant.project_id == project || grant.project_name == project)
    };
    let Some(project) = requested else { return Ok(previous.and_then(find).or_else(|| user.roles.first())) };
    let message = format!("{} has no role in project {project:?}; see: photon whoami", user.name);
    find(project).map(Some).ok_or_else(|| Status::not_found(message))
}

/// Cloud-wide commands and earlier releases take a member's project from the session's scope.
fn scope_session(
    context: &Context,
    session: &Token,
    user: &str,
    grant: Option<&RoleGrant>,
) -> Result<String> {
    let Some(RoleGrant { project_id, project_name, .. }) = grant else {
        return Ok(format!("{user} has no role yet; ask an operator for one"));
    };
    let scoped = session.with_scope(project_id).context("the project's ID is malformed")?;
    write_atomically(&context.token_file, scoped.expose())?;
    Ok(format!("{user} works in project {project_name}"))
}

/// Waits until the services know a new token or session.
async fn find(context: &Context, project: &str, timeout_s: u64) -> Result<Project> {
    let started = Instant::now();
    loop {
        match lookup::find(context, project, timeout_s).await {
            Err(error) if has_code(&error, Code::Unauthenticated) && started.elapsed() < TOKEN_DELAY => {
                sleep(TOKEN_DELAY / 10).await;
            }
            result => return result,
        }
    }
}

fn has_code(error: &anyhow::Error, code: Code) -> bool {
    find_cause::<Status>(error).is_some_and(|status| status.code() == code)
}
