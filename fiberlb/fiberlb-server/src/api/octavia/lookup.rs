//! Looks up resources with the status that nodes report.

use metadata_store::{MetadataStore as _, StoreError, Version};
pub(super) use photon_projects::openstack::created;
use photon_runtime::Action;
use serde_json::Value;
use uuid::Uuid;

use super::{
    Octavia,
    fault::Fault,
    lists,
    request::{Answer, RequestContext},
    status::ResourceStatus,
    views,
};
use crate::{
    api::{Caller, Place},
    metadata::{
        keys::{self, Kind},
        records::{ListenerRecord, PoolRecord},
    },
    status::{Branch, MachineRecords, Tree},
};

/// A load balancer with all that it has, and all machines.
#[derive(Debug)]
pub(super) struct Lookup {
    tree: Tree,
    machines: MachineRecords,
}

impl Lookup {
    pub(super) fn standing(&self) -> ResourceStatus<'_> {
        ResourceStatus::new(&self.tree, &self.machines)
    }

    /// One of its pools.
    pub(super) fn branch(&self, pool: Uuid) -> Result<&Branch, Fault> {
        let branch = self.tree.pools.iter().find(|branch| branch.pool.id == pool);
        branch.ok_or_else(|| Fault::missing("Pool", &pool.to_string()))
    }
}

impl Octavia {
    /// Where something is that a request names. What has an id is there for operators in all projects, whichever they have chosen at the
    /// login.
    pub(super) async fn find(
        &self,
        visit: &RequestContext,
        caller: &Caller,
        kind: Kind,
        named: &str,
    ) -> Result<Place, Fault> {
        let place = self.api.find(caller, visit.project(), kind, named).await?;
        if !caller.sees_all() || self.is_there(kind, &place).await? {
            return Ok(place);
        }
        Ok(self.api.find(caller, "", kind, named).await?)
    }

    async fn is_there(&self, kind: Kind, place: &Place) -> Result<bool, StoreError> {
        let key = keys::object(kind, &place.project, place.id);
        Ok(self.api.editor.store().get(&key, Version::ABSENT).await?.is_some())
    }

    /// The project in which something is created that belongs to nothing else.
    pub(super) async fn home(
        &self,
        visit: &RequestContext,
        caller: &Caller,
        named: &str,
    ) -> Result<String, Fault> {
        let named = if named.is_empty() { visit.project() } else { named };
        Ok(self.api.projects.resolve(caller, named).await?)
    }

    pub(super) async fn site(&self, project: &str, balancer: Uuid) -> Result<Lookup, Fault> {
        let (tree, machines) = (self.api.tree(project, balancer).await?, self.api.machines.living().await?);
        Ok(Lookup { tree, machines })
    }

    /// All that there is for the caller: in the project of the login, in the one that the query names, or in all.
    pub(super) async fn sites(&self, visit: &RequestContext) -> Result<(Vec<Tree>, MachineRecords), Fault> {
        let caller = visit.caller(Action::Read)?;
        let named = visit.query.get("project_id").unwrap_or_default();
        let project = match named.is_empty() && visit.project().is_empty() && caller.sees_all() {
            true => None,
            false => Some(self.home(visit, &caller, named).await?),
        };
        Ok((self.api.editor.forest(project.as_deref()).await?, self.api.machines.living().await?))
    }

    /// The answer to a list: what `items` makes of each load balancer.
    pub(super) async fn listed(
        &self,
        visit: &RequestContext,
        name: &str,
        items: impl Fn(ResourceStatus<'_>) -> Vec<Value>,
    ) -> Result<Answer, Fault> {
        let (trees, machines) = self.sites(visit).await?;
        let items = trees.iter().flat_map(|tree| items(ResourceStatus::new(tree, &machines)));
        lists::list(name, items.collect(), &visit.url, &visit.query)
    }

    pub(super) async fn balancer(&self, visit: &RequestContext, place: &Place) -> Result<Answer, Fault> {
        let site = self.site(&place.project, place.id).await?;
        let (_, pools) = self.api.editor.address_pools().await?;
        Ok(lists::one("loadbalancer", views::balancer(site.standing(), &pools), &visit.query))
    }

    pub(super) async fn listener(&self, visit: &RequestContext, place: &Place) -> Result<Answer, Fault> {
        let listener =
            self.api.editor.object::<ListenerRecord>(Kind::Listener, &place.project, place.id).await?;
        let site = self.site(&place.project, listener.record.balancer).await?;
        Ok(lists::one("listener", views::listener(site.standing(), &listener, &visit.address), &visit.query))
    }

    /// A pool, with the load balancer that it belongs to.
    pub(super) async fn around(&self, place: &Place) -> Result<Lookup, Fault> {
        let pool = self.api.editor.object::<PoolRecord>(Kind::Pool, &place.project, place.id).await?;
        self.site(&place.project, pool.record.balancer).await
    }

    pub(super) async fn pool(&self, visit: &RequestContext, place: &Place) -> Result<Answer, Fault> {
        let site = self.around(place).await?;
        let shown = views::pool(site.standing(), site.branch(place.id)?, &visit.address);
        Ok(lists::one("pool", shown, &visit.query))
    }
}
