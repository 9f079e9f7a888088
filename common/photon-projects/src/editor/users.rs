//! Creates and changes users, and starts and ends their sessions.
//!
//! A change edits one user record. The index entries and the count follow from the difference.

use metadata_store::{StoreError, Version};
use photon_records::unix_ms;
use uuid::Uuid;

use super::{ATTEMPTS_MAX, Change, CountedKind, Editor, missing};
use crate::{
    EditError, name,
    records::{self, TokenNameRecord},
    users::{self, Session, User, UserIdRecord, UserRole},
};

pub(super) const USERS: CountedKind = CountedKind { label: "user", count_key: users::COUNT, limit: 10_000 };

impl Editor {
    /// Lists all users, sorted by name.
    pub async fn users(&self) -> Result<Vec<User>, EditError> {
        let records = self.scan_all(users::USERS).await?;
        let mut users: Vec<User> =
            records.iter().map(metadata_store::Record::decode).collect::<Result<_, _>>()?;
        users.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(users)
    }

    /// Looks up a user by ID or name.
    ///
    /// # Errors
    /// [`EditError::Missing`] if the user does not exist.
    pub async fn user(&self, id_or_name: &str) -> Result<User, EditError> {
        Ok(self.read_user(id_or_name).await?.1)
    }

    /// Creates a user without roles. Users and tokens share their names, because both appear as authors.
    pub async fn create_user(&self, name: &str) -> Result<User, EditError> {
        self.insert_user(User { name: users::normalize_name(name)?, ..User::default() }).await
    }

    /// Disables a user and ends the user's sessions, or enables the user again.
    pub async fn set_user_disabled(&self, id_or_name: &str, is_disabled: bool) -> Result<User, EditError> {
        self.update_user(id_or_name, |user| {
            user.is_disabled = is_disabled;
            user.sessions.retain(|_| !is_disabled);
            Ok(())
        })
        .await
    }

    /// Deletes a user with the user's sessions. The name can then be reused.
    pub async fn delete_user(&self, id_or_name: &str) -> Result<User, EditError> {
        let mut attempts = Attempts::default();
        loop {
            let (version, user) = self.read_user(id_or_name).await?;
            let mut change = Change::default();
            self.decrement_count(&USERS, &mut change).await?;
            change.delete(users::user_key(&user.id), version);
            user.index_keys().into_iter().for_each(|key| change.delete_unchecked(key));
            if attempts.commit(self, change).await? {
                return Ok(user);
            }
        }
    }

    /// Gives a user a role, in place of an earlier one in the same project.
    pub async fn grant_role(&self, id_or_name: &str, role: &UserRole) -> Result<User, EditError> {
        self.update_user(id_or_name, |user| user.roles.grant(role)).await
    }

    /// Takes a role from a user.
    pub async fn revoke_role(&self, id_or_name: &str, role: &UserRole) -> Result<User, EditError> {
        self.update_user(id_or_name, |user| user.roles.revoke(role)).await
    }

    /// Ends those of a user's sessions that `is_ended` selects.
    pub async fn end_sessions(
        &self,
        id_or_name: &str,
        is_ended: impl Fn(&Session) -> bool,
    ) -> Result<User, EditError> {
        self.update_user(id_or_name, |user| {
            user.sessions.retain(|session| !is_ended(session));
            Ok(())
        })
        .await
    }

    /// Ends the sessions and the logins in progress, after a new password hash was stored. Only the session
    /// with the hash `kept_sha256` stays valid.
    pub async fn note_password_change(&self, id: &str, kept_sha256: Option<&str>) -> Result<User, EditError> {
        self.update_user(id, |user| {
            user.password_version += 1;
            user.sessions.retain(|session| Some(session.sha256.as_str()) == kept_sha256);
            Ok(())
        })
        .await
    }

    /// Starts a session after a password was verified. `verified` must have been read before the password's
    /// hash. Returns false if the user is disabled or logs in through the provider, or if the password has
    /// changed since.
    pub async fn start_password_session(
        &self,
        verified: &User,
        session: &Session,
    ) -> Result<bool, EditError> {
        let updated = self.update_user(&verified.id, |user| {
            if !user.is_disabled && user.oidc.is_none() && user.password_version == verified.password_version
            {
                user.add_session(session.clone());
            }
            Ok(())
        });
        Ok(updated.await?.sessions.contains(session))
    }

