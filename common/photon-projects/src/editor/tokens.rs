//! Creates, lists and revokes user tokens.

use std::time::Duration;

use metadata_store::Version;
use photon_runtime::Token;

use super::{Change, Editor, PROJECTS, TOKENS, missing, retry_on_conflict, unix_ms};
use crate::{
    DEFAULT_PROJECT, EditError, name,
    records::{self, ExpiringTokenRecord, Grant, ProjectRecord, StoredToken, TokenNameRecord, TokenRecord},
    users::{self, UserIdRecord},
};

impl Editor {
    /// Lists all tokens, in no particular order.
    pub async fn tokens(&self) -> Result<Vec<TokenRecord>, EditError> {
        Ok(self.stored_tokens().await?.into_iter().map(|stored| stored.token).collect())
    }

    /// Like [`Self::tokens`], with each token's hash and expiry.
    pub async fn stored_tokens(&self) -> Result<Vec<StoredToken>, EditError> {
        let entries = self.scan_all(records::TOKENS).await?;
        Ok(entries.iter().map(StoredToken::decode).collect::<Result<_, _>>()?)
    }

    /// Creates a token. Only its hash is stored, so it cannot be shown again.
    pub async fn create_token(&self, name: &str, grant: Grant) -> Result<Token, EditError> {
        self.insert_token(name, grant, None).await
    }

    /// Creates a token that expires after `lifetime`. Earlier releases reject it, and cannot list the tokens
    /// while it exists, so the caller must wait for [`photon_runtime::feature_level::USERS`].
    pub async fn create_expiring_token(
        &self,
        name: &str,
        grant: Grant,
        lifetime: Duration,
    ) -> Result<Token, EditError> {
        self.insert_token(name, grant, Some(lifetime)).await
    }

    async fn insert_token(
        &self,
        name: &str,
        grant: Grant,
        lifetime: Option<Duration>,
    ) -> Result<Token, EditError> {
        name::check("name", name)?;
        let record = TokenRecord { name: name.to_owned(), grant, created_unix_ms: unix_ms() };
        retry_on_conflict(async || {
            let name_key = records::token_name(name);
            if name::is_reserved(name) || self.read::<TokenNameRecord>(&name_key).await?.is_some() {
                return Err(EditError::Taken { what: TOKENS.label, name: name.to_owned() });
            }
            let user_key = users::name_key(&name.to_ascii_lowercase());
            if self.read::<UserIdRecord>(&user_key).await?.is_some() {
                return Err(EditError::Taken { what: "user", name: name.to_owned() });
            }
            let token = Token::generate();
            let sha256 = token.sha256_hex();
            let mut change = Change::default();
            change.require_unchanged(user_key, Version::ABSENT);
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
            let key = records::token(&sha256);
            match lifetime {
                Some(lifetime) => {
                    let lifetime_ms = u64::try_from(lifetime.as_millis()).unwrap_or(u64::MAX);
                    let expires_unix_ms = record.created_unix_ms.saturating_add(lifetime_ms);
                    change.create(key, &ExpiringTokenRecord { token: record.clone(), expires_unix_ms })?;
                }
                None => change.create(key, &record)?,
            }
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
            let record = self.0.get(&key, Version::ABSENT).await?;
            let version = record.ok_or_else(|| missing(&TOKENS, name))?.version;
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
