//! Creates, lists and revokes user tokens.

use std::time::Duration;

use metadata_store::Version;
use photon_runtime::{Token, UserRef};

use super::{Change, Editor, PROJECTS, TOKENS, missing, retry_on_conflict, unix_ms};
use crate::{
    DEFAULT_PROJECT, EditError, name,
    ownership::Ownership,
    records::{
        self, ExpiringTokenRecord, Grant, ProjectRecord, StoredToken, TokenNameRecord, TokenRecord, WithOwner,
    },
    users::{self, UserIdRecord},
};

/// The most tokens that one member can have in one project.
const MEMBER_TOKENS_MAX: usize = 100;

/// The caller that creates a token.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum TokenCreator {
    /// An operator's token, which belongs to no user.
    OperatorToken,
    /// A user who is an operator.
    Operator(UserRef),
    /// A member of the token's project. This must wait for [`photon_runtime::feature_level::USER_CREDENTIALS`].
    Member(UserRef),
}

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
        self.create_token_as(TokenCreator::OperatorToken, name, grant, None).await
    }

    /// Creates a token that expires after `lifetime`. Earlier releases reject it, and cannot list the tokens
    /// while it exists, so the caller must wait for [`photon_runtime::feature_level::USERS`].
    pub async fn create_expiring_token(
        &self,
        name: &str,
        grant: Grant,
        lifetime: Duration,
    ) -> Result<Token, EditError> {
        self.create_token_as(TokenCreator::OperatorToken, name, grant, Some(lifetime)).await
    }

    /// Creates a token that works only while its creator has the role of `grant`. For a `lifetime`, see
    /// [`Self::create_expiring_token`].
    pub async fn create_token_as(
        &self,
        creator: TokenCreator,
        name: &str,
        grant: Grant,
        lifetime: Option<Duration>,
    ) -> Result<Token, EditError> {
        name::check("name", name)?;
        let is_members = matches!(creator, TokenCreator::Member(_));
        let owner = match creator {
            TokenCreator::OperatorToken => None,
            TokenCreator::Operator(user) | TokenCreator::Member(user) => {
                Some(Ownership::new(user, grant.clone()))
            }
        };
        let secret = Token::generate();
        let created_unix_ms = unix_ms();
        let lifetime_ms = lifetime.map(|lifetime| u64::try_from(lifetime.as_millis()).unwrap_or(u64::MAX));
        let stored = StoredToken {
            token: TokenRecord { name: name.to_owned(), grant, created_unix_ms },
            sha256: secret.sha256_hex(),
            expires_unix_ms: lifetime_ms.map(|lifetime_ms| created_unix_ms.saturating_add(lifetime_ms)),
            owner,
            is_members,
        };
        retry_on_conflict(async || self.insert_token(stored.clone()).await).await?;
        Ok(secret)
    }

    async fn insert_token(&self, stored: StoredToken) -> Result<(), EditError> {
        let mut change = Change::default();
        // Every change of a token updates the counter, so its version also covers the tokens read below.
        self.increment_count(&TOKENS, &mut change).await?;
        self.claim_token_name(&stored, &mut change).await?;
        let StoredToken { token, sha256, expires_unix_ms, owner, is_members } = stored;
        if let Some(project) = token.grant.project()
            && project != DEFAULT_PROJECT
        {
            // Guard against a concurrent deletion of the project.
            let key = records::project(project);
            let entry = self.read::<ProjectRecord>(&key).await?;
            let (version, _) = entry.ok_or_else(|| missing(&PROJECTS, project))?;
            change.require_unchanged(key, version);
        }
        let key = records::token(&sha256);
        match expires_unix_ms {
            Some(expires_unix_ms) => {
                let record = ExpiringTokenRecord { token, expires_unix_ms };
                change.create(key, &WithOwner { record, owner, is_members })?;
            }
            None => change.create(key, &WithOwner { record: token, owner, is_members })?,
        }
        self.0.commit(change.into()).await?;
        Ok(())
    }

    /// A member's token may have the name of another project's, but of nothing that acts in its own project.
    async fn claim_token_name(&self, stored: &StoredToken, change: &mut Change) -> Result<(), EditError> {
        let TokenRecord { name, grant, .. } = &stored.token;
        let project = grant.project().unwrap_or_default();
        let operators_token = self.read_token(&records::token_name(name)).await?;
        let members_token = self.read_token(&records::member_token_name(project, name)).await?;
        let collides = |other: StoredToken| {
            !stored.is_members || other.token.grant.project().is_none_or(|id| id == project)
        };
        if name::is_reserved(name) || members_token.is_some() || operators_token.is_some_and(collides) {
            return Err(EditError::Taken { what: TOKENS.label, name: name.clone() });
        }
        let user_key = users::name_key(&name.to_ascii_lowercase());
        if self.read::<UserIdRecord>(&user_key).await?.is_some() {
            return Err(EditError::Taken { what: "user", name: name.clone() });
        }
        change.require_unchanged(user_key, Version::ABSENT);
        let user_id = stored.owner.as_ref().filter(|_| stored.is_members).map(|owner| owner.user_id.clone());
        if user_id.is_some() {
            let entries = self.scan_all(&records::member_token_name(project, "")).await?;
            let entries = entries.iter().filter_map(|entry| entry.decode::<TokenNameRecord>().ok());
            if entries.filter(|entry| entry.user_id == user_id).count() >= MEMBER_TOKENS_MAX {
                return Err(EditError::Full { what: "personal token", most: MEMBER_TOKENS_MAX as u64 });
            }
        }
        Ok(change.create(stored.name_key(), &TokenNameRecord { sha256: stored.sha256.clone(), user_id })?)
    }

    async fn read_token(&self, name_key: &str) -> Result<Option<StoredToken>, EditError> {
        let Some((_, entry)) = self.read::<TokenNameRecord>(name_key).await? else { return Ok(None) };
        let record = self.0.get(&records::token(&entry.sha256), Version::ABSENT).await?;
        Ok(record.as_ref().map(StoredToken::decode).transpose()?)
    }

    /// Looks up a token by name, in the project with the ID `project`. Without a project, an operator's token
    /// comes before those of members.
    ///
    /// # Errors
    /// [`EditError::Missing`], or [`EditError::Invalid`] if members of several projects use the name.
    pub async fn token(&self, name: &str, project: Option<&str>) -> Result<StoredToken, EditError> {
        // If the caller passes the secret instead of the name, the "not found" error must not echo it.
        name::check("name", name)?;
        if let Some(stored) = self.read_token(&records::token_name(name)).await?
            && (project.is_none() || stored.token.grant.project() == project)
        {
            return Ok(stored);
        }
        let mut candidates = match project {
            Some(project) => {
                Vec::from_iter(self.read_token(&records::member_token_name(project, name)).await?)
            }
            None => self.stored_tokens().await?,
        };
        candidates.retain(|stored| stored.token.name == name);
        if candidates.len() > 1 {
            let accepted = "this name with a project, because several projects have such a token";
            return Err(EditError::Invalid { field: "name", found: name.to_owned(), accepted });
        }
        candidates.pop().ok_or_else(|| missing(&TOKENS, name))
    }

    /// Revokes a token. Every service rejects it within seconds.
    pub async fn revoke_token(&self, name: &str) -> Result<(), EditError> {
        self.revoke_stored_token(&self.token(name, None).await?).await
    }

    /// Like [`Self::revoke_token`], for a token that was looked up or listed.
    pub async fn revoke_stored_token(&self, stored: &StoredToken) -> Result<(), EditError> {
        retry_on_conflict(async || {
            let key = records::token(&stored.sha256);
            let record = self.0.get(&key, Version::ABSENT).await?;
            let version = record.ok_or_else(|| missing(&TOKENS, &stored.token.name))?.version;
            let mut change = Change::default();
            self.decrement_count(&TOKENS, &mut change).await?;
            change.delete_unchecked(stored.name_key());
            change.delete(key, version);
            self.0.commit(change.into()).await?;
            Ok(())
        })
        .await
    }
}
