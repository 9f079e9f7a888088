//! `/lbaas/pools`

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
    lookup::created,
    request::{Answer, RequestContext},
    specs,
    status::ResourceStatus,
    views,
};
use crate::{
    api::ResourceRef,
    editor::{CreateDefaultPool, CreatePool, DeletePool, DetachPool, UpdatePool},
    metadata::keys::Kind,
};

const KIND: &str = "pool";
/// How often a deletion detaches a pool before giving up, if other requests keep attaching it to listeners.
const DETACH_ATTEMPTS_MAX: u32 = 10;

pub(super) async fn list(State(octavia): State<Octavia>, context: RequestContext) -> Result<Answer, Fault> {
    let render = |status: ResourceStatus<'_>| -> Vec<Value> {
        let pools = status.tree.pools.iter();
        pools.map(|branch| views::pool(status, branch, &context.address)).collect()
    };
    octavia.list_response(&context, "pools", render).await
}

/// Creates a pool for a load balancer, or as the default pool of a listener.
pub(super) async fn create(
    State(octavia): State<Octavia>,
    context: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let caller = context.caller(Action::Write)?;
    let mut fields = Fields::read(KIND, &body)?;
    let listener = fields.non_empty_text("listener_id")?;
    let balancer = fields.non_empty_text("loadbalancer_id")?;
    let spec = specs::pool(&mut fields, true)?;
    fields.end()?;
    let editor = &octavia.api.editor;
    let author = caller.author();
    let (project, id) = if let Some(listener) = listener {
        let ResourceRef { project, id } = octavia.find(&context, &caller, Kind::Listener, &listener).await?;
        let change = CreateDefaultPool { listener: id, spec: &spec };
        let ((id, _), _) = editor.edit(&project, &author, &change).await?;
        (project, id)
    } else {
        let missing = || Fault::invalid("Must provide at least one of: loadbalancer_id or listener_id");
        let balancer = balancer.ok_or_else(missing)?;
        let ResourceRef { project, id } = octavia.find(&context, &caller, Kind::Balancer, &balancer).await?;
        let change = CreatePool { balancer: id, spec: &spec };
        let ((id, _), _) = editor.edit(&project, &author, &change).await?;
        (project, id)
    };
    octavia.pool_response(&context, &ResourceRef { project, id }).await.map(created)
}

pub(super) async fn show(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    context: RequestContext,
) -> Result<Answer, Fault> {
    let resource = octavia.find(&context, &context.caller(Action::Read)?, Kind::Pool, &id).await?;
    octavia.pool_response(&context, &resource).await
}

pub(super) async fn update(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    context: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let caller = context.caller(Action::Write)?;
    let resource = octavia.find(&context, &caller, Kind::Pool, &id).await?;
    let mut fields = Fields::read(KIND, &body)?;
    let spec = specs::pool(&mut fields, false)?;
    fields.end()?;
    let change = UpdatePool { id: resource.id, spec: &spec, expected: Version::ABSENT };
    octavia.api.editor.edit(&resource.project, &caller.author(), &change).await?;
    octavia.pool_response(&context, &resource).await
}

/// Deletes a pool. As in Octavia, this succeeds even if listeners use the pool; they are left without one.
pub(super) async fn delete(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    context: RequestContext,
) -> Result<StatusCode, Fault> {
    let caller = context.caller(Action::Write)?;
    let ResourceRef { project, id } = octavia.find(&context, &caller, Kind::Pool, &id).await?;
    let change = DeletePool { id, expected: Version::ABSENT };
    for _ in 0..DETACH_ATTEMPTS_MAX {
        let result = octavia.api.delete_all(&project, &caller, &change).await.map_err(Fault::from);
        match result {
            Err(fault) if fault.has_status(StatusCode::CONFLICT) => {}
            result => return result.map(|_version| StatusCode::NO_CONTENT),
        }
        octavia.api.editor.edit(&project, &caller.author(), &DetachPool { id }).await?;
    }
    Err(Fault::Octavia(
        StatusCode::CONFLICT,
        "The pool is being attached to listeners concurrently.".to_owned(),
    ))
}
