//! The only place where projects, users and tokens are created, changed and deleted.
//!
//! Each change is an optimistic transaction: it commits only if the records that it read are unchanged, and
//! is retried on conflict.

mod change;
mod deletion;
mod domains;
mod groups;
mod identities;
mod nodes;
mod ownership;
mod tokens;
mod users;

use std::sync::Arc;

use metadata_store::{Entity, MetadataStore, Record, StoreError, Version};
use photon_records::unix_ms;
use uuid::Uuid;

use self::change::Change;
pub use self::tokens::TokenCreator;
use crate::{
    DEFAULT_PROJECT, EditError, Project, name, project,
    records::{self, CountRecord, OwnerRecord, ProjectRecord},
};

/// Maximum attempts for a transaction that keeps conflicting.
const ATTEMPTS_MAX: usize = 100;

/// A kind of record whose number is limited.
struct CountedKind {
    label: &'static str,
    count_key: &'static str,
    limit: u64,
}

const PROJECTS: CountedKind =
    CountedKind { label: "project", count_key: records::PROJECT_COUNT, limit: 10_000 };
const TOKENS: CountedKind = CountedKind { label: "token", count_key: records::TOKEN_COUNT, limit: 100_000 };

/// Edits the projects and tokens in a store of [`NAMESPACE`](crate::NAMESPACE).
#[derive(Debug, Clone)]
pub struct Editor(Arc<dyn MetadataStore>);

impl Editor {
    /// Creates an editor for the records in `store`.
    pub fn new(store: Arc<dyn MetadataStore>) -> Self {
        Self(store)
    }

    /// Lists all projects, oldest first.
    pub async fn projects(&self) -> Result<Vec<Project>, EditError> {
        let mut projects = vec![Project::default()];
        for record in self.scan_all(records::PROJECTS).await? {
            projects.push(Project::new(&record.key[records::PROJECTS.len()..], record.decode()?));
        }
        Ok(projects)
    }

    /// Looks up a project by id or name.
    ///
    /// # Errors
    /// [`EditError::Missing`] if the project does not exist.
    pub async fn project(&self, id_or_name: &str) -> Result<Project, EditError> {
        let project = find(self.0.as_ref(), id_or_name).await?;
        project.ok_or_else(|| missing(&PROJECTS, id_or_name))
    }

    /// Creates a project.
    pub async fn create_project(&self, name: &str) -> Result<Project, EditError> {
        name::check("name", name)?;
        retry_on_conflict(async || {
            self.ensure_name_is_free(name).await?;
            let id = Uuid::now_v7().simple().to_string();
            let account = project::new_account_number(rand::random());
            let record = ProjectRecord { name: name.to_owned(), account, created_unix_ms: unix_ms() };
            let owner = OwnerRecord { project: id.clone() };
            let mut change = Change::default();
            self.increment_count(&PROJECTS, &mut change).await?;
            change.create(records::project(&id), &record)?;
            change.create(records::project_name(name), &owner)?;
            change.create(records::account(&record.account), &owner)?;
            self.0.commit(change.into()).await?;
            Ok(Project::new(&id, record))
        })
        .await
    }

    /// Renames a project. The old name can then be reused.
    pub async fn rename_project(&self, id_or_name: &str, new_name: &str) -> Result<Project, EditError> {
        name::check("new name", new_name)?;
        retry_on_conflict(async || {
            let (id, version, record) = self.read_mutable_project(id_or_name).await?;
            if record.name == new_name {
                return Ok(Project::new(&id, record));
            }
            self.ensure_name_is_free(new_name).await?;
            let old_name_key = records::project_name(&record.name);
            let old_version = self
                .read::<OwnerRecord>(&old_name_key)
                .await?
                .map_or(Version::ABSENT, |(version, _)| version);
            let record = ProjectRecord { name: new_name.to_owned(), ..record };
            let mut change = Change::default();
            change.replace(records::project(&id), version, &record)?;
            change.create(records::project_name(new_name), &OwnerRecord { project: id.clone() })?;
            change.delete(old_name_key, old_version);
            self.0.commit(change.into()).await?;
            Ok(Project::new(&id, record))
        })
        .await
    }

