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
    api::{Caller, ResourceRef},
    metadata::{
        keys::{self, Kind},
        records::{ListenerRecord, PoolRecord},
    },
    status::{NodeRecords, PoolTree, Tree},
};

/// A load balancer's resource tree, with the records of all live nodes.
#[derive(Debug)]
pub(super) struct Lookup {
    tree: Tree,
    nodes: NodeRecords,
}

impl Lookup {
    pub(super) fn status(&self) -> ResourceStatus<'_> {
        ResourceStatus::new(&self.tree, &self.nodes)
    }

    /// Returns one of the load balancer's pools, with its members.
    pub(super) fn branch(&self, pool: Uuid) -> Result<&PoolTree, Fault> {
        let branch = self.tree.pools.iter().find(|branch| branch.pool.id == pool);
        branch.ok_or_else(|| Fault::not_found("Pool", &pool.to_string()))
    }
}

impl Octavia {
    /// Resolves a resource that a request names. Operators can reach a resource in any project by its id,
    /// regardless of the project they logged in to.
    pub(super) async fn find(
        &self,
        context: &RequestContext,
        caller: &Caller,
        kind: Kind,
        name_or_id: &str,
    ) -> Result<ResourceRef, Fault> {
        let resource = self.api.find(caller, context.project(), kind, name_or_id).await?;
        if !caller.sees_all() || self.exists(kind, &resource).await? {
            return Ok(resource);
        }
        Ok(self.api.find(caller, "", kind, name_or_id).await?)
    }

    async fn exists(&self, kind: Kind, resource: &ResourceRef) -> Result<bool, StoreError> {
        let key = keys::object(kind, &resource.project, resource.id);
        Ok(self.api.editor.store().get(&key, Version::ABSENT).await?.is_some())
    }

    /// Resolves the project in which to create a top-level resource.
    pub(super) async fn resolve_project(
        &self,
        context: &RequestContext,
        caller: &Caller,
        name_or_id: &str,
    ) -> Result<String, Fault> {
        let name_or_id = if name_or_id.is_empty() { context.project() } else { name_or_id };
        Ok(self.api.projects.resolve(caller, name_or_id).await?)
    }

    pub(super) async fn look_up_balancer(&self, project: &str, balancer: Uuid) -> Result<Lookup, Fault> {
        let tree = self.api.tree(project, balancer).await?.without_broken_members();
        let nodes = self.api.nodes.living().await?;
        Ok(Lookup { tree, nodes })
    }

    /// Reads the load balancers that the caller can see: in the login's project, in the project that the
    /// query names, or in all projects.
    pub(super) async fn visible_trees(
        &self,
        context: &RequestContext,
    ) -> Result<(Vec<Tree>, NodeRecords), Fault> {
        let caller = context.caller(Action::Read)?;
        let requested_project = context.query.get("project_id").unwrap_or_default();
        let project = match requested_project.is_empty() && context.project().is_empty() && caller.sees_all()
        {
            true => None,
            false => Some(self.resolve_project(context, &caller, requested_project).await?),
        };
        let trees = self.api.editor.trees(project.as_deref()).await?;
        let trees: Vec<_> = trees.into_iter().map(Tree::without_broken_members).collect();
        let nodes = self.api.nodes.living().await?;
        Ok((trees, nodes))
    }

    /// Builds a list response from the items that `render` returns for each load balancer.
    pub(super) async fn list_response(
        &self,
        context: &RequestContext,
        name: &str,
        render: impl Fn(ResourceStatus<'_>) -> Vec<Value>,
    ) -> Result<Answer, Fault> {
        let (trees, nodes) = self.visible_trees(context).await?;
        let items = trees.iter().flat_map(|tree| render(ResourceStatus::new(tree, &nodes)));
        lists::list(name, items.collect(), &context.url, &context.query)
    }

    pub(super) async fn balancer_response(
        &self,
        context: &RequestContext,
        resource: &ResourceRef,
    ) -> Result<Answer, Fault> {
        let lookup = self.look_up_balancer(&resource.project, resource.id).await?;
        let (_, pools) = self.api.editor.address_pools().await?;
        Ok(lists::one("loadbalancer", views::balancer(lookup.status(), &pools), &context.query))
    }

    pub(super) async fn listener_response(
        &self,
        context: &RequestContext,
        resource: &ResourceRef,
    ) -> Result<Answer, Fault> {
        let listener =
            self.api.editor.object::<ListenerRecord>(Kind::Listener, &resource.project, resource.id).await?;
        let lookup = self.look_up_balancer(&resource.project, listener.record.balancer).await?;
        let view = views::listener(lookup.status(), &listener, &context.address);
        Ok(lists::one("listener", view, &context.query))
    }

    /// Looks up the load balancer that a pool belongs to.
    pub(super) async fn look_up_by_pool(&self, resource: &ResourceRef) -> Result<Lookup, Fault> {
        let pool = self.api.editor.object::<PoolRecord>(Kind::Pool, &resource.project, resource.id).await?;
        self.look_up_balancer(&resource.project, pool.record.balancer).await
    }

    pub(super) async fn pool_response(
        &self,
        context: &RequestContext,
        resource: &ResourceRef,
    ) -> Result<Answer, Fault> {
        let lookup = self.look_up_by_pool(resource).await?;
        let view = views::pool(lookup.status(), lookup.branch(resource.id)?, &context.address);
        Ok(lists::one("pool", view, &context.query))
    }
}
