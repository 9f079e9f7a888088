//! The only place where projects and tokens are created, changed and deleted.
//!
//! A change reads what it depends on, decides, and commits under compares of all that it has read. If somebody else was first, it
//! reads and decides again.

mod change;
mod deletion;
mod domains;
mod machines;
mod tokens;

use std::sync::Arc;

use metadata_store::{Entity, MetadataStore, Record, StoreError, Version};
use photon_records::unix_ms;
use uuid::Uuid;

use self::change::Change;
use crate::{
    DEFAULT_PROJECT, EditError, Project, name, project,
    records::{self, CountRecord, OwnerRecord, ProjectRecord},
};

/// How often a change is decided again.
const ATTEMPTS_MAX: usize = 100;

/// What there may be only so many of, and where they are counted.
struct Kind {
    what: &'static str,
    count: &'static str,
    most: u64,
}

const PROJECTS: Kind = Kind { what: "project", count: records::PROJECT_COUNT, most: 10_000 };
const TOKENS: Kind = Kind { what: "token", count: records::TOKEN_COUNT, most: 100_000 };

/// Edits the projects and tokens in a store of [`NAMESPACE`](crate::NAMESPACE).
#[derive(Debug, Clone)]
pub struct Editor(Arc<dyn MetadataStore>);

impl Editor {
    /// Edits what is in this store.
    pub fn new(store: Arc<dyn MetadataStore>) -> Self {
        Self(store)
    }

    /// All projects, the oldest first.
    ///
    /// # Errors
    /// [`EditError::Store`]
    pub async fn projects(&self) -> Result<Vec<Project>, EditError> {
        let mut projects = vec![Project::default()];
        for found in self.all(records::PROJECTS).await? {
            projects.push(Project::new(&found.key[records::PROJECTS.len()..], found.decode()?));
        }
        Ok(projects)
    }

    /// The project of an id or a name.
    ///
    /// # Errors
    /// [`EditError::Missing`], [`EditError::Store`]
    pub async fn project(&self, named: &str) -> Result<Project, EditError> {
        let found = find(self.0.as_ref(), named).await?;
        found.ok_or_else(|| missing(&PROJECTS, named))
    }

    /// Makes a project.
    ///
    /// # Errors
    /// [`EditError`]
    pub async fn create_project(&self, name: &str) -> Result<Project, EditError> {
        name::check("name", name)?;
        until_first(async || {
            self.name_is_free(name).await?;
            let id = Uuid::now_v7().simple().to_string();
            let account = project::account(rand::random());
            let record = ProjectRecord { name: name.to_owned(), account, created_unix_ms: unix_ms() };
            let owner = OwnerRecord { project: id.clone() };
            let mut change = Change::default();
            self.one_more(&PROJECTS, &mut change).await?;
            change.create(records::project(&id), &record)?;
            change.create(records::project_name(name), &owner)?;
            change.create(records::account(&record.account), &owner)?;
            self.0.commit(change.into()).await?;
            Ok(Project::new(&id, record))
        })
        .await
    }

    /// Renames a project, which is given by id or name. The old name is free afterwards.
    ///
    /// # Errors
    /// [`EditError`]
    pub async fn rename_project(&self, named: &str, to: &str) -> Result<Project, EditError> {
        name::check("new name", to)?;
        until_first(async || {
            let (id, version, record) = self.changeable(named).await?;
            if record.name == to {
                return Ok(Project::new(&id, record));
            }
            self.name_is_free(to).await?;
            let old = records::project_name(&record.name);
            let old_version =
                self.read::<OwnerRecord>(&old).await?.map_or(Version::ABSENT, |(version, _)| version);
            let record = ProjectRecord { name: to.to_owned(), ..record };
            let mut change = Change::default();
            change.replace(records::project(&id), version, &record)?;
            change.create(records::project_name(to), &OwnerRecord { project: id.clone() })?;
            change.delete(old, old_version);
            self.0.commit(change.into()).await?;
            Ok(Project::new(&id, record))
        })
        .await
    }

    /// The id and the record of a project that can be renamed and deleted.
    async fn changeable(&self, named: &str) -> Result<(String, Version, ProjectRecord), EditError> {
        let id = self.project(named).await?.id;
        if id == DEFAULT_PROJECT {
            let accepted = "any other project; the default project always exists under this name";
            return Err(EditError::Invalid { field: "project", found: id, accepted });
        }
        let found = self.read::<ProjectRecord>(&records::project(&id)).await?;
        let (version, record) = found.ok_or_else(|| missing(&PROJECTS, named))?;
        Ok((id, version, record))
    }

    async fn name_is_free(&self, name: &str) -> Result<(), EditError> {
        match find(self.0.as_ref(), name).await? {
            Some(_) => Err(EditError::Taken { what: PROJECTS.what, name: name.to_owned() }),
            None => Ok(()),
        }
    }

    async fn read<E: Entity>(&self, key: &str) -> Result<Option<(Version, E)>, StoreError> {
        let found = self.0.get(key, Version::ABSENT).await?;
        found.map(|found| Ok((found.version, found.decode()?))).transpose()
    }

    async fn all(&self, prefix: &str) -> Result<Vec<Record>, StoreError> {
        let (mut records, mut token) = (Vec::new(), None);
        loop {
            let page = self.0.scan(prefix, 0, token.as_ref()).await?;
            records.extend(page.records);
            token = page.next;
            if token.is_none() {
                return Ok(records);
            }
        }
    }

    /// Counts one more, in the change that creates it, unless there are too many.
    async fn one_more(&self, kind: &Kind, change: &mut Change) -> Result<(), EditError> {
        let (version, CountRecord { count }) = self.read(kind.count).await?.unwrap_or_default();
        if count >= kind.most {
            return Err(EditError::Full { what: kind.what, most: kind.most });
        }
        Ok(change.replace(kind.count.to_owned(), version, &CountRecord { count: count + 1 })?)
    }

    /// Counts one less, in the change that deletes it.
    async fn one_less(&self, kind: &Kind, change: &mut Change) -> Result<(), EditError> {
        let (version, CountRecord { count }) = self.read(kind.count).await?.unwrap_or_default();
        let count = count.saturating_sub(1);
        Ok(change.replace(kind.count.to_owned(), version, &CountRecord { count })?)
    }
}

/// The project of an id or a name, as the store has it.
pub(crate) async fn find(store: &dyn MetadataStore, named: &str) -> Result<Option<Project>, StoreError> {
    if named == DEFAULT_PROJECT {
        return Ok(Some(Project::default()));
    }
    if !name::is_name(named) {
        return Ok(None);
    }
    let id = if name::is_id(named) {
        named.to_owned()
    } else {
        let Some(found) = store.get(&records::project_name(named), Version::ABSENT).await? else {
            return Ok(None);
        };
        found.decode::<OwnerRecord>()?.project
    };
    let found = store.get(&records::project(&id), Version::ABSENT).await?;
    found.map(|found| Ok(Project::new(&id, found.decode()?))).transpose()
}

fn missing(kind: &Kind, named: &str) -> EditError {
    EditError::Missing { what: kind.what, name: named.to_owned() }
}

/// Tries a change again for as long as somebody else was first.
async fn until_first<T>(change: impl AsyncFn() -> Result<T, EditError>) -> Result<T, EditError> {
    for _ in 1..ATTEMPTS_MAX {
        match change().await {
            Err(EditError::Store(StoreError::Conflict(_))) => {}
            decided => return decided,
        }
    }
    change().await
}

#[cfg(test)]
mod tests;
