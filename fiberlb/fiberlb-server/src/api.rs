//! The control API: thin shells over [`crate::editor`] and [`crate::status`]. A request is let in, what it names is found, and it is carried
//! out; no rule stands here.

mod addresses;
mod balancers;
mod certificates;
mod failure;
mod listeners;
mod machines;
mod members;
pub(crate) mod octavia;
mod policies;
mod pools;
mod projects;
mod rollback;
mod sharing;
mod stats;
pub(crate) mod traffic;
mod wire;

use metadata_store::{Entity, Record, StoreError, Version};
use photon_projects::{Projects, tenancy};
use photon_records::Listed;
use tonic::Status;
use uuid::Uuid;

use crate::{
    editor::{Change, EditError, Editor, Stored},
    machines::Machines,
    metadata::keys::{self, Kind},
    spec::Invalid,
};

type Caller = tenancy::Caller<tenancy::Balancing>;

/// What every call works with.
#[derive(Debug, Clone)]
pub(crate) struct Api {
    pub(crate) editor: Editor,
    pub(crate) machines: Machines,
    pub(crate) projects: Projects,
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
            && let Some(project) = self.editor.home(kind, id).await.map_err(EditError::from)?
        {
            return Ok(Place { project, id });
        }
        Ok(Place { project: own, id })
    }

    /// Whose listeners or pools are listed: those of a project, or of one load balancer.
    async fn filter(
        &self,
        caller: &Caller,
        project: String,
        balancer: &str,
    ) -> Result<(String, Option<Uuid>), Status> {
        if balancer.is_empty() {
            return Ok((project, None));
        }
        let Place { project, id } = self.find(caller, &project, Kind::Balancer, balancer).await?;
        Ok((project, Some(id)))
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

    /// The pool that a specification names; an empty name stands for none.
    async fn pool(&self, project: &str, named: Option<&str>) -> Result<Option<Uuid>, Status> {
        match named {
            None | Some("") => Ok(None),
            Some(named) => Ok(Some(self.editor.id(Kind::Pool, project, named).await?)),
        }
    }

    /// A page of the objects of a kind; of those that a caller may know of, if no project is named.
    async fn list<E: Entity>(
        &self,
        caller: &Caller,
        (kind, project): (Kind, &str),
        page: (u32, &str),
        is_wanted: impl Fn(&E) -> bool,
    ) -> Result<Listed<Stored<E>>, Status> {
        let project = self.projects.scope(caller, project).await?;
        let prefix = keys::all(kind, project.as_deref());
        let read = |found: &Record| {
            let stored = Stored::<E>::read(found)?;
            Ok(is_wanted(&stored.record).then_some(stored))
        };
        self.page(&prefix, page, read).await
    }

    /// A page of records, as `read` makes something of them; those of which it makes nothing are passed over.
    async fn page<T>(
        &self,
        prefix: &str,
        page: (u32, &str),
        read: impl Fn(&Record) -> Result<Option<T>, StoreError>,
    ) -> Result<Listed<T>, Status> {
        Ok(photon_records::page(self.editor.store(), prefix, page, read).await.map_err(EditError::from)?)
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
