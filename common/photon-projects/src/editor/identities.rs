//! Decides which user an OIDC identity is: by its subject, by an invitation, or as a new user.

use metadata_store::Version;

use super::{
    Editor,
    users::{Attempts, USERS, replacement},
};
use crate::{
    EditError,
    users::{self, OidcClaims, OidcIdentity, Session, User, UserIdRecord},
};

/// Every call reads the records of its user's groups.
const GROUPS_PER_USER_MAX: usize = 100;
/// Digits of the identity's hash that distinguish an OIDC user whose name is taken.
const SUFFIX_CHARS: usize = 8;
/// RFC 5321 §4.5.3.1.3.
const EMAIL_BYTES_MAX: usize = 254;

impl Editor {
    /// Like [`Self::log_in_identity`], for a person without an address.
    pub async fn start_oidc_session(
        &self,
        identity: &OidcIdentity,
        name: &str,
        is_name_reserved: bool,
        claimed_groups: &[String],
        session: &Session,
    ) -> Result<Option<User>, EditError> {
        let name = name.to_owned();
        let claims =
            OidcClaims { name, is_name_reserved, groups: claimed_groups.to_vec(), ..Default::default() };
        self.log_in_identity(identity, &claims, session).await
    }

    /// Records the provider's claims, and starts a session unless the user is disabled or has no role. Returns
    /// the user, or a disabled one who has the same address, or `None` for a person with neither a role nor a
    /// record.
    ///
    /// Only an invitation lets a new identity take over an existing user. Otherwise a name that is in use gets
    /// a suffix.
    pub async fn log_in_identity(
        &self,
        identity: &OidcIdentity,
        claims: &OidcClaims,
        session: &Session,
    ) -> Result<Option<User>, EditError> {
        let email = claims.email.as_deref().and_then(|email| normalize_email(email).ok());
        if let Some(email) = &email {
            let mut users = self.users().await?.into_iter();
            if let Some(disabled) = users.find(|user| user.is_disabled && user.has_address(email)) {
                return Ok(Some(disabled));
            }
            if claims.is_email_verified {
                self.accept_invitation(identity, email).await?;
            }
        }
        let groups = self.groups().await?.into_iter().map(|group| group.name);
        let groups: Vec<_> =
            groups.filter(|group| claims.groups.contains(group)).take(GROUPS_PER_USER_MAX).collect();
        let id = match self.find_subject(identity).await? {
            Some(id) => id,
            None if groups.is_empty() => return Ok(None),
            None => self.create_oidc_user(identity, &claims.name, claims.is_name_reserved).await?,
        };
        let updated = self.update_user(&id, |user| {
            if user.is_disabled || user.oidc.as_ref() != Some(identity) {
                return Ok(());
            }
            user.groups.clone_from(&groups);
            user.email = email.clone().or_else(|| user.email.take());
            if !groups.is_empty() || !user.roles.is_empty() {
                user.add_session(session.clone());
            }
            Ok(())
        });
        updated.await.map(Some)
    }

    /// Creates a user without roles, for the first identity that logs in with this verified address.
    pub async fn invite_user(&self, email: &str) -> Result<User, EditError> {
        let email = normalize_email(email)?;
        let name = users::normalize_name(&email)?;
        self.insert_user(User { name, invited_email: Some(email), ..User::default() }).await
    }

    /// Lets the next new identity that logs in with this verified address become an existing user.
    pub async fn link_email(&self, id_or_name: &str, email: &str) -> Result<User, EditError> {
        let email = normalize_email(email)?;
        let key = users::invitation_key(&email);
        self.update_claiming(id_or_name, key, |user| user.invited_email = Some(email.clone())).await
    }

    /// Gives a user an identity that no other user has, in place of the earlier way to log in.
    pub async fn link_identity(&self, id_or_name: &str, identity: &OidcIdentity) -> Result<User, EditError> {
        let key = users::subject_key(identity);
        self.update_claiming(id_or_name, key, |user| user.set_identity(Some(identity.clone()))).await
    }

    /// Gives a user the identity of `duplicate`, and deletes that user in the same commit.
    pub async fn link_duplicate(&self, id_or_name: &str, duplicate: &str) -> Result<User, EditError> {
        let mut attempts = Attempts::default();
        loop {
            let (version, old) = self.read_user(id_or_name).await?;
            let (duplicate_version, duplicate) = self.read_user(duplicate).await?;
            if duplicate.oidc.is_none() || duplicate.id == old.id {
                let accepted = "another user, who has logged in through the provider";
                return Err(EditError::Invalid { field: "duplicate", found: duplicate.name, accepted });
            }
            let mut new = User { email: duplicate.email.clone(), ..old.clone() };
            new.set_identity(duplicate.oidc.clone());
            new.groups.clone_from(&duplicate.groups);
            let mut change = replacement(version, &old, &new)?;
            self.decrement_count(&USERS, &mut change).await?;
            change.delete(users::user_key(&duplicate.id), duplicate_version);
            for key in (User { oidc: None, ..duplicate }).index_keys() {
                change.delete_unchecked(key);
            }
            if attempts.commit(self, change).await? {
                return Ok(new);
            }
        }
    }

