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
    api::Place,
    editor::{CreateListener, DeleteListener, UpdateListener},
    metadata::{
        keys::Kind,
        records::{BalancerRecord, ListenerRecord},
    },
};

const KIND: &str = "listener";

impl Octavia {
    /// Refuses networks that nobody at the load balancer's address comes from.
    async fn ensure_let_in(&self, spec: &ListenerSpec, project: &str, balancer: Uuid) -> Result<(), Fault> {
        let Some(wanted) = &spec.allowed_cidrs else { return Ok(()) };
        let balancer = self.api.editor.object::<BalancerRecord>(Kind::Balancer, project, balancer).await?;
        ensure_family(&wanted.cidrs, balancer.record.address)
    }
}

/// Refuses networks of IPv4 at an address of IPv6, and the other way round. A load balancer without an address of its own has both.
pub(super) fn ensure_family(cidrs: &[String], address: Option<IpAddr>) -> Result<(), Fault> {
    let Some(address) = address else { return Ok(()) };
    let is_other = |cidr: &&String| {
        // What is no network at all is refused by `spec`.
        let first = cidr.split('/').next().and_then(|first| first.parse::<IpAddr>().ok());
        first.is_some_and(|first| first.is_ipv4() != address.is_ipv4())
    };
    match cidrs.iter().find(is_other) {
        Some(other) => {
            let accepted = format!("It has to be of the same IP version as the load balancer's {address}.");
            Err(Fault::value("allowed_cidrs", other, &accepted))
        }
        None => Ok(()),
    }
}

pub(super) async fn list(State(octavia): State<Octavia>, visit: RequestContext) -> Result<Answer, Fault> {
    let shown = |standing: ResourceStatus<'_>| -> Vec<Value> {
        let listeners = standing.tree.listeners.iter();
        listeners.map(|listener| views::listener(standing, listener, &visit.address)).collect()
    };
    octavia.listed(&visit, "listeners", shown).await
}

pub(super) async fn create(
    State(octavia): State<Octavia>,
    visit: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let caller = visit.caller(Action::Write)?;
    let mut fields = Fields::read(KIND, &body)?;
    let balancer = fields.needed("loadbalancer_id")?;
    let Place { project, id: balancer } = octavia.find(&visit, &caller, Kind::Balancer, &balancer).await?;
    let spec = specs::listener(&mut fields, true)?;
    fields.end()?;
    octavia.ensure_let_in(&spec, &project, balancer).await?;
    let pool = octavia.api.pool(&project, spec.default_pool.as_deref()).await?;
    let change = CreateListener { balancer, spec: &spec, pool };
    let ((id, _), version) = octavia.api.editor.edit(&project, &caller.author(), &change).await?;
    let place = Place { project, id };
    octavia.api.try_listener(&caller, &place, version).await?;
    octavia.listener(&visit, &place).await.map(created)
}

pub(super) async fn show(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    visit: RequestContext,
) -> Result<Answer, Fault> {
    let place = octavia.find(&visit, &visit.caller(Action::Read)?, Kind::Listener, &id).await?;
    octavia.listener(&visit, &place).await
}

pub(super) async fn update(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    visit: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let caller = visit.caller(Action::Write)?;
    let place = octavia.find(&visit, &caller, Kind::Listener, &id).await?;
    let mut fields = Fields::read(KIND, &body)?;
    let spec = specs::listener(&mut fields, false)?;
    fields.end()?;
    if spec.allowed_cidrs.is_some() {
        let (project, id) = (&place.project, place.id);
        let before = octavia.api.editor.object::<ListenerRecord>(Kind::Listener, project, id).await?;
        octavia.ensure_let_in(&spec, project, before.record.balancer).await?;
    }
    let pool = octavia.api.pool(&place.project, spec.default_pool.as_deref()).await?;
    let change = UpdateListener { id: place.id, spec: &spec, pool, expected: Version::ABSENT };
    octavia.api.editor.edit(&place.project, &caller.author(), &change).await?;
    octavia.listener(&visit, &place).await
}

pub(super) async fn delete(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    visit: RequestContext,
) -> Result<StatusCode, Fault> {
    let caller = visit.caller(Action::Write)?;
    let Place { project, id } = octavia.find(&visit, &caller, Kind::Listener, &id).await?;
    let change = DeleteListener { id, expected: Version::ABSENT };
    octavia.api.editor.edit(&project, &caller.author(), &change).await?;
    Ok(StatusCode::NO_CONTENT)
}
