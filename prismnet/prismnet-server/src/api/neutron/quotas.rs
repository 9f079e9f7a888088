//! `/quotas`: project quotas. -1 means unlimited.

use axum::{
    body::Bytes,
    extract::{Path, State},
    http::StatusCode,
};
use photon_projects::openstack::{Answer, limit_to_quota, quota_to_limit};
use prismnet_proto::v1::{
    GetProjectRequest, Limit, LimitProjectRequest, Project, projects_server::Projects as _,
};
use serde_json::{Map, Value, json};

use super::{Neutron, fault::Fault, fields::Fields, request::RequestContext};
use crate::{
    metadata::keys::Kind,
    quota::{QuotaUsage, resource_name},
};

const KIND: &str = "quota";

fn default_limit(kind: Kind) -> u64 {
    QuotaUsage::default().usage_and_limit(kind).1
}

fn limits(project: &Project) -> Map<String, Value> {
    project.quotas.iter().map(|quota| (quota.resource.clone(), limit_to_quota(quota.limit).into())).collect()
}

fn quota_response(quota: Map<String, Value>) -> Answer {
    Answer(StatusCode::OK, json!({ KIND: quota }))
}

impl Neutron {
    async fn project(&self, context: &RequestContext, project: &str) -> Result<Project, Fault> {
        let name_or_id = if project.is_empty() { context.project() } else { project };
        let request = GetProjectRequest { project: name_or_id.to_owned() };
        Ok(self.api.get_project(context.request(request)).await?.into_inner())
    }
}

/// Lists the quota of one project: the one in the query, or else the token's.
pub(super) async fn list(State(neutron): State<Neutron>, context: RequestContext) -> Result<Answer, Fault> {
    let name_or_id =
        context.query.get("project_id").or_else(|| context.query.get("tenant_id")).unwrap_or_default();
    let project = neutron.project(&context, name_or_id).await?;
    let mut quota = limits(&project);
    for name in ["project_id", "tenant_id"] {
        quota.insert(name.to_owned(), project.id.as_str().into());
    }
    Ok(Answer(StatusCode::OK, json!({ "quotas": [quota] })))
}

pub(super) async fn show(
    State(neutron): State<Neutron>,
    Path(project): Path<String>,
    context: RequestContext,
) -> Result<Answer, Fault> {
    let project = neutron.project(&context, &project).await?;
    Ok(quota_response(limits(&project)))
}

/// `/default`
pub(super) async fn default(
    State(neutron): State<Neutron>,
    Path(project): Path<String>,
    context: RequestContext,
) -> Result<Answer, Fault> {
    neutron.project(&context, &project).await?;
    let defaults =
        Kind::ALL.map(|kind| (resource_name(kind).to_owned(), limit_to_quota(default_limit(kind)).into()));
    Ok(quota_response(defaults.into_iter().collect()))
}

/// `/details`
pub(super) async fn details(
    State(neutron): State<Neutron>,
    Path(project): Path<String>,
    context: RequestContext,
) -> Result<Answer, Fault> {
    let project = neutron.project(&context, &project).await?;
    let details = project.quotas.into_iter().map(|quota| {
        let limit = limit_to_quota(quota.limit);
        (quota.resource, json!({ "used": quota.used, "limit": limit, "reserved": 0 }))
    });
    Ok(quota_response(details.collect()))
}

pub(super) async fn update(
    State(neutron): State<Neutron>,
    Path(project): Path<String>,
    context: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let mut fields = Fields::read(KIND, &body)?;
    let is_checked = fields.flag("check_limit")?;
    let _forced = fields.flag("force")?;
    let mut limits = Vec::new();
    for kind in Kind::ALL {
        let default_value = i64::try_from(default_limit(kind)).unwrap_or(i64::MAX);
        if let Some(requested) = fields.number(resource_name(kind), default_value)? {
            limits.push(Limit { resource: resource_name(kind).to_owned(), limit: quota_to_limit(requested) });
        }
    }
    fields.end()?;
    if is_checked == Some(true) {
        check_limits_cover_usage(&neutron.project(&context, &project).await?, &limits)?;
    }
    let response =
        neutron.api.limit_project(context.request(LimitProjectRequest { project, limits })).await?;
    Ok(quota_response(self::limits(response.get_ref())))
}

/// Rejects limits below the project's current usage.
fn check_limits_cover_usage(project: &Project, limits: &[Limit]) -> Result<(), Fault> {
    let is_exceeded = |limit: &&Limit| {
        project.quotas.iter().any(|quota| quota.resource == limit.resource && quota.used > limit.limit)
    };
    match limits.iter().find(is_exceeded) {
        Some(limit) => Err(Fault::over_quota(&limit.resource)),
        None => Ok(()),
    }
}

/// Restores the default quotas.
pub(super) async fn reset(
    State(neutron): State<Neutron>,
    Path(project): Path<String>,
    context: RequestContext,
) -> Result<StatusCode, Fault> {
    let limit = |kind| Limit { resource: resource_name(kind).to_owned(), limit: default_limit(kind) };
    let request = LimitProjectRequest { project, limits: Kind::ALL.map(limit).to_vec() };
    neutron.api.limit_project(context.request(request)).await?;
    Ok(StatusCode::NO_CONTENT)
}
