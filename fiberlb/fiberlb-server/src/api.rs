//! The control API: thin handlers over [`crate::editor`] and [`crate::status`]. A handler authorizes the
//! request, resolves the names in it and executes it. No business rules are implemented here.

mod access_rules;
pub(crate) mod acme;
mod addresses;
mod balancers;
mod certificates;
mod declarations;
mod dns_names;
mod errors;
mod interruptions;
mod listeners;
mod members;
mod nodes;
pub(crate) mod octavia;
mod policies;
mod pools;
mod problems;
mod projects;
mod ranges;
pub(crate) mod requests;
mod rollback;
mod sharing;
mod sites;
mod stats;
pub(crate) mod traffic;
pub(crate) mod usage;
mod wire;

use metadata_store::{Entity, Record, StoreError, Version};
use photon_projects::{Projects, tenancy};
use photon_records::{Listed, audit_name, validation};
use tonic::Status;
use uuid::Uuid;

use crate::{
    editor::{Change, EditError, Editor, Stored},
    metadata::keys::{self, Kind},
    nodes::NodeCache,
};

type Caller = tenancy::Caller<tenancy::Balancing>;

/// The state shared by all handlers.
#[derive(Debug, Clone)]
pub(crate) struct Api {
    pub(crate) editor: Editor,
    pub(crate) nodes: NodeCache,
    pub(crate) projects: Projects,
}

/// Identifies a resource by project and id.
#[derive(Debug)]
struct ResourceRef {
    project: String,
    id: Uuid,
}

impl Api {
    /// Resolves a resource's id or name. A caller with access to all projects may omit the project when it
    /// passes an id.
    async fn find(
        &self,
        caller: &Caller,
        project: &str,
        kind: Kind,
        name_or_id: &str,
    ) -> Result<ResourceRef, Status> {
        let mut resolved_project = self.projects.resolve(caller, project).await?;
        let id = self.editor.resolve_id(kind, &resolved_project, name_or_id).await?;
        if name_or_id.parse::<Uuid>().is_ok() {
            if caller.spans_projects(project)
                && let Some(owner) = self.editor.find_project(kind, id).await.map_err(EditError::from)?
            {
                photon_runtime::audit::current().set_project(&owner);
                resolved_project = owner;
            }
            let key = keys::object(kind, &resolved_project, id);
            audit_name(self.editor.store(), kind.display_name(), &key).await.map_err(EditError::from)?;
        }
        Ok(ResourceRef { project: resolved_project, id })
    }

    /// Resolves the scope of a listener or pool listing: a project and, optionally, one load balancer.
    async fn resolve_list_scope(
        &self,
        caller: &Caller,
        project: String,
        balancer: &str,
    ) -> Result<(String, Option<Uuid>), Status> {
        if balancer.is_empty() {
            return Ok((project, None));
        }
        let ResourceRef { project, id } = self.find(caller, &project, Kind::Balancer, balancer).await?;
        Ok((project, Some(id)))
    }

    /// Deletes a resource and its children, in as many commits as needed. Returns the version of the last
    /// commit.
    async fn delete_all(
        &self,
        project: &str,
        caller: &Caller,
        change: &impl Change<Output = bool>,
    ) -> Result<Version, Status> {
        let author = caller.author();
        loop {
            let (is_deleted, version) = self.editor.edit(project, &author, change).await?;
            if is_deleted {
                return Ok(version);
            }
        }
    }

    /// Resolves the pool that a spec refers to. An empty name means no pool.
    async fn resolve_pool(&self, project: &str, name_or_id: Option<&str>) -> Result<Option<Uuid>, Status> {
        match name_or_id {
            None | Some("") => Ok(None),
            Some(name_or_id) => Ok(Some(self.editor.resolve_id(Kind::Pool, project, name_or_id).await?)),
        }
    }

    /// Lists one page of the resources of a kind. If `project` is empty, covers all projects that the caller
    /// may see.
    async fn list<E: Entity>(
        &self,
        caller: &Caller,
        (kind, project): (Kind, &str),
        page: (u32, &str),
        filter: impl Fn(&E) -> bool,
    ) -> Result<Listed<Stored<E>>, Status> {
        let project = self.projects.scope(caller, project).await?;
        let prefix = keys::all(kind, project.as_deref());
        let decode = |record: &Record| {
            let stored = Stored::<E>::read(record)?;
            Ok(filter(&stored.record).then_some(stored))
        };
        self.page(&prefix, page, decode).await
    }

    /// Reads one page of records with `decode`, skipping those for which it returns `None`.
    async fn page<T>(
        &self,
        prefix: &str,
        page: (u32, &str),
        decode: impl Fn(&Record) -> Result<Option<T>, StoreError>,
    ) -> Result<Listed<T>, Status> {
        Ok(photon_records::page(self.editor.store(), prefix, page, decode).await.map_err(EditError::from)?)
    }
}

/// Returns a request's spec, or an error if it is missing.
fn require_spec<T>(spec: Option<T>) -> Result<T, Status> {
    validation::require_spec(spec).map_err(|error| EditError::from(error).into())
}

#[cfg(test)]
mod tests;
