//! `/lbaas/pools/{pool}/members`

use axum::{
    body::Bytes,
    extract::{Path, State},
    http::StatusCode,
};
use metadata_store::Version;
use photon_runtime::Action;
use serde_json::Value;

use super::{
    Octavia,
    fault::Fault,
    fields::Fields,
    lists,
    lookup::created,
    request::{Answer, RequestContext},
    specs, views,
};
use crate::{
    api::Place,
    editor::{CreateMember, DeleteMember, ReplaceMembers, UpdateMember},
    metadata::keys::Kind,
};

const KIND: &str = "member";

impl Octavia {
    async fn member(&self, visit: &RequestContext, pool: &Place, named: &str) -> Result<Answer, Fault> {
        let site = self.around(pool).await?;
        let branch = site.branch(pool.id)?;
        let is_meant = |id: String, address: String| named == id || named == address;
        let mut members = branch.members.iter();
        let found = members.find(|(address, _, member)| is_meant(member.id.to_string(), address.to_string()));
        let found = found.ok_or_else(|| Fault::missing("Member", named))?;
        Ok(lists::one(KIND, views::member(site.standing(), branch, found), &visit.query))
    }
}

pub(super) async fn list(
    State(octavia): State<Octavia>,
    Path(pool): Path<String>,
    visit: RequestContext,
) -> Result<Answer, Fault> {
    let pool = octavia.find(&visit, &visit.caller(Action::Read)?, Kind::Pool, &pool).await?;
    let site = octavia.around(&pool).await?;
    let branch = site.branch(pool.id)?;
    let shown = branch.members.iter().map(|member| views::member(site.standing(), branch, member));
    lists::list("members", shown.collect(), &visit.url, &visit.query)
}

pub(super) async fn create(
    State(octavia): State<Octavia>,
    Path(pool): Path<String>,
    visit: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let caller = visit.caller(Action::Write)?;
    let pool = octavia.find(&visit, &caller, Kind::Pool, &pool).await?;
    let spec = specs::member(Fields::read(KIND, &body)?)?;
    let change = CreateMember { pool: pool.id, spec: &spec };
    let ((address, _), _) = octavia.api.editor.edit(&pool.project, &caller.author(), &change).await?;
    octavia.member(&visit, &pool, &address.to_string()).await.map(created)
}

/// All members at once: in one commit, the pool has these and no others. With `additive_only`, it keeps the others.
pub(super) async fn replace(
    State(octavia): State<Octavia>,
    Path(pool): Path<String>,
    visit: RequestContext,
    body: Bytes,
) -> Result<StatusCode, Fault> {
    let caller = visit.caller(Action::Write)?;
    let pool = octavia.find(&visit, &caller, Kind::Pool, &pool).await?;
    let body: Value = serde_json::from_slice(&body).map_err(|error| Fault::invalid(error.to_string()))?;
    let members = Fields::new("members", body)?.list("members", KIND)?;
    let specs = members.into_iter().map(specs::member).collect::<Result<Vec<_>, _>>()?;
    let is_additive = visit.query.is("additive_only");
    let change = ReplaceMembers { pool: pool.id, specs: &specs, is_additive };
    octavia.api.editor.edit(&pool.project, &caller.author(), &change).await?;
    Ok(StatusCode::ACCEPTED)
}

pub(super) async fn show(
    State(octavia): State<Octavia>,
    Path((pool, id)): Path<(String, String)>,
    visit: RequestContext,
) -> Result<Answer, Fault> {
    let pool = octavia.find(&visit, &visit.caller(Action::Read)?, Kind::Pool, &pool).await?;
    octavia.member(&visit, &pool, &id).await
}

pub(super) async fn update(
    State(octavia): State<Octavia>,
    Path((pool, id)): Path<(String, String)>,
    visit: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let caller = visit.caller(Action::Write)?;
    let pool = octavia.find(&visit, &caller, Kind::Pool, &pool).await?;
    let spec = specs::member(Fields::read(KIND, &body)?)?;
    let (seat, ..) = octavia.api.editor.member(&pool.project, pool.id, &id).await?;
    let change = UpdateMember { seat, spec: &spec, expected: Version::ABSENT };
    octavia.api.editor.edit(&pool.project, &caller.author(), &change).await?;
    octavia.member(&visit, &pool, &id).await
}

pub(super) async fn delete(
    State(octavia): State<Octavia>,
    Path((pool, id)): Path<(String, String)>,
    visit: RequestContext,
) -> Result<StatusCode, Fault> {
    let caller = visit.caller(Action::Write)?;
    let pool = octavia.find(&visit, &caller, Kind::Pool, &pool).await?;
    let (seat, ..) = octavia.api.editor.member(&pool.project, pool.id, &id).await?;
    let change = DeleteMember { seat, expected: Version::ABSENT };
    octavia.api.editor.edit(&pool.project, &caller.author(), &change).await?;
    Ok(StatusCode::NO_CONTENT)
}
