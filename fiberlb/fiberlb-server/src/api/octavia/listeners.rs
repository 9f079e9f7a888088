//! `/lbaas/listeners`

use std::net::IpAddr;

use axum::{
    body::Bytes,
    extract::{Path, State},
    http::StatusCode,
};
use fiberlb_proto::v1::ListenerSpec;
use metadata_store::Version;
use photon_runtime::Action;
use serde_json::Value;
use uuid::Uuid;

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
    editor::{CreateListener, DeleteListener, UpdateListener},
    metadata::{
        keys::Kind,
        records::{BalancerRecord, ListenerRecord},
    },
};

const KIND: &str = "listener";

impl Octavia {
    /// Rejects allowed CIDRs whose IP version differs from that of the load balancer's address.
    async fn validate_allowed_cidrs(
        &self,
        spec: &ListenerSpec,
        project: &str,
        balancer: Uuid,
    ) -> Result<(), Fault> {
        let Some(allowed) = &spec.allowed_cidrs else { return Ok(()) };
        let balancer = self.api.editor.object::<BalancerRecord>(Kind::Balancer, project, balancer).await?;
        ensure_family(&allowed.cidrs, balancer.record.address)
    }
}

/// Rejects IPv4 CIDRs for an IPv6 address and vice versa. A load balancer without its own address accepts
/// both.
pub(super) fn ensure_family(cidrs: &[String], address: Option<IpAddr>) -> Result<(), Fault> {
    let Some(address) = address else { return Ok(()) };
    let is_other_family = |cidr: &&String| {
        // Malformed CIDRs are rejected later, by `spec`.
        let network = cidr.split('/').next().and_then(|network| network.parse::<IpAddr>().ok());
        network.is_some_and(|network| network.is_ipv4() != address.is_ipv4())
    };
    match cidrs.iter().find(is_other_family) {
        Some(other) => {
            let accepted = format!("It must have the same IP version as the load balancer's {address}.");
            Err(Fault::invalid_value("allowed_cidrs", other, &accepted))
        }
        None => Ok(()),
    }
}

pub(super) async fn list(State(octavia): State<Octavia>, context: RequestContext) -> Result<Answer, Fault> {
    let render = |status: ResourceStatus<'_>| -> Vec<Value> {
        let listeners = status.tree.listeners.iter();
        listeners.map(|listener| views::listener(status, listener, &context.address)).collect()
    };
    octavia.list_response(&context, "listeners", render).await
}

pub(super) async fn create(
    State(octavia): State<Octavia>,
    context: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let caller = context.caller(Action::Write)?;
    let mut fields = Fields::read(KIND, &body)?;
    let balancer = fields.required_text("loadbalancer_id")?;
    let ResourceRef { project, id: balancer } =
        octavia.find(&context, &caller, Kind::Balancer, &balancer).await?;
    let spec = specs::listener(&mut fields, true)?;
    fields.end()?;
    octavia.validate_allowed_cidrs(&spec, &project, balancer).await?;
    let pool = octavia.api.resolve_pool(&project, spec.default_pool.as_deref()).await?;
    let change = CreateListener { balancer, spec: &spec, pool };
    let ((id, _), version) = octavia.api.editor.edit(&project, &caller.author(), &change).await?;
    let resource = ResourceRef { project, id };
    octavia.api.verify_or_roll_back_listener(&caller, &resource, version).await?;
    octavia.listener_response(&context, &resource).await.map(created)
}

pub(super) async fn show(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    context: RequestContext,
) -> Result<Answer, Fault> {
    let resource = octavia.find(&context, &context.caller(Action::Read)?, Kind::Listener, &id).await?;
    octavia.listener_response(&context, &resource).await
}

pub(super) async fn update(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    context: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let caller = context.caller(Action::Write)?;
    let resource = octavia.find(&context, &caller, Kind::Listener, &id).await?;
    let mut fields = Fields::read(KIND, &body)?;
    let spec = specs::listener(&mut fields, false)?;
    fields.end()?;
    if spec.allowed_cidrs.is_some() {
        let project = &resource.project;
        let id = resource.id;
        let current = octavia.api.editor.object::<ListenerRecord>(Kind::Listener, project, id).await?;
        octavia.validate_allowed_cidrs(&spec, project, current.record.balancer).await?;
    }
    let pool = octavia.api.resolve_pool(&resource.project, spec.default_pool.as_deref()).await?;
    let change = UpdateListener { id: resource.id, spec: &spec, pool, expected: Version::ABSENT };
    octavia.api.editor.edit(&resource.project, &caller.author(), &change).await?;
    octavia.listener_response(&context, &resource).await
}

pub(super) async fn delete(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    context: RequestContext,
) -> Result<StatusCode, Fault> {
    let caller = context.caller(Action::Write)?;
    let ResourceRef { project, id } = octavia.find(&context, &caller, Kind::Listener, &id).await?;
    let change = DeleteListener { id, expected: Version::ABSENT };
    octavia.api.editor.edit(&project, &caller.author(), &change).await?;
    Ok(StatusCode::NO_CONTENT)
}
