//! Role-based access control: users, roles and permitted key ranges (etcd's auth design).
//!
//! While authentication is disabled, every request is allowed.

mod ranges;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use chainfire_proto::{KeyRange, authpb::Permission, authpb::permission::Type};
use flaredb_engine::EngineError;
use prost::Message;

use crate::{
    internal::{Caller, RoleRow, Settings, UserRow},
    password,
    refusal::{
        AUTH_FAILED, AUTH_NOT_ENABLED, AUTH_OLD_REVISION, PERMISSION_DENIED, ROLE_NOT_FOUND, Refusal,
        USER_EMPTY, USER_NOT_FOUND,
    },
    rows,
};

/// The name of the user required to enable authentication, and of the role with full access.
pub const ROOT: &str = "root";

/// Users, roles and permissions at one auth revision.
#[derive(Debug, Clone, Default)]
pub struct Auth {
    pub(crate) enabled: bool,
    pub(crate) revision: u64,
    pub(crate) token_keys: Vec<Bytes>,
    pub(crate) users: BTreeMap<String, UserRow>,
    pub(crate) roles: BTreeMap<String, RoleRow>,
}

impl Auth {
    /// Decodes the stored user and role rows.
    pub(crate) fn from_rows(
        settings: &Settings,
        users: Vec<(Bytes, Bytes)>,
        roles: Vec<(Bytes, Bytes)>,
    ) -> Result<Self, EngineError> {
        Ok(Self {
            enabled: settings.auth_enabled,
            revision: settings.auth_revision,
            token_keys: settings.token_keys.clone(),
            users: by_name(users)?,
            roles: by_name(roles)?,
        })
    }

    /// Whether this cached state is still current according to `settings`.
    pub(crate) fn is_current(&self, settings: &Settings) -> bool {
        (self.enabled, self.revision, &self.token_keys)
            == (settings.auth_enabled, settings.auth_revision, &settings.token_keys)
    }

    /// Whether authentication is enabled.
    pub fn enabled(&self) -> bool {
        self.enabled
    }

    /// The auth revision, which increases with every change to users or roles.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The valid token signing keys, at most two. The first is the newest and signs new tokens.
    pub fn token_keys(&self) -> &[Bytes] {
        &self.token_keys
    }

    /// Names of the users, in order.
    pub fn users(&self) -> impl Iterator<Item = &str> {
        self.users.keys().map(String::as_str)
    }

    /// Names of the roles, in order.
    pub fn roles(&self) -> impl Iterator<Item = &str> {
        self.roles.keys().map(String::as_str)
    }

    /// A user's roles, sorted by name.
    ///
    /// # Errors
    /// If the user does not exist.
    pub fn roles_of(&self, user: &str) -> Result<&[String], Refusal> {
        self.users.get(user).map(|user| &user.roles[..]).ok_or(USER_NOT_FOUND)
    }

    /// A user's password hash, or `None` if the user does not exist.
    pub fn password_hash(&self, user: &str) -> Option<&str> {
        self.users.get(user).map(|user| &user.password_hash[..])
    }

    /// A role's permissions, sorted by key.
    ///
    /// # Errors
    /// If the role does not exist.
    pub fn permissions_of(&self, role: &str) -> Result<&[Permission], Refusal> {
        self.roles.get(role).map(|role| &role.permissions[..]).ok_or(ROLE_NOT_FOUND)
    }

    /// Verifies a user's password. Takes a large fraction of a second of CPU time.
    ///
    /// # Errors
    /// If the user or password is wrong, or authentication is disabled.
    pub fn authenticate(&self, user: &str, password: &str) -> Result<(), Refusal> {
        if !self.enabled {
            return Err(AUTH_NOT_ENABLED);
        }
        let row = self.users.get(user).filter(|user| !user.no_password);
        match row.is_some_and(|user| password::matches(password, &user.password_hash)) {
            true => Ok(()),
            false => Err(AUTH_FAILED),
        }
    }

    /// Checks that the caller may change users, roles and cluster membership.
    pub fn may_administer(&self, caller: &Caller) -> Result<(), Refusal> {
        if !self.enabled {
            return Ok(());
        }
        let user = self.lookup_caller(caller)?.ok_or(USER_NOT_FOUND)?;
        if self.is_root(user) { Ok(()) } else { Err(PERMISSION_DENIED) }
    }

    /// Whether the caller has full access, so that per-key checks can be skipped.
    pub(crate) fn has_full_access(&self, caller: &Caller) -> Result<bool, Refusal> {
        if !self.enabled {
            return Ok(true);
        }
        Ok(self.is_root(self.lookup_caller(caller)?.ok_or(PERMISSION_DENIED)?))
    }

    /// Checks that the caller may read every key in `range`.
    pub fn may_read(&self, caller: &Caller, range: &KeyRange) -> Result<(), Refusal> {
        self.check_access(caller, range, Type::Read)
    }

    /// Checks that the caller may write every key in `range`.
    pub fn may_write(&self, caller: &Caller, range: &KeyRange) -> Result<(), Refusal> {
        self.check_access(caller, range, Type::Write)
    }

    fn check_access(&self, caller: &Caller, range: &KeyRange, access: Type) -> Result<(), Refusal> {
        if !self.enabled {
            return Ok(());
        }
        let user = self.lookup_caller(caller)?.ok_or(PERMISSION_DENIED)?;
        if self.is_root(user) {
            return Ok(());
        }
        let roles = user.roles.iter().filter_map(|role| self.roles.get(role));
        let permissions =
            roles.flat_map(|role| &role.permissions).filter(|permission| allows(permission, access));
        let granted =
            permissions.map(|permission| KeyRange::new(permission.key.clone(), permission.range_end.clone()));
        if ranges::cover(granted.collect(), range) { Ok(()) } else { Err(PERMISSION_DENIED) }
    }

    /// Looks up the caller's user. Fails if the caller is anonymous or its auth revision is stale. Returns
    /// `None` if a certificate names an unknown user.
    fn lookup_caller(&self, caller: &Caller) -> Result<Option<&UserRow>, Refusal> {
        if caller.user.is_empty() {
            return Err(USER_EMPTY);
        }
        if caller.auth_revision < self.revision {
            return Err(AUTH_OLD_REVISION);
        }
        Ok(self.users.get(&caller.user))
    }

    fn is_root(&self, user: &UserRow) -> bool {
        user.roles.iter().any(|role| role == ROOT)
    }

    /// The users that have a role.
    pub(crate) fn users_with(&self, role: &str) -> BTreeSet<String> {
        let users = self.users.iter().filter(|(_, user)| user.roles.iter().any(|granted| granted == role));
        users.map(|(name, _)| name.clone()).collect()
    }
}

fn by_name<T: Message + Default>(rows: Vec<(Bytes, Bytes)>) -> Result<BTreeMap<String, T>, EngineError> {
    rows.into_iter().map(|(key, row)| Ok((rows::name(&key)?, rows::decode(Some(row))?))).collect()
}

fn allows(permission: &Permission, access: Type) -> bool {
    permission.perm_type() == Type::Readwrite || permission.perm_type() == access
}
