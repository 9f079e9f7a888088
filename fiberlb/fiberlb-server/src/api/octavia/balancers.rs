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
    api::ResourceRef,
    editor::{CreateBalancer, DeleteBalancer, UpdateBalancer},
    metadata::keys::Kind,
};

const KIND: &str = "loadbalancer";

pub(super) async fn list(State(octavia): State<Octavia>, context: RequestContext) -> Result<Answer, Fault> {
    let (_, pools) = octavia.api.editor.address_pools().await?;
    let render = |status: ResourceStatus<'_>| vec![views::balancer(status, &pools)];
    octavia.list_response(&context, "loadbalancers", render).await
}

pub(super) async fn create(
    State(octavia): State<Octavia>,
    context: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let caller = context.caller(Action::Write)?;
    let mut fields = Fields::read(KIND, &body)?;
    let requested_project =
        fields.non_empty_text("project_id")?.or(fields.non_empty_text("tenant_id")?).unwrap_or_default();
    let project = octavia.resolve_project(&context, &caller, &requested_project).await?;
    let spec = octavia.select_address_pool(specs::balancer(fields)?).await?;
    let change = CreateBalancer { spec: &spec };
    let ((id, new_balancer), version) = octavia.api.editor.edit(&project, &caller.author(), &change).await?;
    let resource = ResourceRef { project, id };
    octavia.api.verify_or_roll_back_balancer(&caller, &resource, &new_balancer, version).await?;
    octavia.balancer_response(&context, &resource).await.map(created)
}

pub(super) async fn show(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    context: RequestContext,
) -> Result<Answer, Fault> {
    let resource = octavia.find(&context, &context.caller(Action::Read)?, Kind::Balancer, &id).await?;
    octavia.balancer_response(&context, &resource).await
}

pub(super) async fn update(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    context: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let caller = context.caller(Action::Write)?;
    let resource = octavia.find(&context, &caller, Kind::Balancer, &id).await?;
    let spec = specs::balancer(Fields::read(KIND, &body)?)?;
    let change = UpdateBalancer { id: resource.id, spec: &spec, expected: Version::ABSENT };
    octavia.api.editor.edit(&resource.project, &caller.author(), &change).await?;
    octavia.balancer_response(&context, &resource).await
}

pub(super) async fn delete(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    context: RequestContext,
) -> Result<StatusCode, Fault> {
    let caller = context.caller(Action::Write)?;
    let ResourceRef { project, id } = octavia.find(&context, &caller, Kind::Balancer, &id).await?;
    let cascades = context.query.is("cascade");
    let change = DeleteBalancer { id, expected: Version::ABSENT, cascades };
    let result = octavia.api.delete_all(&project, &caller, &change).await.map_err(Fault::from);
    // Octavia returns 400, not 409, if the load balancer still has listeners or pools.
    let result = result.map_err(|fault| match fault.has_status(StatusCode::CONFLICT) {
        true => fault.with_status(StatusCode::BAD_REQUEST),
        false => fault,
    });
    result.map(|_version| StatusCode::NO_CONTENT)
}

/// `/status`: the status tree of the load balancer.
pub(super) async fn status(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    context: RequestContext,
) -> Result<Answer, Fault> {
    let resource = octavia.find(&context, &context.caller(Action::Read)?, Kind::Balancer, &id).await?;
    let lookup = octavia.look_up_balancer(&resource.project, resource.id).await?;
    Ok(Answer(StatusCode::OK, views::statuses(lookup.status())))
}

/// `/failover`: a no-op, because nodes fail over automatically.
pub(super) async fn fail_over(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    context: RequestContext,
) -> Result<StatusCode, Fault> {
    let resource = octavia.find(&context, &context.caller(Action::Admin)?, Kind::Balancer, &id).await?;
    octavia.look_up_balancer(&resource.project, resource.id).await?;
    Ok(StatusCode::ACCEPTED)
}