    /// Reads a project in order to rename or delete it. Rejects the default project.
    async fn read_mutable_project(
        &self,
        id_or_name: &str,
    ) -> Result<(String, Version, ProjectRecord), EditError> {
        let id = self.project(id_or_name).await?.id;
        if id == DEFAULT_PROJECT {
            let accepted = "any other project; the default project always exists under this name";
            return Err(EditError::Invalid { field: "project", found: id, accepted });
        }
        let entry = self.read::<ProjectRecord>(&records::project(&id)).await?;
        let (version, record) = entry.ok_or_else(|| missing(&PROJECTS, id_or_name))?;
        Ok((id, version, record))
    }

    async fn ensure_name_is_free(&self, name: &str) -> Result<(), EditError> {
        match find(self.0.as_ref(), name).await? {
            Some(_) => Err(EditError::Taken { what: PROJECTS.label, name: name.to_owned() }),
            None => Ok(()),
        }
    }

    async fn read<E: Entity>(&self, key: &str) -> Result<Option<(Version, E)>, StoreError> {
        let record = self.0.get(key, Version::ABSENT).await?;
        record.map(|record| Ok((record.version, record.decode()?))).transpose()
    }

    async fn scan_all(&self, prefix: &str) -> Result<Vec<Record>, StoreError> {
        self.0.stream_under(prefix).try_collect().await
    }

    /// Adds a counter increment to `change`, or fails if the limit is reached.
    async fn increment_count(&self, kind: &CountedKind, change: &mut Change) -> Result<(), EditError> {
        let (version, CountRecord { count }) = self.read(kind.count_key).await?.unwrap_or_default();
        if count >= kind.limit {
            return Err(EditError::Full { what: kind.label, most: kind.limit });
        }
        Ok(change.replace(kind.count_key.to_owned(), version, &CountRecord { count: count + 1 })?)
    }

    /// Adds a counter decrement to `change`.
    async fn decrement_count(&self, kind: &CountedKind, change: &mut Change) -> Result<(), EditError> {
        let (version, CountRecord { count }) = self.read(kind.count_key).await?.unwrap_or_default();
        let count = count.saturating_sub(1);
        Ok(change.replace(kind.count_key.to_owned(), version, &CountRecord { count })?)
    }
}

/// Looks up a project in the store by id or name.
pub(crate) async fn find(store: &dyn MetadataStore, id_or_name: &str) -> Result<Option<Project>, StoreError> {
    if id_or_name == DEFAULT_PROJECT {
        return Ok(Some(Project::default()));
    }
    if !name::is_name(id_or_name) {
        return Ok(None);
    }
    let id = if name::is_id(id_or_name) {
        id_or_name.to_owned()
    } else {
        let Some(record) = store.get(&records::project_name(id_or_name), Version::ABSENT).await? else {
            return Ok(None);
        };
        record.decode::<OwnerRecord>()?.project
    };
    let record = store.get(&records::project(&id), Version::ABSENT).await?;
    record.map(|record| Ok(Project::new(&id, record.decode()?))).transpose()
}

fn missing(kind: &CountedKind, id_or_name: &str) -> EditError {
    EditError::Missing { what: kind.label, name: id_or_name.to_owned() }
}

/// Runs a transaction, retrying on conflict for up to [`ATTEMPTS_MAX`] attempts.
async fn retry_on_conflict<T>(change: impl AsyncFn() -> Result<T, EditError>) -> Result<T, EditError> {
    for _ in 1..ATTEMPTS_MAX {
        match change().await {
            Err(EditError::Store(StoreError::Conflict(_))) => {}
            result => return result,
        }
    }
    change().await
}

#[cfg(test)]
mod tests;
