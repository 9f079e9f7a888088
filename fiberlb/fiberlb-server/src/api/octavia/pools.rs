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
    api::Place,
    editor::{CreateDefaultPool, CreatePool, DeletePool, DetachPool, UpdatePool},
    metadata::keys::Kind,
};

const KIND: &str = "pool";
/// Times that a pool is taken away from listeners before it is given up: somebody gives it to new ones all the time.
const DETACHED_MAX: u32 = 10;

pub(super) async fn list(State(octavia): State<Octavia>, visit: RequestContext) -> Result<Answer, Fault> {
    let shown = |standing: ResourceStatus<'_>| -> Vec<Value> {
        let pools = standing.tree.pools.iter();
        pools.map(|branch| views::pool(standing, branch, &visit.address)).collect()
    };
    octavia.listed(&visit, "pools", shown).await
}

/// For a load balancer, or for one of its listeners, which then sends its requests there.
pub(super) async fn create(
    State(octavia): State<Octavia>,
    visit: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let caller = visit.caller(Action::Write)?;
    let mut fields = Fields::read(KIND, &body)?;
    let (listener, balancer) = (fields.said("listener_id")?, fields.said("loadbalancer_id")?);
    let spec = specs::pool(&mut fields, true)?;
    fields.end()?;
    let (editor, author) = (&octavia.api.editor, caller.author());
    let (project, id) = if let Some(listener) = listener {
        let Place { project, id } = octavia.find(&visit, &caller, Kind::Listener, &listener).await?;
        let change = CreateDefaultPool { listener: id, spec: &spec };
        let ((id, _), _) = editor.edit(&project, &author, &change).await?;
        (project, id)
    } else {
        let missing = || Fault::invalid("Must provide at least one of: loadbalancer_id or listener_id");
        let balancer = balancer.ok_or_else(missing)?;
        let Place { project, id } = octavia.find(&visit, &caller, Kind::Balancer, &balancer).await?;
        let change = CreatePool { balancer: id, spec: &spec };
        let ((id, _), _) = editor.edit(&project, &author, &change).await?;
        (project, id)
    };
    octavia.pool(&visit, &Place { project, id }).await.map(created)
}

pub(super) async fn show(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    visit: RequestContext,
) -> Result<Answer, Fault> {
    let place = octavia.find(&visit, &visit.caller(Action::Read)?, Kind::Pool, &id).await?;
    octavia.pool(&visit, &place).await
}

pub(super) async fn update(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    visit: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let caller = visit.caller(Action::Write)?;
    let place = octavia.find(&visit, &caller, Kind::Pool, &id).await?;
    let mut fields = Fields::read(KIND, &body)?;
    let spec = specs::pool(&mut fields, false)?;
    fields.end()?;
    let change = UpdatePool { id: place.id, spec: &spec, expected: Version::ABSENT };
    octavia.api.editor.edit(&place.project, &caller.author(), &change).await?;
    octavia.pool(&visit, &place).await
}

/// Octavia deletes pools that listeners use as well. Those have none then.
pub(super) async fn delete(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    visit: RequestContext,
) -> Result<StatusCode, Fault> {
    let caller = visit.caller(Action::Write)?;
    let Place { project, id } = octavia.find(&visit, &caller, Kind::Pool, &id).await?;
    let change = DeletePool { id, expected: Version::ABSENT };
    for _ in 0..DETACHED_MAX {
        let deleted = octavia.api.delete_all(&project, &caller, &change).await.map_err(Fault::from);
        match deleted {
            Err(fault) if fault.is(StatusCode::CONFLICT) => {}
            deleted => return deleted.map(|_version| StatusCode::NO_CONTENT),
        }
        octavia.api.editor.edit(&project, &caller.author(), &DetachPool { id }).await?;
    }
    Err(Fault::Told(StatusCode::CONFLICT, "The pool is being attached to listeners concurrently.".to_owned()))
}
