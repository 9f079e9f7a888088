//! Resolves sessions from the cache. Roles are read on every call, so a change applies to open sessions.

use metadata_store::{Snapshot, StoreError};
use photon_runtime::{MemberRole, Principal, Role};

use super::{CacheState, Projects, reject_unreadable};
use crate::{
    DEFAULT_PROJECT, name,
    records::{self, OwnerRecord},
    users::{self, Group, Roles, User, UserIdRecord},
};

impl Projects {
    /// Returns the user of a valid session, with the roles that the user has directly or through groups.
    pub fn session(&self, sha256_hex: &str) -> Option<(User, Roles)> {
        let CacheState::Records(records) = self.0.state.borrow().clone() else { return None };
        find(&records.cache.snapshot(), sha256_hex).unwrap_or_else(reject_unreadable)
    }

    /// Looks up a group that has roles in the cache.
    pub fn group(&self, name: &str) -> Option<Group> {
        let CacheState::Records(records) = self.0.state.borrow().clone() else { return None };
        records.cache.snapshot().entity(&users::group_key(name)).ok().flatten()
    }
}

fn find(snapshot: &Snapshot, sha256_hex: &str) -> Result<Option<(User, Roles)>, StoreError> {
    let Some(UserIdRecord { user }) = snapshot.entity(&users::session_key(sha256_hex))? else {
        return Ok(None);
    };
    let Some(user) = snapshot.entity::<User>(&users::user_key(&user))? else { return Ok(None) };
    let is_valid = user.sessions.iter().any(|session| session.sha256 == sha256_hex && session.is_valid());
    if user.is_disabled || !is_valid {
        return Ok(None);
    }
    let roles = effective_roles(snapshot, &user)?;
    Ok(Some((user, roles)))
}

/// Returns the roles that a user has directly or through groups, in projects that exist.
pub(super) fn effective_roles(snapshot: &Snapshot, user: &User) -> Result<Roles, StoreError> {
    let mut roles = user.roles.clone();
    for name in &user.groups {
        if let Some(group) = snapshot.entity::<Group>(&users::group_key(name))? {
            roles.merge(group.roles);
        }
    }
    roles.projects.retain(|id, _| id == DEFAULT_PROJECT || snapshot.get(&records::project(id)).is_some());
    Ok(roles)
}

/// Returns the principal of a session in the project that `scope` names. Without a scope, a member of
/// several projects is in none of them.
pub(super) fn principal(
    snapshot: &Snapshot,
    sha256_hex: &str,
    scope: Option<&str>,
) -> Result<Option<Principal>, StoreError> {
    let Some((User { name, .. }, mut roles)) = find(snapshot, sha256_hex)? else { return Ok(None) };
    if roles.is_operator {
        return Ok(Some(Principal::Operator { name, role: Role::Admin }));
    }
    let membership = match scope {
        Some(scope) => project_id(snapshot, scope)?.and_then(|id| roles.projects.remove_entry(&id)),
        None if roles.projects.len() == 1 => roles.projects.pop_first(),
        None => None,
    };
    let (project, role) =
        membership.unwrap_or_else(|| (Principal::NO_PROJECT.to_owned(), MemberRole::Viewer));
    Ok(Some(Principal::Member { name, project, role }))
}

fn project_id(snapshot: &Snapshot, id_or_name: &str) -> Result<Option<String>, StoreError> {
    if id_or_name == DEFAULT_PROJECT || name::is_id(id_or_name) {
        return Ok(Some(id_or_name.to_owned()));
    }
    Ok(snapshot.entity::<OwnerRecord>(&records::project_name(id_or_name))?.map(|record| record.project))
}
