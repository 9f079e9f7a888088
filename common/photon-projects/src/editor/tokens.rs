//! Tokens of people who work in projects.

use photon_runtime::Token;

use super::{Change, Editor, PROJECTS, TOKENS, missing, unix_ms, until_first};
use crate::{
    DEFAULT_PROJECT, EditError, name,
    records::{self, Grant, ProjectRecord, TokenNameRecord, TokenRecord},
};

impl Editor {
    /// All tokens, in no order that says anything.
    ///
    /// # Errors
    /// [`EditError::Store`]
    pub async fn tokens(&self) -> Result<Vec<TokenRecord>, EditError> {
        let found = self.all(records::TOKENS).await?;
        Ok(found.iter().map(metadata_store::Record::decode).collect::<Result<_, _>>()?)
    }

    /// Creates a token. It is not stored, and cannot be shown again.
    ///
    /// # Errors
    /// [`EditError`]
    pub async fn create_token(&self, name: &str, grant: Grant) -> Result<Token, EditError> {
        name::check("name", name)?;
        let record = TokenRecord { name: name.to_owned(), grant, created_unix_ms: unix_ms() };
        until_first(async || {
            let by_name = records::token_name(name);
            if self.read::<TokenNameRecord>(&by_name).await?.is_some() {
                return Err(EditError::Taken { what: TOKENS.what, name: name.to_owned() });
            }
            let token = Token::generate();
            let sha256 = token.sha256_hex();
            let mut change = Change::default();
            self.one_more(&TOKENS, &mut change).await?;
            if let Some(project) = record.grant.project()
                && project != DEFAULT_PROJECT
            {
                // It may be deleted at this moment.
                let key = records::project(project);
                let found = self.read::<ProjectRecord>(&key).await?;
                let (version, _) = found.ok_or_else(|| missing(&PROJECTS, project))?;
                change.keep(key, version);
            }
            change.create(records::token(&sha256), &record)?;
            change.create(by_name, &TokenNameRecord { sha256 })?;
            self.0.commit(change.into()).await?;
            Ok(token)
        })
        .await
    }

    /// Revokes a token. Every service refuses it within seconds.
    ///
    /// # Errors
    /// [`EditError`]
    pub async fn revoke_token(&self, name: &str) -> Result<(), EditError> {
        // Whoever gives the token itself is not told that there is none of this name, with the token in it.
        name::check("name", name)?;
        until_first(async || {
            let by_name = records::token_name(name);
            let found = self.read::<TokenNameRecord>(&by_name).await?;
            let (name_version, TokenNameRecord { sha256 }) = found.ok_or_else(|| missing(&TOKENS, name))?;
            let key = records::token(&sha256);
            let found = self.read::<TokenRecord>(&key).await?;
            let (version, _) = found.ok_or_else(|| missing(&TOKENS, name))?;
            let mut change = Change::default();
            self.one_less(&TOKENS, &mut change).await?;
            change.delete(by_name, name_version);
            change.delete(key, version);
            self.0.commit(change.into()).await?;
            Ok(())
        })
        .await
    }
}
