//! The control API: thin shells over [`crate::editor`], [`crate::status`] and the machine's part. A request is let in, what it names is found, and
//! it is carried out; no rule stands here.

mod backups;
mod concurrency;
mod consoles;
mod copies;
mod detached;
pub(crate) mod ec2;
mod failure;
mod groups;
mod guests;
mod image_gc;
mod images;
mod instances;
mod key_pairs;
mod machines;
mod operations;
mod peers;
mod projects;
mod snapshots;
mod templates;
mod transfers;
mod volumes;
mod wire;

use metadata_store::{Entity, Record, StoreError};
use photon_projects::{Projects, tenancy};
use photon_records::Listed;
use photon_runtime::feature_level::FeatureGate;
use tonic::Status;
use uuid::Uuid;

pub(crate) use self::{
    concurrency::Concurrency, detached::DetachedTasks, ec2::InstanceLocation, image_gc::clear, peers::Peers,
};
use crate::{
    backups::Targets,
    editor::{EditError, Editor, Stored},
    images::Images,
    metadata::keys::{self, Kind},
    networks::Networks,
    reconciler::Reconciler,
    status::Guests,
};

type Caller = tenancy::Caller<tenancy::Computing>;

/// What every call works with.
#[derive(Clone)]
pub(crate) struct Api {
    pub(crate) editor: Editor,
    pub(crate) guests: Guests,
    pub(crate) projects: Projects,
    pub(crate) images: Images,
    pub(crate) networks: Networks,
    /// The machine that this process drives, if it drives one.
    pub(crate) reconciler: Option<Reconciler>,
    pub(crate) peers: Peers,
    pub(crate) errands: DetachedTasks,
    pub(crate) spot: InstanceLocation,
    pub(crate) backups: Targets,
    pub(crate) concurrency: Concurrency,
    /// Open when every node enforces the backup quota.
    pub(crate) isolation: FeatureGate,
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

    /// Something of a project, by its id or name.
    async fn get<E: Entity>(
        &self,
        caller: &Caller,
        project: &str,
        (kind, named): (Kind, &str),
    ) -> Result<Stored<E>, Status> {
        let Place { project, id } = self.find(caller, project, kind, named).await?;
        Ok(self.editor.get(kind, &project, id).await?)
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

#[cfg(test)]
mod tests;
