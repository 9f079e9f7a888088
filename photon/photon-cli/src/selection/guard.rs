//! Keeps commands inside the selected project when their requests carry none.
//!
//! Zones, domains, buckets, access keys and tokens have names that are unique in the cloud. This check prevents
//! mistakes; the servers decide what a caller may do.

use anyhow::{Context as _, Result};
use flashdns_proto::v1::GetQuotaRequest;
use photon_projects::SYSTEM_PROJECT;
use tonic::Status;

use super::{
    current, includes,
    lookup::{FindProject as _, Project},
};
use crate::{
    cli::Cli,
    connect::{FlashDns, LightningStor},
    context::{self, Context},
    dns,
    invocation::{Invocation, is_under},
    question,
    service::name_or_id,
    storage, token,
};

#[derive(Debug, Clone, Copy)]
enum Kind {
    Zone,
    Domain,
    Bucket,
    AccessKey,
    Token,
}

/// Returns the existing resources that the command names.
fn subjects(invocation: &Invocation<'_>) -> Option<(Kind, Vec<String>)> {
    let words: Vec<_> = invocation.path.split(' ').collect();
    let (kind, argument) = match words[..] {
        ["dns", "zone", "create"]
        | ["token", "create"]
        | ["storage", "bucket" | "key", "create" | "import"] => {
            return None;
        }
        // These sign their requests as the project, which another project's bucket policy may admit.
        ["storage", "object", ..] => return None,
        ["storage", "policy", "minio"] => {
            return Some((
                Kind::Bucket,
                invocation.value("buckets")?.split(' ').map(str::to_owned).collect(),
            ));
        }
        ["dns", "domain", ..] => (Kind::Domain, "domain"),
        ["dns", ..] => (Kind::Zone, "zone"),
        ["storage", "key", ..] => (Kind::AccessKey, "id"),
        ["storage", ..] => (Kind::Bucket, "bucket"),
        ["token", ..] => (Kind::Token, "name"),
        _ => return None,
    };
    Some((kind, vec![invocation.value(argument)?]))
}

/// Fails if the caller cannot see the selected project, or the command names another owner's resource.
pub(crate) async fn check(cli: &Cli, invocation: &Invocation<'_>) -> Result<()> {
    let selection = current();
    let needs_owner = selection.project.is_some() || question::is_expected(invocation);
    if !needs_owner || !is_under(&invocation.path, &["dns", "storage", "token"]) {
        return Ok(());
    }
    let context = context::load(cli.context.as_deref())?;
    if let Some(project) = &selection.project {
        let result = require_visible(&invocation.path, project, &context, cli.timeout_s).await;
        result.context("the selected project cannot be used")?;
    }
    let Some((kind, names)) = subjects(invocation) else { return Ok(()) };
    for name in names {
        // The command itself reports a resource that does not exist.
        if let Some(owner) = find_owner(kind, &name, context.clone(), cli.timeout_s).await? {
            check_owner(invocation, &name, &owner)?;
        }
    }
    Ok(())
}

fn check_owner(invocation: &Invocation<'_>, name: &str, owner: &Project) -> Result<()> {
    let description = match owner.id.as_str() {
        "" => "no project".to_owned(),
        id => format!("project {}", name_or_id(&owner.name, id)),
    };
    current().owner.get_or_init(|| description.clone());
    let is_first_assignment = owner.id.is_empty() && invocation.path == "dns zone assign";
    if includes(&owner.id, &owner.name) || is_first_assignment {
        return Ok(());
    }
    let selected = super::name().unwrap_or_default();
    let option = match owner.id.as_str() {
        "" => "--all-projects".to_owned(),
        id => format!("--project {}", name_or_id(&owner.name, id)),
    };
    let message =
        format!("{name} belongs to {description}, but project {selected} is selected; use {option}");
    Err(Status::not_found(message).into())
}

async fn require_visible(path: &str, project: &str, context: &Context, timeout_s: u64) -> Result<()> {
    if is_under(path, &["dns"]) {
        let client = FlashDns::from_context(context, timeout_s)?;
        let request = client.request(GetQuotaRequest { project: project.to_owned() });
        client.project_zones().get_quota(request).await?;
    } else if is_under(path, &["storage"]) && ![SYSTEM_PROJECT, "(system)"].contains(&project) {
        // The system project has no record to look up.
        LightningStor::from_context(context, timeout_s)?.find_project(project).await?;
    }
    Ok(())
}

/// Returns `None` if the caller sees no such resource. An operator's resource has an empty project ID.
async fn find_owner(kind: Kind, name: &str, context: Context, timeout_s: u64) -> Result<Option<Project>> {
    match kind {
        Kind::Zone => dns::project_of_zone(&FlashDns::from_context(&context, timeout_s)?, name).await,
        Kind::Domain => dns::project_of_domain(&context, name, timeout_s).await,
        Kind::Bucket => {
            storage::project_of_bucket(&LightningStor::from_context(&context, timeout_s)?, name).await
        }
        Kind::AccessKey => {
            storage::project_of_key(&LightningStor::from_context(&context, timeout_s)?, name).await
        }
        Kind::Token => token::project_of_token(context, name, timeout_s).await,
    }
}
