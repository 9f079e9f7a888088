//! The settings of a project's namespace, which a restore brings back with its records.

use anyhow::{Context as _, Result};
use flaredb_client::{Error, RdbClient};
use flaredb_proto::v1::{DeclaredNamespace, NamespaceChange, ProjectNamespace};
use photon_records::restores::{Field, setting};
use serde::{Deserialize, Serialize};

use crate::{backup::scope::Gap, restore::differences};

const FIELDS: &[Field] =
    &[setting("bytes_max", "the size"), setting("file", "the project file that owns it")];

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Settings {
    pub(super) bytes_max: u64,
    /// The project file that created the namespace, or empty.
    pub(super) file: String,
}

impl Settings {
    pub(super) async fn read(database: &RdbClient, project_id: &str, name: &str) -> Result<Self> {
        let namespaces = database.projects().list_declared(project_id).await?;
        let namespace = namespaces.into_iter().find(|namespace| namespace.name == name);
        // Without `..`, so that a new field does not compile until it is restored or ignored here.
        let DeclaredNamespace { name: _name, id: _id, bytes_max, file } =
            namespace.with_context(|| format!("namespace {name} was deleted during the restore"))?;
        Ok(Self { bytes_max, file })
    }

    pub(super) async fn create(
        &self,
        database: &RdbClient,
        project_id: &str,
        name: &str,
    ) -> Result<ProjectNamespace, Error> {
        let Self { bytes_max, file } = self;
        let change = NamespaceChange {
            project: project_id.to_owned(),
            name: name.to_owned(),
            bytes_max: *bytes_max,
            file: file.clone(),
            ..NamespaceChange::default()
        };
        database.projects().change_declared(change).await?;
        database.projects().get(project_id, name).await
    }

    pub(super) fn differences(&self, restored: &Self) -> Result<Vec<Gap>> {
        let saved = serde_json::to_value(self)?;
        let restored = serde_json::to_value(restored)?;
        Ok(differences::compare(FIELDS, &saved, &restored, |_| "the existing namespace keeps its own"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_field_is_restored_or_listed() {
        assert_eq!(photon_records::restores::uncovered::<Settings>(FIELDS), Some(Vec::new()));
    }
}
