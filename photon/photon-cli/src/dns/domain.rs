//! `photon dns domain`: the domain suffixes that the operator has granted to projects.

use anyhow::{Context as _, Result};
use clap::Subcommand;
use flashdns_proto::v1::GetQuotaRequest;
use metadata_store::{OpenError, StoreError};
use photon_client::{failure::find_cause, operations::domains, session};
use photon_cluster::cloud::{
    DomainGrant, Empty, GrantDomainRequest, RevokeDomainRequest, domains_client::DomainsClient,
};
use photon_projects::{EditError, domains::normalize};
use serde::Serialize;
use tonic::{Code, Status};

use crate::{
    connect::{AuthChannel, FlashDns},
    context::{self, Context},
    outcome::report,
    output::{Output, Row},
    route::{Route, full_as_conflict},
    selection::{self, lookup::Project},
    user::Voter,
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
        #[arg(id = "grantee", value_name = "PROJECT")]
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

impl From<DomainGrant> for GrantRow {
    fn from(DomainGrant { domain, project_id, project_name }: DomainGrant) -> Self {
        let project_name = Some(project_name).filter(|name| !name.is_empty());
        Self { domain, project_id: Some(project_id), project_name }
    }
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
            let message = format!("granted {} to project {project}", normalize(&domain));
            grant(&Route::select(context, timeout_s).await?, GrantDomainRequest { domain, project }).await?;
            Ok(report(&message)?)
        }
        Command::Revoke { domain } => {
            revoke(&Route::select(context, timeout_s).await?, &domain).await?;
            Ok(report(&format!("revoked {}", normalize(&domain)))?)
        }
        Command::List => {
            let rows = match list_all(&context, timeout_s).await? {
                Some(mut grants) => {
                    grants.retain(|grant| selection::includes(&grant.project_id, &grant.project_name));
                    grants.into_iter().map(GrantRow::from).collect()
                }
                None => list_own(&FlashDns::from_context(&context, timeout_s)?).await?,
            };
            Ok(output.rows(&rows)?)
        }
    }
}

fn client(voter: &Voter) -> DomainsClient<AuthChannel> {
    DomainsClient::new(voter.channel.clone())
}

async fn grant(route: &Route, request: GrantDomainRequest) -> Result<()> {
    match route {
        Route::Api(voter) => {
            client(voter).grant_domain(voter.request(request)).await.map_err(full_as_conflict)?;
            Ok(())
        }
        Route::Direct(access) => {
            domains::grant(&access.open_or_create().await?, &access.context, &request).await
        }
    }
}

async fn revoke(route: &Route, domain: &str) -> Result<()> {
    match route {
        Route::Api(voter) => {
            let request = RevokeDomainRequest { domain: domain.to_owned() };
            client(voter).revoke_domain(voter.request(request)).await?;
        }
        Route::Direct(access) => {
            let missing = || EditError::Missing { what: "dns domain", name: domain.to_owned() };
            access.open().await?.ok_or_else(missing)?.revoke_domain(domain).await?;
        }
    }
    Ok(())
}

/// Returns `None` for a project member, and for any user of a cloud whose API is older.
async fn list_all(context: &Context, timeout_s: u64) -> Result<Option<Vec<DomainGrant>>> {
    if context.flaredb_endpoints.is_empty() && session::read(context).is_none() {
        return Ok(None);
    }
    match read_all(context, timeout_s).await {
        // A member's context may list FlareDB too.
        Err(error) if is_denied(&error) => Ok(None),
        result => result,
    }
}

fn is_denied(error: &anyhow::Error) -> bool {
    let is_denied_by_api =
        find_cause::<Status>(error).is_some_and(|status| status.code() == Code::PermissionDenied);
    is_denied_by_api || matches!(find_cause(error), Some(OpenError::Store(StoreError::Denied { .. })))
}

async fn read_all(context: &Context, timeout_s: u64) -> Result<Option<Vec<DomainGrant>>> {
    match Route::select(context.clone(), timeout_s).await? {
        Route::Api(voter) => match client(&voter).list_domain_grants(voter.request(Empty {})).await {
            Err(status) if status.code() == Code::Unimplemented => Ok(None),
            response => Ok(Some(response?.into_inner().grants)),
        },
        Route::Direct(access) => match access.open().await? {
            Some(editor) => Ok(Some(domains::list(&editor).await?)),
            None => Ok(Some(Vec::new())),
        },
    }
}

async fn list_own(client: &FlashDns) -> Result<Vec<GrantRow>> {
    let quota = client.project_zones().get_quota(client.request(GetQuotaRequest::default())).await;
    let domains = quota.context("could not list domain grants")?.into_inner().domains;
    Ok(domains.into_iter().map(|domain| GrantRow { domain, project_id: None, project_name: None }).collect())
}

pub(crate) async fn project_of_domain(
    context: &Context,
    domain: &str,
    timeout_s: u64,
) -> Result<Option<Project>> {
    let grants = list_all(context, timeout_s).await?.unwrap_or_default();
    let grant = grants.into_iter().find(|grant| normalize(&grant.domain) == normalize(domain));
    Ok(grant.map(|grant| Project { id: grant.project_id, name: grant.project_name }))
}
