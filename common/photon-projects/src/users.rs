//! Users, their roles and their sessions: the records and the rules for them, without I/O.
//!
//! ```text
//! /photon/identity/users/<id>           a user, with roles and sessions
//! /photon/identity/names/<name>         index from name to user
//! /photon/identity/subjects/<SHA-256>   index from OIDC issuer and subject to user
//! /photon/identity/sessions/<SHA-256>   index from a session's secret to user
//! /photon/identity/invited/<SHA-256>    index from an invited address to user
//! /photon/identity/groups/<SHA-256>     the roles of an OIDC group
//! /photon/identity/count                the number of users
//! ```
//!
//! # Invariants
//! - A user and the user's sessions are one record, so a login cannot overtake a change that ends sessions.
//! - Every service reads these records. Password hashes and the provider's settings are therefore elsewhere,
//!   in the control component's namespace.
//! - A role in a project that does not exist has no effect.

use std::{collections::BTreeMap, net::IpAddr};

use metadata_store::Entity;
use photon_runtime::{MemberRole, hide, pki::sha256_hex};
use serde::{Deserialize, Serialize};

use crate::{EditError, layout, lifetime, name};

/// The prefix of all these records. A restore in place keeps them.
pub const PREFIX: &str = layout::IDENTITY;
/// The index of sessions. A session without its entry is invalid.
pub const SESSIONS: &str = layout::SESSIONS;
/// The user records.
pub const USERS: &str = layout::USERS;
pub(crate) const GROUPS: &str = "/photon/identity/groups/";
pub(crate) const COUNT: &str = "/photon/identity/count";

/// A further login ends the user's oldest session.
pub const SESSIONS_PER_USER_MAX: usize = 20;
pub(crate) const PROJECT_ROLES_MAX: usize = 100;
pub(crate) const NAME_BYTES_MAX: usize = 128;
const SESSION_ID_CHARS: usize = 16;
const CLIENT_CHARS_MAX: usize = 128;

/// A person who logs in.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct User {
    /// The permanent ID, which is never reused.
    pub id: String,
    /// The login name, in lower case.
    pub name: String,
    /// A disabled user has no sessions and cannot log in.
    pub is_disabled: bool,
    /// The user's own roles.
    pub roles: Roles,
    /// `None` for a user with a password.
    pub oidc: Option<OidcIdentity>,
    /// Those of the user's OIDC groups that had roles at the last login.
    pub groups: Vec<String>,
    /// Counts password changes, so that a login with the previous password cannot finish after one.
    pub password_version: u64,
    /// The sessions, oldest first. Expired ones are removed at the next login.
    pub sessions: Vec<Session>,
    /// When the user was created.
    pub created_unix_ms: u64,
    /// When the user last logged in, or 0.
    pub last_login_unix_ms: u64,
    /// The address that the provider gave at the last login, in lower case.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub email: Option<String>,
    /// The verified address with which a new identity becomes this user, in lower case.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub invited_email: Option<String>,
}

impl Entity for User {
    const KIND: &'static str = "User";
    const SCHEMA: u32 = 1;
}

/// The only stable identifier of a provider's user (OpenID Connect Core §5.7).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct OidcIdentity {
    /// The provider's issuer URL.
    pub issuer: String,
    /// The user's identifier at the provider.
    pub subject: String,
}

impl OidcIdentity {
    /// The identity of `subject` at `issuer`.
    pub fn new(issuer: impl Into<String>, subject: impl Into<String>) -> Self {
        Self { issuer: issuer.into(), subject: subject.into() }
    }

    pub(crate) fn digest(&self) -> String {
        let Self { issuer, subject } = self;
        sha256_hex(format!("{}:{issuer}{subject}", issuer.len()).as_bytes())
    }
}

/// The provider's statements about a person who logs in.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct OidcClaims {
    /// The name for a new user.
    pub name: String,
    /// Whether a token in the tokens file has that name.
    pub is_name_reserved: bool,
    /// The person's groups.
    pub groups: Vec<String>,
    /// The person's address, unless the provider calls it unverified.
    pub email: Option<String>,
    /// Whether the provider calls the address verified. Some providers do not say.
    pub is_email_verified: bool,
}

/// A login. The secret is not stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Session {
    /// The SHA-256 of the secret.
    pub sha256: String,
    /// The address from which the user logged in.
    pub address: IpAddr,
    /// The client's description of itself.
    pub client: String,
    /// When the user logged in.
    pub created_unix_ms: u64,
    /// When the session ends.
    pub expires_unix_ms: u64,
}

