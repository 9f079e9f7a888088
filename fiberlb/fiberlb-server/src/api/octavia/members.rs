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
    api::ResourceRef,
    editor::{CreateMember, DeleteMember, ReplaceMembers, UpdateMember},
    metadata::keys::Kind,
};

const KIND: &str = "member";

impl Octavia {
    async fn member_response(
        &self,
        context: &RequestContext,
        pool: &ResourceRef,
        id_or_address: &str,
    ) -> Result<Answer, Fault> {
        let lookup = self.look_up_by_pool(pool).await?;
        let branch = lookup.branch(pool.id)?;
        let is_match = |id: String, address: String| id_or_address == id || id_or_address == address;
        let mut members = branch.members.iter();
        let member =
            members.find(|(address, _, member)| is_match(member.id.to_string(), address.to_string()));
        let member = member.ok_or_else(|| Fault::not_found("Member", id_or_address))?;
        Ok(lists::one(KIND, views::member(lookup.status(), branch, member), &context.query))
    }
}

pub(super) async fn list(
    State(octavia): State<Octavia>,
    Path(pool): Path<String>,
    context: RequestContext,
) -> Result<Answer, Fault> {
    let pool = octavia.find(&context, &context.caller(Action::Read)?, Kind::Pool, &pool).await?;
    let lookup = octavia.look_up_by_pool(&pool).await?;
    let branch = lookup.branch(pool.id)?;
    let items = branch.members.iter().map(|member| views::member(lookup.status(), branch, member));
    lists::list("members", items.collect(), &context.url, &context.query)
}

pub(super) async fn create(
    State(octavia): State<Octavia>,
    Path(pool): Path<String>,
    context: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let caller = context.caller(Action::Write)?;
    let pool = octavia.find(&context, &caller, Kind::Pool, &pool).await?;
    let spec = specs::member(Fields::read(KIND, &body)?)?;
    let change = CreateMember { pool: pool.id, spec: &spec };
    let ((address, _), _) = octavia.api.editor.edit(&pool.project, &caller.author(), &change).await?;
    octavia.member_response(&context, &pool, &address.to_string()).await.map(created)
}

/// Replaces all members of a pool in one commit. With `additive_only`, members that are not listed are kept.
pub(super) async fn replace(
    State(octavia): State<Octavia>,
    Path(pool): Path<String>,
    context: RequestContext,
    body: Bytes,
) -> Result<StatusCode, Fault> {
    let caller = context.caller(Action::Write)?;
    let pool = octavia.find(&context, &caller, Kind::Pool, &pool).await?;
    let body: Value = serde_json::from_slice(&body).map_err(|error| Fault::invalid(error.to_string()))?;
    let members = Fields::new("members", body)?.list("members", KIND)?;
    let specs = members.into_iter().map(specs::member).collect::<Result<Vec<_>, _>>()?;
    let is_additive = context.query.is("additive_only");
    let change = ReplaceMembers { pool: pool.id, specs: &specs, is_additive };
    octavia.api.editor.edit(&pool.project, &caller.author(), &change).await?;
    Ok(StatusCode::ACCEPTED)
}

pub(super) async fn show(
    State(octavia): State<Octavia>,
    Path((pool, id)): Path<(String, String)>,
    context: RequestContext,
) -> Result<Answer, Fault> {
    let pool = octavia.find(&context, &context.caller(Action::Read)?, Kind::Pool, &pool).await?;
    octavia.member_response(&context, &pool, &id).await
}

pub(super) async fn update(
    State(octavia): State<Octavia>,
    Path((pool, id)): Path<(String, String)>,
    context: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let caller = context.caller(Action::Write)?;
    let pool = octavia.find(&context, &caller, Kind::Pool, &pool).await?;
    let spec = specs::member(Fields::read(KIND, &body)?)?;
    let (slot, ..) = octavia.api.editor.member(&pool.project, pool.id, &id).await?;
    let change = UpdateMember { slot, spec: &spec, expected: Version::ABSENT };
    octavia.api.editor.edit(&pool.project, &caller.author(), &change).await?;
    octavia.member_response(&context, &pool, &id).await
}

pub(super) async fn delete(
    State(octavia): State<Octavia>,
    Path((pool, id)): Path<(String, String)>,
    context: RequestContext,
) -> Result<StatusCode, Fault> {
    let caller = context.caller(Action::Write)?;
    let pool = octavia.find(&context, &caller, Kind::Pool, &pool).await?;
    let (slot, ..) = octavia.api.editor.member(&pool.project, pool.id, &id).await?;
    let change = DeleteMember { slot, expected: Version::ABSENT };
    octavia.api.editor.edit(&pool.project, &caller.author(), &change).await?;
    Ok(StatusCode::NO_CONTENT)
}
