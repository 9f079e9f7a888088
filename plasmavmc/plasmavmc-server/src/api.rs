//! The control API: thin handlers over [`crate::editor`], [`crate::status`] and the node agent. A handler
//! authorizes the request, resolves names and delegates. Business rules live elsewhere.

mod archives;
mod backup_launches;
mod backups;
mod catalog;
mod cleanups;
mod clones;
mod concurrency;
mod consoles;
mod copies;
mod declarations;
mod detached;
mod dry_runs;
pub(crate) mod ec2;
mod failover;
mod failure;
mod groups;
mod guests;
mod images;
mod imports;
mod instance_keys;
mod instance_lists;
mod instances;
mod interfaces;
mod interruptions;
mod key_pairs;
mod nodes;
mod operations;
mod orphan_snapshots;
mod peers;
mod projects;
mod snapshots;
mod templates;
mod transfers;
mod usage;
mod volumes;
mod wire;

use std::sync::Arc;

use metadata_store::{Entity, Record, StoreError};
use photon_projects::{Projects, tenancy};
use photon_records::{ChangedProjects, Listed, audit_name};
use photon_runtime::feature_level::FeatureGate;
use tonic::Status;
use uuid::Uuid;

pub(crate) use self::{
    concurrency::Concurrency, detached::DetachedTasks, ec2::InstanceLocation, instance_lists::InstanceLists,
    peers::Peers,
};
use crate::{
    backups::Targets,
    catalog::Downloads,
    checks::Checks,
    editor::{EditError, Editor, Stored},
    images::Images,
    metadata::keys::{self, Kind},
    networks::Networks,
    reconciler::Reconciler,
    status::Guests,
};

type Caller = tenancy::Caller<tenancy::Computing>;

/// State shared by all API handlers.
#[derive(Clone)]
pub(crate) struct Api {
    pub(crate) editor: Editor,
    pub(crate) guests: Guests,
    pub(crate) lists: InstanceLists,
    pub(crate) projects: Projects,
    pub(crate) images: Images,
    pub(crate) downloads: Downloads,
    pub(crate) networks: Networks,
    /// The local node's reconciler, if this process runs instances.
    pub(crate) reconciler: Option<Reconciler>,
    pub(crate) peers: Peers,
    pub(crate) detached: DetachedTasks,
    pub(crate) location: InstanceLocation,
    pub(crate) backups: Targets,
    pub(crate) concurrency: Concurrency,
    /// Open when every node enforces the backup quota.
    pub(crate) isolation: FeatureGate,
    /// The projects whose groups or instances have changed.
    pub(crate) changed_projects: ChangedProjects,
    pub(crate) checks: Arc<Checks>,
}

/// A resource's project and ID.
#[derive(Debug)]
struct ResourceRef {
    project: String,
    id: Uuid,
}

impl Api {
    /// Resolves an ID or name. A caller with access to all projects may omit the project when giving an ID.
    async fn find(
        &self,
        caller: &Caller,
        project: &str,
        kind: Kind,
        id_or_name: &str,
    ) -> Result<ResourceRef, Status> {
        let mut resolved_project = self.projects.resolve(caller, project).await?;
        let id = self.editor.resolve_id(kind, &resolved_project, id_or_name).await?;
        if id_or_name.parse::<Uuid>().is_ok() {
            if caller.spans_projects(project)
                && let Some(owner) = self.editor.owning_project(id).await.map_err(EditError::from)?
            {
                photon_runtime::audit::current().set_project(&owner);
                resolved_project = owner;
            }
            let key = keys::object(kind, &resolved_project, id);
            audit_name(self.editor.store(), kind.display_name(), &key).await.map_err(EditError::from)?;
        }
        Ok(ResourceRef { project: resolved_project, id })
    }

    /// Reads a project's resource by ID or name.
    async fn get<E: Entity>(
        &self,
        caller: &Caller,
        project: &str,
        (kind, id_or_name): (Kind, &str),
    ) -> Result<Stored<E>, Status> {
        let ResourceRef { project, id } = self.find(caller, project, kind, id_or_name).await?;
        Ok(self.editor.get(kind, &project, id).await?)
    }

    /// Lists a page of a project's resources of one kind. Without a project, lists all that the caller may
    /// see.
    async fn list<E: Entity>(
        &self,
        caller: &Caller,
        (kind, project): (Kind, &str),
        page: (u32, &str),
        filter: impl Fn(&E) -> bool,
    ) -> Result<Listed<Stored<E>>, Status> {
        let scope = self.projects.scope(caller, project).await?;
        self.page(&keys::collection_prefix(kind, scope.as_deref()), page, |stored| filter(&stored.record))
            .await
    }

    /// Lists a page of the records under `prefix` that pass the filter.
    async fn page<E: Entity>(
        &self,
        prefix: &str,
        page: (u32, &str),
        filter: impl Fn(&Stored<E>) -> bool,
    ) -> Result<Listed<Stored<E>>, Status> {
        let read = |record: &Record| Ok::<_, StoreError>(Some(Stored::<E>::read(record)?).filter(&filter));
        let listing = photon_records::page(self.editor.store(), prefix, page, read).await;
        Ok(listing.map_err(EditError::from)?)
    }
}

#[cfg(test)]
mod tests;