impl Session {
    /// A session that starts now. `client` is cut short and loses its control characters.
    pub fn new(sha256: String, address: IpAddr, client: &str, lifetime_ms: u64) -> Self {
        let client = client.chars().filter(|character| !character.is_control()).take(CLIENT_CHARS_MAX);
        let created_unix_ms = photon_records::unix_ms();
        let expires_unix_ms = created_unix_ms.saturating_add(lifetime_ms);
        Self { sha256, address, client: client.collect(), created_unix_ms, expires_unix_ms }
    }

    /// The ID that lists show.
    pub fn id(&self) -> &str {
        self.sha256.get(..SESSION_ID_CHARS).unwrap_or_default()
    }

    /// Whether the session is valid by this process's clock.
    pub fn is_valid(&self) -> bool {
        lifetime::is_valid_now(self.created_unix_ms, self.expires_unix_ms)
    }
}

/// One role that can be granted.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum UserRole {
    /// Full access to the cloud, including its projects, tokens, users and nodes.
    Operator,
    /// A role in the project with this ID.
    Member(String, MemberRole),
}

/// The roles of a user or group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Roles {
    /// Whether [`UserRole::Operator`] is among them.
    pub is_operator: bool,
    /// The role in each project, by the project's ID.
    pub projects: BTreeMap<String, MemberRole>,
}

impl Roles {
    /// Whether there is no role.
    pub fn is_empty(&self) -> bool {
        !self.is_operator && self.projects.is_empty()
    }

    /// Adds `other`. In a project that both have, the higher role wins.
    pub fn merge(&mut self, other: Self) {
        self.is_operator |= other.is_operator;
        for (project, role) in other.projects {
            let merged = self.projects.entry(project).or_insert(role);
            if role == MemberRole::Editor {
                *merged = role;
            }
        }
    }

    pub(crate) fn grant(&mut self, role: &UserRole) -> Result<(), EditError> {
        match role {
            UserRole::Operator => self.is_operator = true,
            UserRole::Member(project, role) => {
                if self.projects.len() >= PROJECT_ROLES_MAX && !self.projects.contains_key(project) {
                    return Err(EditError::Full { what: "project role", most: PROJECT_ROLES_MAX as u64 });
                }
                self.projects.insert(project.clone(), *role);
            }
        }
        Ok(())
    }

    /// Fails if the role is not held, because the caller would otherwise believe that access has ended.
    pub(crate) fn revoke(&mut self, role: &UserRole) -> Result<(), EditError> {
        let name = match role {
            UserRole::Operator if self.is_operator => {
                self.is_operator = false;
                return Ok(());
            }
            UserRole::Member(project, role) if self.projects.get(project) == Some(role) => {
                self.projects.remove(project);
                return Ok(());
            }
            UserRole::Operator => "operator",
            UserRole::Member(_, role) => role_name(*role),
        };
        Err(EditError::Missing { what: "role", name: name.to_owned() })
    }
}

/// Returns the role's name as the CLI accepts and prints it.
pub fn role_name(role: MemberRole) -> &'static str {
    match role {
        MemberRole::Viewer => "viewer",
        MemberRole::Editor => "editor",
    }
}

/// A group of the OIDC provider. It has a record only while it has a role.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Group {
    /// The name, exactly as in the provider's claim.
    pub name: String,
    /// The roles of its members.
    pub roles: Roles,
}

impl Entity for Group {
    const KIND: &'static str = "Group";
    const SCHEMA: u32 = 1;
}

/// An index entry that refers to a user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UserIdRecord {
    pub(crate) user: String,
}

impl Entity for UserIdRecord {
    const KIND: &'static str = "UserReference";
    const SCHEMA: u32 = 1;
}

impl User {
    /// The keys of the index entries that refer to this user.
    pub(crate) fn index_keys(&self) -> Vec<String> {
        let sessions = self.sessions.iter().map(|session| session_key(&session.sha256));
        let subject = self.oidc.as_ref().map(subject_key);
        let invitation = self.invited_email.as_deref().map(invitation_key);
        sessions.chain(subject).chain(invitation).chain([name_key(&self.name)]).collect()
    }

    pub(crate) fn has_address(&self, email: &str) -> bool {
        [Some(self.name.as_str()), self.email.as_deref(), self.invited_email.as_deref()]
            .contains(&Some(email))
    }

