//! `/lbaas/quotas`: how much projects may have. -1 is any number.

use axum::{
    body::Bytes,
    extract::{Path, State},
    http::StatusCode,
};
use fiberlb_proto::v1::{GetProjectRequest, LimitProjectRequest, Project, projects_server::Projects as _};
use photon_projects::openstack::{shown_limit, told_limit};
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

/// A pool has one monitor at most, so there may be as many of both. Policies and their rules are limited for each listener instead.
fn quota(balancers: u64, listeners: u64, pools: u64, members: u64) -> Value {
    json!({
        "load_balancer": shown_limit(balancers),
        "listener": shown_limit(listeners),
        "pool": shown_limit(pools),
        "health_monitor": shown_limit(pools),
        "member": shown_limit(members),
        "l7policy": -1,
        "l7rule": -1,
    })
}

fn of_project(project: &Project) -> Value {
    let Project { load_balancers_max, listeners_max, pools_max, members_max, .. } = project;
    let mut quota = quota(*load_balancers_max, *listeners_max, *pools_max, *members_max);
    quota["project_id"] = project.id.as_str().into();
    quota
}

fn usual(kind: Kind) -> u64 {
    QuotaUsage::default().of(kind).1
}

impl Octavia {
    async fn quota(&self, visit: &RequestContext, project: &str) -> Result<Value, Fault> {
        let project = self.home(visit, &visit.caller(Action::Read)?, project).await?;
        let found = self.api.get_project(visit.request(GetProjectRequest { project })).await?;
        Ok(of_project(found.get_ref()))
    }

    async fn limit(&self, visit: &RequestContext, limits: LimitProjectRequest) -> Result<Value, Fault> {
        let limited = self.api.limit_project(visit.request(limits)).await?;
        Ok(of_project(limited.get_ref()))
    }
}

/// That of the project that one has logged in to.
pub(super) async fn list(State(octavia): State<Octavia>, visit: RequestContext) -> Result<Answer, Fault> {
    let named = visit.query.get("project_id").unwrap_or_default();
    let quota = octavia.quota(&visit, named).await?;
    Ok(Answer(StatusCode::OK, json!({ "quotas": [quota], "quotas_links": [] })))
}

pub(super) async fn show(
    State(octavia): State<Octavia>,
    Path(project): Path<String>,
    visit: RequestContext,
) -> Result<Answer, Fault> {
    let quota = octavia.quota(&visit, &project).await?;
    Ok(Answer(StatusCode::OK, json!({ KIND: quota })))
}

pub(super) async fn defaults(visit: RequestContext) -> Result<Answer, Fault> {
    visit.caller(Action::Read)?;
    let [balancers, listeners, pools, members] =
        [Kind::Balancer, Kind::Listener, Kind::Pool, Kind::Member].map(usual);
    let quota = quota(balancers, listeners, pools, members);
    Ok(Answer(StatusCode::OK, json!({ KIND: quota })))
}

pub(super) async fn update(
    State(octavia): State<Octavia>,
    Path(project): Path<String>,
    visit: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let mut fields = Fields::read(KIND, &body)?;
    let mut limit = |name: &str, kind: Kind| {
        let usual = i64::try_from(usual(kind)).unwrap_or(i64::MAX);
        let limit = fields.number::<i64>(name, usual)?;
        Ok::<_, Fault>(limit.map(told_limit))
    };
    let mut limits = LimitProjectRequest { project, ..LimitProjectRequest::default() };
    limits.load_balancers_max = limit("load_balancer", Kind::Balancer)?;
    limits.listeners_max = limit("listener", Kind::Listener)?;
    limits.pools_max = limit("pool", Kind::Pool)?;
    limits.members_max = limit("member", Kind::Member)?;
    let quota = octavia.limit(&visit, limits).await?;
    Ok(Answer(StatusCode::ACCEPTED, json!({ KIND: quota })))
}

pub(super) async fn reset(
    State(octavia): State<Octavia>,
    Path(project): Path<String>,
    visit: RequestContext,
) -> Result<StatusCode, Fault> {
    let mut limits = LimitProjectRequest { project, ..LimitProjectRequest::default() };
    limits.load_balancers_max = Some(usual(Kind::Balancer));
    limits.listeners_max = Some(usual(Kind::Listener));
    limits.pools_max = Some(usual(Kind::Pool));
    limits.members_max = Some(usual(Kind::Member));
    octavia.limit(&visit, limits).await?;
    Ok(StatusCode::NO_CONTENT)
}