    /// Removes a project from the roles of all users and groups.
    pub(super) async fn revoke_project_roles(&self, project: &str) -> Result<(), EditError> {
        for user in self.users().await?.iter().filter(|user| user.roles.projects.contains_key(project)) {
            let updated = self.update_user(&user.id, |user| {
                user.roles.projects.remove(project);
                Ok(())
            });
            match updated.await {
                Ok(_) | Err(EditError::Missing { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        self.revoke_project_group_roles(project).await
    }

    pub(super) async fn insert_user(&self, user: User) -> Result<User, EditError> {
        let user = User { id: Uuid::now_v7().simple().to_string(), created_unix_ms: unix_ms(), ..user };
        let taken = |what| EditError::Taken { what, name: user.name.clone() };
        let mut attempts = Attempts::default();
        loop {
            let mut change = Change::default();
            let token_key = records::token_name(&user.name);
            if name::is_reserved(&user.name) || self.read::<TokenNameRecord>(&token_key).await?.is_some() {
                return Err(taken("token"));
            }
            change.require_unchanged(token_key, Version::ABSENT);
            for key in user.index_keys() {
                if self.read::<UserIdRecord>(&key).await?.is_some() {
                    return Err(taken(USERS.label));
                }
                change.create(key, &UserIdRecord { user: user.id.clone() })?;
            }
            self.increment_count(&USERS, &mut change).await?;
            change.create(users::user_key(&user.id), &user)?;
            if attempts.commit(self, change).await? {
                return Ok(user);
            }
        }
    }

    pub(super) async fn read_user(&self, id_or_name: &str) -> Result<(Version, User), EditError> {
        let id = if name::is_id(id_or_name) {
            id_or_name.to_ascii_lowercase()
        } else {
            let name = users::normalize_name(id_or_name)?;
            let entry = self.read::<UserIdRecord>(&users::name_key(&name)).await?;
            entry.ok_or_else(|| missing(&USERS, &name))?.1.user
        };
        self.read(&users::user_key(&id)).await?.ok_or_else(|| missing(&USERS, id_or_name))
    }

    /// Applies `edit` to the current record, again after each conflict.
    pub(super) async fn update_user(
        &self,
        id_or_name: &str,
        edit: impl Fn(&mut User) -> Result<(), EditError>,
    ) -> Result<User, EditError> {
        let mut attempts = Attempts::default();
        loop {
            let (version, old) = self.read_user(id_or_name).await?;
            let mut new = old.clone();
            edit(&mut new)?;
            if new == old || attempts.commit(self, replacement(version, &old, &new)?).await? {
                return Ok(new);
            }
        }
    }
}

pub(super) fn replacement(version: Version, old: &User, new: &User) -> Result<Change, StoreError> {
    let old_keys = old.index_keys();
    let new_keys = new.index_keys();
    let mut change = Change::default();
    change.replace(users::user_key(&new.id), version, new)?;
    for key in old_keys.iter().filter(|key| !new_keys.contains(key)) {
        change.delete_unchecked(key.clone());
    }
    for key in new_keys.iter().filter(|key| !old_keys.contains(key)) {
        change.put_unchecked(key.clone(), &UserIdRecord { user: new.id.clone() })?;
    }
    Ok(change)
}

/// Counts the commits of one transaction. Unlike `retry_on_conflict`, it keeps the caller's future `Send`.
#[derive(Default)]
pub(super) struct Attempts(usize);

impl Attempts {
    /// Returns false if the transaction must run again.
    pub(super) async fn commit(&mut self, editor: &Editor, change: Change) -> Result<bool, StoreError> {
        self.0 += 1;
        match editor.0.commit(change.into()).await {
            Err(StoreError::Conflict(_)) if self.0 < ATTEMPTS_MAX => Ok(false),
            result => result.map(|_| true),
        }
    }
}

#[cfg(test)]
mod tests;
