//! Grants and revokes domain suffixes.

use metadata_store::Version;

use super::{Change, Editor, retry_on_conflict};
use crate::{
    DEFAULT_PROJECT, DomainGrants, EditError,
    domains::{GrantsRecord, parse_suffix},
    records,
};

/// The limit ensures that all grants fit into one record, even with names of maximum length.
const GRANTS_MAX: u64 = 3_000;

impl Editor {
    /// All domain grants.
    pub async fn domains(&self) -> Result<DomainGrants, EditError> {
        let (_, record) = self.grants().await?;
        Ok(record.into())
    }

    /// Grants a suffix to a project, which is given by ID or name. Replaces an earlier grant of the same
    /// suffix in one step, so that no third project can take its names in between.
    pub async fn grant_domain(&self, suffix: &str, project: &str) -> Result<(), EditError> {
        let suffix = parse_suffix(suffix)?;
        retry_on_conflict(async || {
            let mut change = Change::default();
            let id = self.project(project).await?.id;
            if id != DEFAULT_PROJECT {
                let (_, version, _) = self.read_mutable_project(&id).await?;
                change.require_unchanged(records::project(&id), version);
            }
            let (version, mut record) = self.grants().await?;
            record.grants.insert(suffix.clone(), id);
            if record.grants.len() as u64 > GRANTS_MAX {
                return Err(EditError::Full { what: "domain grant", most: GRANTS_MAX });
            }
            change.replace(records::DOMAINS.to_owned(), version, &record)?;
            self.0.commit(change.into()).await?;
            Ok(())
        })
        .await
    }

    /// Revokes the grant of exactly this suffix.
    pub async fn revoke_domain(&self, suffix: &str) -> Result<(), EditError> {
        let suffix = parse_suffix(suffix)?;
        retry_on_conflict(async || {
            let (version, mut record) = self.grants().await?;
            if record.grants.remove(&suffix).is_none() {
                return Err(EditError::Missing { what: "dns domain", name: suffix.clone() });
            }
            let mut change = Change::default();
            change.replace(records::DOMAINS.to_owned(), version, &record)?;
            self.0.commit(change.into()).await?;
            Ok(())
        })
        .await
    }

    /// Revokes a project's grants in the change that deletes the project.
    pub(super) async fn revoke_project_domains(
        &self,
        id: &str,
        change: &mut Change,
    ) -> Result<(), EditError> {
        let (version, mut record) = self.grants().await?;
        let count = record.grants.len();
        record.grants.retain(|_, project| project != id);
        if record.grants.len() == count {
            change.require_unchanged(records::DOMAINS.to_owned(), version);
        } else {
            change.replace(records::DOMAINS.to_owned(), version, &record)?;
        }
        Ok(())
    }

    async fn grants(&self) -> Result<(Version, GrantsRecord), EditError> {
        Ok(self.read(records::DOMAINS).await?.unwrap_or_default())
    }
}
