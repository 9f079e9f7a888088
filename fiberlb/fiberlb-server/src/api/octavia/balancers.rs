//! `/lbaas/loadbalancers`

use axum::{
    body::Bytes,
    extract::{Path, State},
    http::StatusCode,
};
use metadata_store::Version;
use photon_runtime::Action;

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
    editor::{CreateBalancer, DeleteBalancer, UpdateBalancer},
    metadata::keys::Kind,
};

const KIND: &str = "loadbalancer";

pub(super) async fn list(State(octavia): State<Octavia>, visit: RequestContext) -> Result<Answer, Fault> {
    let (_, pools) = octavia.api.editor.address_pools().await?;
    let shown = |standing: ResourceStatus<'_>| vec![views::balancer(standing, &pools)];
    octavia.listed(&visit, "loadbalancers", shown).await
}

pub(super) async fn create(
    State(octavia): State<Octavia>,
    visit: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let caller = visit.caller(Action::Write)?;
    let mut fields = Fields::read(KIND, &body)?;
    let named = fields.said("project_id")?.or(fields.said("tenant_id")?).unwrap_or_default();
    let project = octavia.home(&visit, &caller, &named).await?;
    let spec = octavia.placed(specs::balancer(fields)?).await?;
    let change = CreateBalancer { spec: &spec };
    let ((id, founded), version) = octavia.api.editor.edit(&project, &caller.author(), &change).await?;
    let place = Place { project, id };
    octavia.api.try_balancer(&caller, &place, &founded, version).await?;
    octavia.balancer(&visit, &place).await.map(created)
}

pub(super) async fn show(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    visit: RequestContext,
) -> Result<Answer, Fault> {
    let place = octavia.find(&visit, &visit.caller(Action::Read)?, Kind::Balancer, &id).await?;
    octavia.balancer(&visit, &place).await
}

pub(super) async fn update(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    visit: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let caller = visit.caller(Action::Write)?;
    let place = octavia.find(&visit, &caller, Kind::Balancer, &id).await?;
    let spec = specs::balancer(Fields::read(KIND, &body)?)?;
    let change = UpdateBalancer { id: place.id, spec: &spec, expected: Version::ABSENT };
    octavia.api.editor.edit(&place.project, &caller.author(), &change).await?;
    octavia.balancer(&visit, &place).await
}

pub(super) async fn delete(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    visit: RequestContext,
) -> Result<StatusCode, Fault> {
    let caller = visit.caller(Action::Write)?;
    let Place { project, id } = octavia.find(&visit, &caller, Kind::Balancer, &id).await?;
    let cascades = visit.query.is("cascade");
    let change = DeleteBalancer { id, expected: Version::ABSENT, cascades };
    let deleted = octavia.api.delete_all(&project, &caller, &change).await.map_err(Fault::from);
    // Octavia finds it malformed to delete a load balancer that has listeners or pools.
    let deleted = deleted.map_err(|fault| match fault.is(StatusCode::CONFLICT) {
        true => fault.with(StatusCode::BAD_REQUEST),
        false => fault,
    });
    deleted.map(|_version| StatusCode::NO_CONTENT)
}

/// `/status`: the load balancer and all that it has.
pub(super) async fn status(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    visit: RequestContext,
) -> Result<Answer, Fault> {
    let place = octavia.find(&visit, &visit.caller(Action::Read)?, Kind::Balancer, &id).await?;
    let site = octavia.site(&place.project, place.id).await?;
    Ok(Answer(StatusCode::OK, views::statuses(site.standing())))
}

/// `/failover`: machines take over from each other by themselves, so there is nothing to do.
pub(super) async fn fail_over(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    visit: RequestContext,
) -> Result<StatusCode, Fault> {
    let place = octavia.find(&visit, &visit.caller(Action::Admin)?, Kind::Balancer, &id).await?;
    octavia.site(&place.project, place.id).await?;
    Ok(StatusCode::ACCEPTED)
}
