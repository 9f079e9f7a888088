//! The control API: thin shells over [`crate::editor`], [`crate::status`] and [`crate::why`]. A request is let in, what it names is found, and
//! it is carried out; no rule stands here.

mod access;
mod address_groups;
mod explanations;
mod failure;
mod floating_ips;
mod flows;
mod groups;
mod hosts;
mod machines;
mod members;
mod networks;
pub(crate) mod neutron;
mod peers;
mod ports;
mod projects;
mod routers;
mod shared_networks;
mod subnets;
mod traces;
mod tunnels;
mod wire;

use metadata_store::{Entity, Record, StoreError, Version};
use photon_projects::{Projects, tenancy};
use photon_records::{Listed, Machines};
use tonic::Status;
use uuid::Uuid;

pub(crate) use self::peers::Peers;
use crate::{
    editor::{Change, EditError, Editor, Stored},
    metadata::{
        keys::{self, Kind},
        records::MachineRecord,
    },
    reconciler::Witness,
    spec::Invalid,
};

type Caller = tenancy::Caller<tenancy::Networking>;

/// What every call works with.
#[derive(Debug, Clone)]
pub(crate) struct Api {
    pub(crate) editor: Editor,
    pub(crate) machines: Machines<MachineRecord>,
    pub(crate) projects: Projects,
    /// The machine that this process drives, if it drives one.
    pub(crate) machine: Option<String>,
    /// What has become of packets there.
    pub(crate) witness: Option<Witness>,
    pub(crate) peers: Peers,
    /// Open once all nodes enforce node access and budgets.
    pub(crate) isolation: photon_runtime::feature_level::FeatureGate,
    pub(crate) dns: photon_addresses::dns::Publisher,
    pub(crate) tunnels: std::sync::Arc<tunnels::Tunnels>,
}

/// Something in a project, by its id.
#[derive(Debug)]
struct Place {
    project: String,
    id: Uuid,
}

impl Api {
    /// Finds something by its id or name. Who may know of all projects need not say in which one an id is.
    async fn find(&self, caller: &Caller, project: &str, kind: Kind, named: &str) -> Result<Place, Status> {
        let own = self.projects.resolve(caller, project).await?;
        let id = self.editor.id(kind, &own, named).await?;
        if caller.spans_projects(project)
            && named.parse::<Uuid>().is_ok()
            && let Some(project) = self.editor.home(id).await.map_err(EditError::from)?
        {
            return Ok(Place { project, id });
        }
        Ok(Place { project: own, id })
    }

    /// Deletes something with all that it has, however much that is; returns the version of the last change.
    async fn delete_all(
        &self,
        project: &str,
        caller: &Caller,
        change: &impl Change<Made = bool>,
    ) -> Result<Version, Status> {
        let author = caller.author();
        loop {
            let (is_gone, version) = self.editor.edit(project, &author, change).await?;
            if is_gone {
                return Ok(version);
            }
        }
    }

    /// A page of the objects of a kind in a project; of those that a caller may know of, if none is named.
    async fn list<E: Entity>(
        &self,
        caller: &Caller,
        (kind, project): (Kind, &str),
        page: (u32, &str),
        is_wanted: impl Fn(&E) -> bool,
    ) -> Result<Listed<Stored<E>>, Status> {
        let scope = self.projects.scope(caller, project).await?;
        self.page(&keys::all(kind, scope.as_deref()), page, |stored| is_wanted(&stored.record)).await
    }

    /// A page of the objects under a prefix that are wanted.
    async fn page<E: Entity>(
        &self,
        prefix: &str,
        page: (u32, &str),
        is_wanted: impl Fn(&Stored<E>) -> bool,
    ) -> Result<Listed<Stored<E>>, Status> {
        let read = |found: &Record| Ok::<_, StoreError>(Some(Stored::<E>::read(found)?).filter(&is_wanted));
        let listed = photon_records::page(self.editor.store(), prefix, page, read).await;
        Ok(listed.map_err(EditError::from)?)
    }
}

/// The specification of a request, which has to have one.
fn given<T>(spec: Option<T>) -> Result<T, Status> {
    spec.ok_or_else(|| {
        EditError::from(Invalid::new("spec", "nothing", "the resource to create or update")).into()
    })
}

#[cfg(test)]
mod tests;
