//! The control API: thin handlers over [`crate::editor`], [`crate::status`] and [`crate::why`]. A handler
//! authorizes the request, resolves names and delegates. Business rules do not belong here.

mod access;
mod address_groups;
mod backup_servers;
mod declarations;
mod explanations;
mod failure;
mod floating_ips;
mod flows;
mod groups;
mod hosts;
mod interruptions;
mod members;
mod networks;
pub(crate) mod neutron;
mod node_checks;
mod nodes;
mod peers;
mod ports;
mod projects;
mod references;
mod routers;
mod shared_networks;
mod subnets;
mod traces;
mod tunnels;
mod wire;

use metadata_store::{Entity, Record, StoreError, Version};
use photon_projects::{Projects, tenancy};
use photon_records::{Listed, Machines, audit_name};
use tonic::Status;
use uuid::Uuid;

pub(crate) use self::peers::Peers;
use crate::{
    editor::{Change, EditError, Editor, Stored},
    metadata::{
        keys::{self, Kind},
        records::NodeStatusRecord,
    },
    reconciler::NodeDiagnostics,
};

type Caller = tenancy::Caller<tenancy::Networking>;

/// The state shared by all handlers.
#[derive(Debug, Clone)]
pub(crate) struct Api {
    pub(crate) editor: Editor,
    pub(crate) nodes: Machines<NodeStatusRecord>,
    pub(crate) projects: Projects,
    /// The name of the node that this process manages, if any.
    pub(crate) local_node: Option<String>,
    /// Access to the local node's plan, status reports, flow logs and packet traces.
    pub(crate) data_plane: Option<NodeDiagnostics>,
    pub(crate) peers: Peers,
    /// Open once all nodes enforce node access and budgets.
    pub(crate) isolation: photon_runtime::feature_level::FeatureGate,
    /// Open once all nodes are at the feature level `LAN_NETWORKS`.
    pub(crate) lan_networks: photon_runtime::feature_level::FeatureGate,
    pub(crate) dns: photon_addresses::dns::Publisher,
    pub(crate) tunnels: std::sync::Arc<tunnels::Tunnels>,
    /// The projects whose ports have changed.
    pub(crate) changed_projects: photon_records::ChangedProjects,
}

/// A resource's project and ID.
#[derive(Debug)]
struct ResourceRef {
    project: String,
    id: Uuid,
}

impl Api {
    /// Resolves an ID or name. A caller with access to all projects may omit the project of an ID.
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

    /// Repeats a batched deletion until the resource and all its children are gone. Returns the version of
    /// the last commit.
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

    /// Lists one page of a project's resources of one kind. If `project` is empty, lists those of all
    /// projects visible to the caller.
    async fn list<E: Entity>(
        &self,
        caller: &Caller,
        (kind, project): (Kind, &str),
        page: (u32, &str),
        filter: impl Fn(&E) -> bool,
    ) -> Result<Listed<Stored<E>>, Status> {
        let scope = self.projects.scope(caller, project).await?;
        self.page(&keys::kind_prefix(kind, scope.as_deref()), page, |stored| filter(&stored.record)).await
    }

    /// Lists one page of the resources under `prefix` that pass `filter`.
    async fn page<E: Entity>(
        &self,
        prefix: &str,
        page: (u32, &str),
        filter: impl Fn(&Stored<E>) -> bool,
    ) -> Result<Listed<Stored<E>>, Status> {
        let read = |record: &Record| Ok::<_, StoreError>(Some(Stored::<E>::read(record)?).filter(&filter));
        let result = photon_records::page(self.editor.store(), prefix, page, read).await;
        Ok(result.map_err(EditError::from)?)
    }
}

fn require_spec<T>(spec: Option<T>) -> Result<T, Status> {
    photon_records::validation::require_spec(spec).map_err(|error| EditError::from(error).into())
}

#[cfg(test)]
mod tests;
