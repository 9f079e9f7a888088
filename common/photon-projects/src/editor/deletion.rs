//! Deletes projects together with their tokens and roles.

use super::{Change, Editor, PROJECTS, TOKENS, retry_on_conflict};
use crate::{
    EditError, Project,
    records::{self, CountRecord, StoredToken},
};

/// Deleting a token takes two writes, and the database accepts 1,024 writes per commit.
const TOKENS_PER_COMMIT: usize = 500;

impl Editor {
    /// Previews a deletion: returns the project and the number of its tokens.
    pub async fn project_with_tokens(&self, id_or_name: &str) -> Result<(Project, usize), EditError> {
        let (id, _, record) = self.read_mutable_project(id_or_name).await?;
        let tokens = self.project_tokens(&id).await?.len();
        Ok((Project::new(&id, record), tokens))
    }

    /// Deletes a project with its tokens, roles and domain grants. The name can then be reused.
    ///
    /// The caller must first close the project in every service that stores project resources, because this
    /// commit cannot check their records.
    pub async fn delete_project(&self, id_or_name: &str) -> Result<(), EditError> {
        // Resolve the id once: another client could delete the project and reuse its name meanwhile.
        let id = self.read_mutable_project(id_or_name).await?.0;
        self.revoke_project_roles(&id).await?;
        while !retry_on_conflict(async || self.delete_batch(&id).await).await? {}
        Ok(())
    }

    /// Deletes one batch of a project's tokens, and the project itself with the last batch. Returns true if
    /// the project was deleted.
    async fn delete_batch(&self, id: &str) -> Result<bool, EditError> {
        let (_, version, record) = self.read_mutable_project(id).await?;
        // Creating or revoking a token updates the counter. Read it before the scan, so that its version
        // check also covers the scanned tokens.
        let (count_version, CountRecord { count }) = self.read(TOKENS.count_key).await?.unwrap_or_default();
        let mut tokens = self.project_tokens(id).await?;
        let is_last = tokens.len() <= TOKENS_PER_COMMIT;
        tokens.truncate(TOKENS_PER_COMMIT);
        let mut change = Change::default();
        let remaining = count.saturating_sub(tokens.len() as u64);
        change.replace(TOKENS.count_key.to_owned(), count_version, &CountRecord { count: remaining })?;
        for (key, token) in tokens {
            change.delete_unchecked(key);
            change.delete_unchecked(token.name_key());
        }
        if is_last {
            self.decrement_count(&PROJECTS, &mut change).await?;
            self.revoke_project_domains(id, &mut change).await?;
            change.delete(records::project(id), version);
            change.delete_unchecked(records::project_name(&record.name));
        }
        self.0.commit(change.into()).await?;
        Ok(is_last)
    }

    /// Returns a project's token records with their keys.
    async fn project_tokens(&self, id: &str) -> Result<Vec<(String, StoredToken)>, EditError> {
        let mut tokens = Vec::new();
        for record in self.scan_all(records::TOKENS).await? {
            let stored = StoredToken::decode(&record)?;
            if stored.token.grant.project() == Some(id) {
                tokens.push((record.key, stored));
            }
        }
        Ok(tokens)
    }
}