    /// Removes a user's identity and invitation.
    pub async fn unlink_identity(&self, id_or_name: &str) -> Result<User, EditError> {
        self.update_user(id_or_name, |user| {
            user.set_identity(None);
            Ok(())
        })
        .await
    }

    async fn accept_invitation(&self, identity: &OidcIdentity, email: &str) -> Result<(), EditError> {
        let Some((_, entry)) = self.read::<UserIdRecord>(&users::invitation_key(email)).await? else {
            return Ok(());
        };
        let update = self.update_claiming(&entry.user, users::subject_key(identity), |user| {
            // A login with the user's present identity leaves the invitation for the next one.
            if user.invited_email.as_deref() == Some(email) && user.oidc.as_ref() != Some(identity) {
                user.set_identity(Some(identity.clone()));
            }
        });
        match update.await {
            Ok(_) | Err(EditError::Taken { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Applies an edit that adds the index entry `key`, unless another user has that entry.
    async fn update_claiming(
        &self,
        id_or_name: &str,
        key: String,
        edit: impl Fn(&mut User),
    ) -> Result<User, EditError> {
        let mut attempts = Attempts::default();
        loop {
            let (version, old) = self.read_user(id_or_name).await?;
            let mut new = old.clone();
            edit(&mut new);
            let mut change = replacement(version, &old, &new)?;
            match self.read::<UserIdRecord>(&key).await? {
                Some((_, entry)) if entry.user == old.id => {}
                Some((_, entry)) => {
                    let name = self.user(&entry.user).await?.name;
                    return Err(EditError::Taken { what: "such a link to user", name });
                }
                None => change.require_unchanged(key.clone(), Version::ABSENT),
            }
            if attempts.commit(self, change).await? {
                return Ok(new);
            }
        }
    }

    async fn find_subject(&self, identity: &OidcIdentity) -> Result<Option<String>, EditError> {
        let entry = self.read::<UserIdRecord>(&users::subject_key(identity)).await?;
        Ok(entry.map(|(_, record)| record.user))
    }

    /// Returns the ID of the new user, or of the one that a concurrent login has created.
    async fn create_oidc_user(
        &self,
        identity: &OidcIdentity,
        name: &str,
        is_name_reserved: bool,
    ) -> Result<String, EditError> {
        let plain_name = users::normalize_name(name).ok().filter(|_| !is_name_reserved);
        let suffixed_name = with_suffix(name, identity);
        for name in plain_name.into_iter().chain([suffixed_name.clone()]) {
            match self.insert_user(User { name, oidc: Some(identity.clone()), ..User::default() }).await {
                Ok(user) => return Ok(user.id),
                Err(EditError::Taken { .. }) => {}
                Err(error) => return Err(error),
            }
            if let Some(id) = self.find_subject(identity).await? {
                return Ok(id);
            }
        }
        Err(EditError::Taken { what: USERS.label, name: suffixed_name })
    }
}

/// Folds only ASCII letters, so that no letter of another script becomes one.
fn normalize_email(email: &str) -> Result<String, EditError> {
    let email = email.trim().to_ascii_lowercase();
    let has_parts =
        email.split_once('@').is_some_and(|(local, domain)| !local.is_empty() && !domain.is_empty());
    let has_separator = email.contains(|character: char| character.is_whitespace() || character.is_control());
    if has_parts && !has_separator && email.len() <= EMAIL_BYTES_MAX {
        return Ok(email);
    }
    let found = email.chars().take(EMAIL_BYTES_MAX).collect();
    Err(EditError::Invalid { field: "email", found, accepted: "an address such as ada@example.org" })
}

/// Returns a valid name that resembles `name` and is specific to the identity.
fn with_suffix(name: &str, identity: &OidcIdentity) -> String {
    let name = photon_runtime::hide(name);
    let stem = name.chars().filter(|character| users::is_name_char(*character));
    let stem: String = stem.take(users::NAME_BYTES_MAX - SUFFIX_CHARS - 1).collect();
    let stem = if stem.is_empty() { "user" } else { &stem };
    format!("{}-{}", stem.to_ascii_lowercase(), &identity.digest()[..SUFFIX_CHARS])
}
