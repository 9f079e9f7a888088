//! `/lbaas/healthmonitors`. FiberLB stores a monitor inside its pool, while Octavia exposes it as a separate
//! resource.

use axum::{
    body::Bytes,
    extract::{Path, State},
    http::StatusCode,
};
use fiberlb_proto::v1::{HealthMonitorSpec, HealthMonitorType, PoolSpec};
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
    specs,
    status::ResourceStatus,
    views,
};
use crate::{
    api::{Caller, ResourceRef},
    editor::UpdatePool,
    metadata::{keys::Kind, records::PoolRecord},
};

const KIND: &str = "healthmonitor";

impl Octavia {
    /// Returns the pool that owns a monitor, and the pool's version.
    async fn find_monitor_pool(
        &self,
        context: &RequestContext,
        id: &str,
    ) -> Result<(ResourceRef, Version), Fault> {
        let (trees, _) = self.visible_trees(context).await?;
        let mut branches = trees.into_iter().flat_map(|tree| tree.pools);
        let owner = branches
            .find(|branch| views::monitor_id(branch).is_some_and(|monitor_id| monitor_id.to_string() == id));
        let pool = owner.ok_or_else(|| Fault::not_found("Health Monitor", id))?.pool;
        Ok((ResourceRef { project: pool.project, id: pool.id }, pool.version))
    }

    async fn monitor_response(&self, context: &RequestContext, pool: &ResourceRef) -> Result<Answer, Fault> {
        let lookup = self.look_up_by_pool(pool).await?;
        let view = views::monitor(lookup.status(), lookup.branch(pool.id)?);
        let view = view.ok_or_else(|| Fault::not_found("Health Monitor of pool", &pool.id.to_string()))?;
        Ok(lists::one(KIND, view, &context.query))
    }

    /// Updates a pool's monitor, provided that the pool still has the `expected` version.
    async fn set_monitor(
        &self,
        caller: &Caller,
        (pool, expected): (&ResourceRef, Version),
        monitor: HealthMonitorSpec,
    ) -> Result<(), Fault> {
        let spec = PoolSpec { health_monitor: Some(monitor), ..PoolSpec::default() };
        let change = UpdatePool { id: pool.id, spec: &spec, expected };
        self.api.editor.edit(&pool.project, &caller.author(), &change).await?;
        Ok(())
    }
}

pub(super) async fn list(State(octavia): State<Octavia>, context: RequestContext) -> Result<Answer, Fault> {
    let render = |status: ResourceStatus<'_>| -> Vec<Value> {
        let pools = status.tree.pools.iter();
        pools.filter_map(|branch| views::monitor(status, branch)).collect()
    };
    octavia.list_response(&context, "healthmonitors", render).await
}

pub(super) async fn create(
    State(octavia): State<Octavia>,
    context: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let caller = context.caller(Action::Write)?;
    let mut fields = Fields::read(KIND, &body)?;
    let pool = octavia.find(&context, &caller, Kind::Pool, &fields.required_text("pool_id")?).await?;
    let spec = specs::monitor(&mut fields, true)?;
    fields.end()?;
    let stored = octavia.api.editor.object::<PoolRecord>(Kind::Pool, &pool.project, pool.id).await?;
    if stored.record.monitor.is_some() {
        let message = "This pool already has a health monitor".to_owned();
        return Err(Fault::Octavia(StatusCode::CONFLICT, message));
    }
    octavia.set_monitor(&caller, (&pool, stored.version), spec).await?;
    octavia.monitor_response(&context, &pool).await.map(created)
}

pub(super) async fn show(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    context: RequestContext,
) -> Result<Answer, Fault> {
    let (pool, _) = octavia.find_monitor_pool(&context, &id).await?;
    octavia.monitor_response(&context, &pool).await
}

pub(super) async fn update(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    context: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let caller = context.caller(Action::Write)?;
    let (pool, version) = octavia.find_monitor_pool(&context, &id).await?;
    let mut fields = Fields::read(KIND, &body)?;
    let spec = specs::monitor(&mut fields, false)?;
    fields.end()?;
    octavia.set_monitor(&caller, (&pool, version), spec).await?;
    octavia.monitor_response(&context, &pool).await
}

pub(super) async fn delete(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    context: RequestContext,
) -> Result<StatusCode, Fault> {
    let caller = context.caller(Action::Write)?;
    let (pool, version) = octavia.find_monitor_pool(&context, &id).await?;
    let no_monitor =
        HealthMonitorSpec { r#type: HealthMonitorType::None.into(), ..HealthMonitorSpec::default() };
    octavia.set_monitor(&caller, (&pool, version), no_monitor).await?;
    Ok(StatusCode::NO_CONTENT)
}
