//! `/lbaas/healthmonitors`. A monitor is a part of its pool, and Octavia has it by itself.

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
    api::{Caller, Place},
    editor::UpdatePool,
    metadata::{keys::Kind, records::PoolRecord},
};

const KIND: &str = "healthmonitor";

impl Octavia {
    /// The pool of a monitor, and the pool's version.
    async fn monitored(&self, visit: &RequestContext, id: &str) -> Result<(Place, Version), Fault> {
        let (trees, _) = self.sites(visit).await?;
        let mut branches = trees.into_iter().flat_map(|tree| tree.pools);
        let found =
            branches.find(|branch| views::monitor_id(branch).is_some_and(|own| own.to_string() == id));
        let pool = found.ok_or_else(|| Fault::missing("Health Monitor", id))?.pool;
        Ok((Place { project: pool.project, id: pool.id }, pool.version))
    }

    async fn monitor(&self, visit: &RequestContext, pool: &Place) -> Result<Answer, Fault> {
        let site = self.around(pool).await?;
        let shown = views::monitor(site.standing(), site.branch(pool.id)?);
        let shown = shown.ok_or_else(|| Fault::missing("Health Monitor of pool", &pool.id.to_string()))?;
        Ok(lists::one(KIND, shown, &visit.query))
    }

    /// Changes the monitor of a pool that has this version.
    async fn set_monitor(
        &self,
        caller: &Caller,
        (pool, expected): (&Place, Version),
        monitor: HealthMonitorSpec,
    ) -> Result<(), Fault> {
        let spec = PoolSpec { health_monitor: Some(monitor), ..PoolSpec::default() };
        let change = UpdatePool { id: pool.id, spec: &spec, expected };
        self.api.editor.edit(&pool.project, &caller.author(), &change).await?;
        Ok(())
    }
}

pub(super) async fn list(State(octavia): State<Octavia>, visit: RequestContext) -> Result<Answer, Fault> {
    let shown = |standing: ResourceStatus<'_>| -> Vec<Value> {
        let pools = standing.tree.pools.iter();
        pools.filter_map(|branch| views::monitor(standing, branch)).collect()
    };
    octavia.listed(&visit, "healthmonitors", shown).await
}

pub(super) async fn create(
    State(octavia): State<Octavia>,
    visit: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let caller = visit.caller(Action::Write)?;
    let mut fields = Fields::read(KIND, &body)?;
    let pool = octavia.find(&visit, &caller, Kind::Pool, &fields.needed("pool_id")?).await?;
    let spec = specs::monitor(&mut fields, true)?;
    fields.end()?;
    let found = octavia.api.editor.object::<PoolRecord>(Kind::Pool, &pool.project, pool.id).await?;
    if found.record.monitor.is_some() {
        let words = "This pool already has a health monitor".to_owned();
        return Err(Fault::Told(StatusCode::CONFLICT, words));
    }
    octavia.set_monitor(&caller, (&pool, found.version), spec).await?;
    octavia.monitor(&visit, &pool).await.map(created)
}

pub(super) async fn show(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    visit: RequestContext,
) -> Result<Answer, Fault> {
    let (pool, _) = octavia.monitored(&visit, &id).await?;
    octavia.monitor(&visit, &pool).await
}

pub(super) async fn update(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    visit: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let caller = visit.caller(Action::Write)?;
    let (pool, version) = octavia.monitored(&visit, &id).await?;
    let mut fields = Fields::read(KIND, &body)?;
    let spec = specs::monitor(&mut fields, false)?;
    fields.end()?;
    octavia.set_monitor(&caller, (&pool, version), spec).await?;
    octavia.monitor(&visit, &pool).await
}

pub(super) async fn delete(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    visit: RequestContext,
) -> Result<StatusCode, Fault> {
    let caller = visit.caller(Action::Write)?;
    let (pool, version) = octavia.monitored(&visit, &id).await?;
    let none = HealthMonitorSpec { r#type: HealthMonitorType::None.into(), ..HealthMonitorSpec::default() };
    octavia.set_monitor(&caller, (&pool, version), none).await?;
    Ok(StatusCode::NO_CONTENT)
}