    /// Replaces the way to log in, and ends everything that the earlier one has started.
    pub(crate) fn set_identity(&mut self, identity: Option<OidcIdentity>) {
        self.invited_email = None;
        if self.oidc != identity {
            self.oidc = identity;
            self.groups.clear();
            self.sessions.clear();
            self.password_version += 1;
        }
    }

    pub(crate) fn add_session(&mut self, session: Session) {
        self.sessions.retain(|old| old.expires_unix_ms > photon_records::steady_clock::earliest_unix_ms());
        self.last_login_unix_ms = session.created_unix_ms;
        self.sessions.push(session);
        self.sessions.drain(..self.sessions.len().saturating_sub(SESSIONS_PER_USER_MAX));
    }
}

pub(crate) fn user_key(id: &str) -> String {
    format!("{USERS}{id}")
}

pub(crate) fn name_key(name: &str) -> String {
    format!("{PREFIX}names/{name}")
}

pub(crate) fn subject_key(identity: &OidcIdentity) -> String {
    format!("{PREFIX}subjects/{}", identity.digest())
}

pub(crate) fn invitation_key(email: &str) -> String {
    format!("{PREFIX}invited/{}", sha256_hex(email.as_bytes()))
}

pub(crate) fn session_key(sha256_hex: &str) -> String {
    format!("{SESSIONS}{sha256_hex}")
}

pub(crate) fn group_key(name: &str) -> String {
    format!("{GROUPS}{}", sha256_hex(name.as_bytes()))
}

/// Names are ASCII, so that no letter of another script can imitate one.
pub(crate) fn is_name_char(character: char) -> bool {
    character.is_ascii_alphanumeric() || "-_.@+'".contains(character)
}

/// Returns a user's name in its stored form.
///
/// # Errors
/// [`EditError::Invalid`] if the name is malformed, or looks like a secret or an ID.
pub fn normalize_name(name: &str) -> Result<String, EditError> {
    let name = name.trim();
    let redacted = hide(name);
    let is_well_formed = (1..=NAME_BYTES_MAX).contains(&name.len()) && name.chars().all(is_name_char);
    let accepted = if redacted != name {
        "a name, and this is a secret"
    } else if !is_well_formed {
        "1 to 128 ASCII letters, digits and -_.@+', such as an email address"
    } else if name::is_id(name) {
        "a name that does not look like an ID"
    } else {
        return Ok(name.to_ascii_lowercase());
    };
    Err(EditError::Invalid {
        field: "name",
        found: redacted.chars().take(NAME_BYTES_MAX).collect(),
        accepted,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn email_address_is_a_name_in_any_case() {
        assert_eq!(normalize_name(" Ada.O'Neil+x@Example.org\n").unwrap(), "ada.o'neil+x@example.org");
        for name in ["", "a b", "a/b", "аdmin", &"x".repeat(NAME_BYTES_MAX + 1), &"0".repeat(32)] {
            assert!(normalize_name(name).is_err(), "{name}");
        }
    }

    #[test]
    fn merge_keeps_the_higher_role_in_either_order() {
        let roles = |role| Roles { projects: [("shop".to_owned(), role)].into(), ..Roles::default() };
        for [first, second] in
            [[MemberRole::Viewer, MemberRole::Editor], [MemberRole::Editor, MemberRole::Viewer]]
        {
            let mut merged = roles(first);
            merged.merge(roles(second));
            assert_eq!(merged, roles(MemberRole::Editor));
        }
    }

    #[test]
    fn identity_separates_issuer_from_subject() {
        assert_ne!(
            OidcIdentity::new("https://a/", "bc").digest(),
            OidcIdentity::new("https://a/b", "c").digest()
        );
    }

    #[test]
    fn user_encoding_is_stable() {
        let stored = concat!(
            r#"{"kind":"User","schema":1,"record":{"id":"1","name":"ada","is_disabled":false,"#,
            r#""roles":{"is_operator":true,"projects":{"default":"viewer"}},"#,
            r#""oidc":{"issuer":"https://id","subject":"7"},"groups":["ops"],"password_version":2,"#,
            r#""sessions":[{"sha256":"ab","address":"::1","client":"c","created_unix_ms":3,"expires_unix_ms":4}],"#,
            r#""created_unix_ms":5,"last_login_unix_ms":6}}"#
        );
        let user: User = metadata_store::decode("/photon/identity/users/1", stored.as_bytes()).unwrap();
        assert_eq!(metadata_store::encode(&user).unwrap(), stored.as_bytes());
    }
}
