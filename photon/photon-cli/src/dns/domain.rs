//! `photon dns domain`: the domain suffixes that the operator has granted to projects.

use std::collections::HashMap;

use anyhow::{Context as _, Result};
use clap::Subcommand;
use flashdns_proto::v1::GetQuotaRequest;
use photon_projects::{EditError, domains::normalize};
use photon_runtime::{
    ClientTls,
    client::CredentialFiles,
    feature_level::{self, FeatureLevelError, PROJECT_ISOLATION},
};
use serde::Serialize;

use crate::{
    connect::FlashDns,
    context::{self, Context},
    outcome::report,
    output::{Output, Row},
    project,
};

/// Subcommands for domain grants.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Reserve a domain and all names below it for a project's zones, sites and certificates.
    ///
    /// The longest grant owns a name. A new grant of the same domain replaces the old one.
    Grant {
        /// Domain name, e.g. shop.example.org.
        domain: String,
        /// Project name or ID.
        project: String,
    },
    /// Revoke a grant. Existing zones and sites keep serving.
    Revoke {
        /// Domain name, as it was granted.
        domain: String,
    },
    /// List grants. Members see those of their project.
    List,
}

#[derive(Debug, Serialize)]
struct GrantRow {
    domain: String,
    /// `None` if the caller is a project member.
    project_id: Option<String>,
    project_name: Option<String>,
}

impl Row for GrantRow {
    const COLUMNS: &'static [&'static str] = &["DOMAIN", "PROJECT"];

    fn cells(&self) -> Vec<String> {
        let project = self.project_name.as_deref().or(self.project_id.as_deref());
        vec![self.domain.clone(), project.unwrap_or("(yours)").to_owned()]
    }
}

pub(super) async fn run(
    command: Command,
    context: Option<&str>,
    output: Output,
    timeout_s: u64,
) -> Result<()> {
    let context = context::load(context)?;
    match command {
        Command::Grant { domain, project } => {
            let editor = project::open_or_create(&context, timeout_s).await?;
            refuse_outdated_nodes(&context).await?;
            editor.grant_domain(&domain, &project).await?;
            Ok(report(&format!("granted {} to project {project}", normalize(&domain)))?)
        }
        Command::Revoke { domain } => {
            let editor = project::open(&context, timeout_s).await?;
            let editor =
                editor.ok_or_else(|| EditError::Missing { what: "dns domain", name: domain.clone() })?;
            editor.revoke_domain(&domain).await?;
            Ok(report(&format!("revoked {}", normalize(&domain)))?)
        }
        Command::List => Ok(output.rows(&list(&context, timeout_s).await?)?),
    }
}

/// Fails if a node is too old to enforce grants. Unreachable nodes are ignored, so that they cannot stop the
/// operator from resolving a conflict.
async fn refuse_outdated_nodes(context: &Context) -> Result<()> {
    let files = CredentialFiles {
        ca: Some(context.ca.clone()),
        identity: context.cert.clone().zip(context.key.clone()),
        token: Some(context.token_file.clone()),
    };
    match feature_level::require(PROJECT_ISOLATION, &context.ca, &ClientTls::read(&files)?).await {
        Err(error @ FeatureLevelError::Outdated { .. }) => Err(error).context("the domain was not granted"),
        _ => Ok(()),
    }
}

async fn list(context: &Context, timeout_s: u64) -> Result<Vec<GrantRow>> {
    // Members have no access to the database.
    if context.flaredb_endpoints.is_empty() {
        return list_own(&FlashDns::from_context(context, timeout_s)?).await;
    }
    let Some(editor) = project::open(context, timeout_s).await? else { return Ok(Vec::new()) };
    let projects = editor.projects().await?;
    let names: HashMap<_, _> = projects.into_iter().map(|project| (project.id, project.name)).collect();
    let grants = editor.domains().await?;
    let rows = grants.iter().map(|grant| GrantRow {
        domain: grant.suffix.to_owned(),
        project_id: Some(grant.project.to_owned()),
        project_name: names.get(grant.project).cloned(),
    });
    Ok(rows.collect())
}

async fn list_own(client: &FlashDns) -> Result<Vec<GrantRow>> {
    let quota = client.project_zones().get_quota(client.request(GetQuotaRequest::default())).await;
    let domains = quota.context("could not list domain grants")?.into_inner().domains;
    Ok(domains.into_iter().map(|domain| GrantRow { domain, project_id: None, project_name: None }).collect())
}
