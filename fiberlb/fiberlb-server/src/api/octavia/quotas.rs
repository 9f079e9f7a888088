//! `/lbaas/quotas`: per-project resource limits. -1 means unlimited.

use axum::{
    body::Bytes,
    extract::{Path, State},
    http::StatusCode,
};
use fiberlb_proto::v1::{GetProjectRequest, LimitProjectRequest, Project, projects_server::Projects as _};
use photon_projects::openstack::{limit_to_quota, quota_to_limit};
use photon_runtime::Action;
use serde_json::{Value, json};

use super::{
    Octavia,
    fault::Fault,
    fields::Fields,
    request::{Answer, RequestContext},
};
use crate::{metadata::keys::Kind, quota::QuotaUsage};

const KIND: &str = "quota";
/// Octavia quotas that are accepted but have no limit of their own here.
const IGNORED_QUOTAS: [&str; 4] = ["healthmonitor", "health_monitor", "l7policy", "l7rule"];

/// Renders a quota. A pool has at most one monitor, so both share a limit. Policies and rules are limited per
/// listener, not per project.
fn quota(balancers: u64, listeners: u64, pools: u64, members: u64) -> Value {
    json!({
        "load_balancer": limit_to_quota(balancers),
        "listener": limit_to_quota(listeners),
        "pool": limit_to_quota(pools),
        "health_monitor": limit_to_quota(pools),
        "member": limit_to_quota(members),
        "l7policy": -1,
        "l7rule": -1,
    })
}

fn project_quota(project: &Project) -> Value {
    let Project { load_balancers_max, listeners_max, pools_max, members_max, .. } = project;
    let mut quota = quota(*load_balancers_max, *listeners_max, *pools_max, *members_max);
    quota["project_id"] = project.id.as_str().into();
    quota
}

fn default_limit(kind: Kind) -> u64 {
    QuotaUsage::default().usage_and_limit(kind).1
}

impl Octavia {
    async fn quota(&self, context: &RequestContext, project: &str) -> Result<Value, Fault> {
        let project = self.resolve_project(context, &context.caller(Action::Read)?, project).await?;
        let response = self.api.get_project(context.request(GetProjectRequest { project })).await?;
        Ok(project_quota(response.get_ref()))
    }

    async fn set_limits(
        &self,
        context: &RequestContext,
        limits: LimitProjectRequest,
    ) -> Result<Value, Fault> {
        let response = self.api.limit_project(context.request(limits)).await?;
        Ok(project_quota(response.get_ref()))
    }
}

/// Lists a single quota: by default, that of the login's project.
pub(super) async fn list(State(octavia): State<Octavia>, context: RequestContext) -> Result<Answer, Fault> {
    let requested_project = context.query.get("project_id").unwrap_or_default();
    let quota = octavia.quota(&context, requested_project).await?;
    Ok(Answer(StatusCode::OK, json!({ "quotas": [quota], "quotas_links": [] })))
}

pub(super) async fn show(
    State(octavia): State<Octavia>,
    Path(project): Path<String>,
    context: RequestContext,
) -> Result<Answer, Fault> {
    let quota = octavia.quota(&context, &project).await?;
    Ok(Answer(StatusCode::OK, json!({ KIND: quota })))
}

pub(super) async fn defaults(context: RequestContext) -> Result<Answer, Fault> {
    context.caller(Action::Read)?;
    let balancers = default_limit(Kind::Balancer);
    let listeners = default_limit(Kind::Listener);
    let pools = default_limit(Kind::Pool);
    let members = default_limit(Kind::Member);
    let quota = quota(balancers, listeners, pools, members);
    Ok(Answer(StatusCode::OK, json!({ KIND: quota })))
}

pub(super) async fn update(
    State(octavia): State<Octavia>,
    Path(project): Path<String>,
    context: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let mut fields = Fields::read(KIND, &body)?;
    let mut read_limit = |name: &str, kind: Kind| {
        let default = i64::try_from(default_limit(kind)).unwrap_or(i64::MAX);
        let limit = fields.number::<i64>(name, default)?;
        Ok::<_, Fault>(limit.map(quota_to_limit))
    };
    let mut limits = LimitProjectRequest { project, ..LimitProjectRequest::default() };
    // Clients use both spellings.
    let legacy_limit = read_limit("load_balancer", Kind::Balancer)?;
    limits.load_balancers_max = read_limit("loadbalancer", Kind::Balancer)?.or(legacy_limit);
    limits.listeners_max = read_limit("listener", Kind::Listener)?;
    limits.pools_max = read_limit("pool", Kind::Pool)?;
    limits.members_max = read_limit("member", Kind::Member)?;
    for name in IGNORED_QUOTAS {
        fields.take(name);
    }
    fields.end()?;
    let quota = octavia.set_limits(&context, limits).await?;
    Ok(Answer(StatusCode::ACCEPTED, json!({ KIND: quota })))
}

pub(super) async fn reset(
    State(octavia): State<Octavia>,
    Path(project): Path<String>,
    context: RequestContext,
) -> Result<StatusCode, Fault> {
    let mut limits = LimitProjectRequest { project, ..LimitProjectRequest::default() };
    limits.load_balancers_max = Some(default_limit(Kind::Balancer));
    limits.listeners_max = Some(default_limit(Kind::Listener));
    limits.pools_max = Some(default_limit(Kind::Pool));
    limits.members_max = Some(default_limit(Kind::Member));
    octavia.set_limits(&context, limits).await?;
    Ok(StatusCode::NO_CONTENT)
}
