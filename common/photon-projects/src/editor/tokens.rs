//! Creates, lists and revokes user tokens.

use photon_runtime::Token;

use super::{Change, Editor, PROJECTS, TOKENS, missing, retry_on_conflict, unix_ms};
use crate::{
    DEFAULT_PROJECT, EditError, name,
    records::{self, Grant, ProjectRecord, TokenNameRecord, TokenRecord},
};

impl Editor {
    /// Lists all tokens, in no particular order.
    pub async fn tokens(&self) -> Result<Vec<TokenRecord>, EditError> {
        let entries = self.scan_all(records::TOKENS).await?;
        Ok(entries.iter().map(metadata_store::Record::decode).collect::<Result<_, _>>()?)
    }

    /// Creates a token. Only its hash is stored, so it cannot be shown again.
    pub async fn create_token(&self, name: &str, grant: Grant) -> Result<Token, EditError> {
        name::check("name", name)?;
        let record = TokenRecord { name: name.to_owned(), grant, created_unix_ms: unix_ms() };
        retry_on_conflict(async || {
            let name_key = records::token_name(name);
            if self.read::<TokenNameRecord>(&name_key).await?.is_some() {
                return Err(EditError::Taken { what: TOKENS.label, name: name.to_owned() });
            }
            let token = Token::generate();
            let sha256 = token.sha256_hex();
            let mut change = Change::default();
            self.increment_count(&TOKENS, &mut change).await?;
            if let Some(project) = record.grant.project()
                && project != DEFAULT_PROJECT
            {
                // Guard against a concurrent deletion of the project.
                let key = records::project(project);
                let entry = self.read::<ProjectRecord>(&key).await?;
                let (version, _) = entry.ok_or_else(|| missing(&PROJECTS, project))?;
                change.require_unchanged(key, version);
            }
            change.create(records::token(&sha256), &record)?;
            change.create(name_key, &TokenNameRecord { sha256 })?;
            self.0.commit(change.into()).await?;
            Ok(token)
        })
        .await
    }

    /// Revokes a token. Every service rejects it within seconds.
    pub async fn revoke_token(&self, name: &str) -> Result<(), EditError> {
        // If the caller passes the secret instead of the name, the "not found" error must not echo it.
        name::check("name", name)?;
        retry_on_conflict(async || {
            let name_key = records::token_name(name);
            let entry = self.read::<TokenNameRecord>(&name_key).await?;
            let (name_version, TokenNameRecord { sha256 }) = entry.ok_or_else(|| missing(&TOKENS, name))?;
            let key = records::token(&sha256);
            let entry = self.read::<TokenRecord>(&key).await?;
            let (version, _) = entry.ok_or_else(|| missing(&TOKENS, name))?;
            let mut change = Change::default();
            self.decrement_count(&TOKENS, &mut change).await?;
            change.delete(name_key, name_version);
            change.delete(key, version);
            self.0.commit(change.into()).await?;
            Ok(())
        })
        .await
    }
}
