//! `/quotas`: how much projects may have. -1 is any number.

use axum::{
    body::Bytes,
    extract::{Path, State},
    http::StatusCode,
};
use photon_projects::openstack::{Answer, shown_limit, told_limit};
use prismnet_proto::v1::{
    GetProjectRequest, Limit, LimitProjectRequest, Project, projects_server::Projects as _,
};
use serde_json::{Map, Value, json};

use super::{Neutron, fault::Fault, fields::Fields, request::RequestContext};
use crate::{
    metadata::keys::Kind,
    quota::{QuotaUsage, resource},
};

const KIND: &str = "quota";

/// How much a new project may have of a kind.
fn usual(kind: Kind) -> u64 {
    QuotaUsage::default().of(kind).1
}

fn limits(project: &Project) -> Map<String, Value> {
    project.quotas.iter().map(|quota| (quota.resource.clone(), shown_limit(quota.limit).into())).collect()
}

fn answer(quota: Map<String, Value>) -> Answer {
    Answer(StatusCode::OK, json!({ KIND: quota }))
}

impl Neutron {
    async fn project(&self, visit: &RequestContext, project: &str) -> Result<Project, Fault> {
        let named = if project.is_empty() { visit.project() } else { project };
        let request = GetProjectRequest { project: named.to_owned() };
        Ok(self.api.get_project(visit.request(request)).await?.into_inner())
    }
}

/// That of the project that one has logged in to.
pub(super) async fn list(State(neutron): State<Neutron>, visit: RequestContext) -> Result<Answer, Fault> {
    let named = visit.query.get("project_id").or_else(|| visit.query.get("tenant_id")).unwrap_or_default();
    let project = neutron.project(&visit, named).await?;
    let mut quota = limits(&project);
    for name in ["project_id", "tenant_id"] {
        quota.insert(name.to_owned(), project.id.as_str().into());
    }
    Ok(Answer(StatusCode::OK, json!({ "quotas": [quota] })))
}

pub(super) async fn show(
    State(neutron): State<Neutron>,
    Path(project): Path<String>,
    visit: RequestContext,
) -> Result<Answer, Fault> {
    Ok(answer(limits(&neutron.project(&visit, &project).await?)))
}

/// `/default`
pub(super) async fn default(
    State(neutron): State<Neutron>,
    Path(project): Path<String>,
    visit: RequestContext,
) -> Result<Answer, Fault> {
    neutron.project(&visit, &project).await?;
    let usual = Kind::ALL.map(|kind| (resource(kind).to_owned(), shown_limit(usual(kind)).into()));
    Ok(answer(usual.into_iter().collect()))
}

/// `/details`
pub(super) async fn details(
    State(neutron): State<Neutron>,
    Path(project): Path<String>,
    visit: RequestContext,
) -> Result<Answer, Fault> {
    let project = neutron.project(&visit, &project).await?;
    let details = project.quotas.into_iter().map(|quota| {
        let limit = shown_limit(quota.limit);
        (quota.resource, json!({ "used": quota.used, "limit": limit, "reserved": 0 }))
    });
    Ok(answer(details.collect()))
}

pub(super) async fn update(
    State(neutron): State<Neutron>,
    Path(project): Path<String>,
    visit: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let mut fields = Fields::read(KIND, &body)?;
    let (is_checked, _forced) = (fields.flag("check_limit")?, fields.flag("force")?);
    let mut limits = Vec::new();
    for kind in Kind::ALL {
        let usual = i64::try_from(usual(kind)).unwrap_or(i64::MAX);
        if let Some(told) = fields.number(resource(kind), usual)? {
            limits.push(Limit { resource: resource(kind).to_owned(), limit: told_limit(told) });
        }
    }
    fields.end()?;
    if is_checked == Some(true) {
        ensure_enough(&neutron.project(&visit, &project).await?, &limits)?;
    }
    let limited = neutron.api.limit_project(visit.request(LimitProjectRequest { project, limits })).await?;
    Ok(answer(self::limits(limited.get_ref())))
}

/// Refuses a limit that the project has exceeded already.
fn ensure_enough(project: &Project, limits: &[Limit]) -> Result<(), Fault> {
    let is_exceeded = |limit: &&Limit| {
        project.quotas.iter().any(|quota| quota.resource == limit.resource && quota.used > limit.limit)
    };
    match limits.iter().find(is_exceeded) {
        Some(limit) => Err(Fault::over_quota(&limit.resource)),
        None => Ok(()),
    }
}

/// The project may have as much as a new one.
pub(super) async fn reset(
    State(neutron): State<Neutron>,
    Path(project): Path<String>,
    visit: RequestContext,
) -> Result<StatusCode, Fault> {
    let limit = |kind| Limit { resource: resource(kind).to_owned(), limit: usual(kind) };
    let request = LimitProjectRequest { project, limits: Kind::ALL.map(limit).to_vec() };
    neutron.api.limit_project(visit.request(request)).await?;
    Ok(StatusCode::NO_CONTENT)
}
