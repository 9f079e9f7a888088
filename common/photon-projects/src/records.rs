//! Keys and stored record types. [`crate::layout`] declares the prefixes.

use std::net::IpAddr;

use metadata_store::{Entity, Namespace, Record, StoreError};
use photon_runtime::{MemberRole, Principal, Role};
use serde::{Deserialize, Serialize};

pub(crate) use crate::layout::{
    DOMAINS, JOIN_TOKENS, NODE_COUNTER, NODES, PROJECT_COUNT, PROJECTS, TOKEN_COUNT, TOKENS,
};
use crate::{
    layout::{ACCOUNTS, PROJECT_NAMES, TOKEN_NAMES},
    ownership::Ownership,
};

/// The namespace of all shared records. Services can read it, and operators with the admin role can write it.
pub const NAMESPACE: Namespace = crate::layout::NAMESPACE;

pub(crate) fn project(id: &str) -> String {
    format!("{PROJECTS}{id}")
}

pub(crate) fn project_name(name: &str) -> String {
    format!("{PROJECT_NAMES}{name}")
}

pub(crate) fn account(number: &str) -> String {
    format!("{ACCOUNTS}{number}")
}

pub(crate) fn token(sha256_hex: &str) -> String {
    format!("{TOKENS}{sha256_hex}")
}

pub(crate) fn token_name(name: &str) -> String {
    format!("{TOKEN_NAMES}{name}")
}

pub(crate) fn member_token_name(project: &str, name: &str) -> String {
    format!("{TOKEN_NAMES}{project}/{name}")
}

pub(crate) fn join_token(sha256_hex: &str) -> String {
    format!("{JOIN_TOKENS}{sha256_hex}")
}

pub(crate) fn node(number: u64) -> String {
    format!("{NODES}{number}")
}

/// A join token's metadata. The secret is not stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct JoinTokenRecord {
    /// 0 in tokens of earlier releases.
    #[serde(default)]
    pub(crate) created_unix_ms: u64,
    /// Remaining uses.
    pub(crate) uses: u32,
    pub(crate) expires_unix_ms: u64,
    /// Whether the joining nodes may become FlareDB and ChainFire voters.
    pub(crate) voter: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) owner: Option<Ownership>,
}

impl JoinTokenRecord {
    /// Whether its creator's clock was over an hour ahead, so that it would outlast its lifetime.
    pub(crate) fn is_misdated(&self, now_unix_ms: u64) -> bool {
        self.created_unix_ms.saturating_sub(now_unix_ms) > 3_600_000
    }
}

impl Entity for JoinTokenRecord {
    const KIND: &'static str = "JoinToken";
    const SCHEMA: u32 = 1;
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeRecord {
    pub(crate) name: String,
    pub(crate) address: IpAddr,
    pub(crate) voter: bool,
    /// Whether the node's join token allowed it to become a voter.
    pub(crate) may_vote: bool,
    pub(crate) joined_unix_ms: u64,
    /// SHA-256 of the join token's secret. Empty for the first node.
    pub(crate) token: String,
    pub(crate) keys: crate::MachineKeys,
}

impl Entity for NodeRecord {
    const KIND: &'static str = "Machine";
    const SCHEMA: u32 = 1;
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ProjectRecord {
    pub(crate) name: String,
    pub(crate) account: String,
    pub(crate) created_unix_ms: u64,
}

impl Entity for ProjectRecord {
    const KIND: &'static str = "Project";
    const SCHEMA: u32 = 1;
}

/// An index entry that maps a project name or account number to its project.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OwnerRecord {
    /// Id of the project.
    pub(crate) project: String,
}

impl Entity for OwnerRecord {
    const KIND: &'static str = "ProjectReference";
    const SCHEMA: u32 = 1;
}

/// A token's metadata. The secret is not stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRecord {
    /// The token's name, which also identifies its user in logs.
    pub name: String,
    /// The token's permissions.
    #[serde(flatten)]
    pub grant: Grant,
    /// When the token was created.
    pub created_unix_ms: u64,
}

impl Entity for TokenRecord {
    const KIND: &'static str = "Token";
    const SCHEMA: u32 = 1;
}

/// A token that expires. It has its own kind, so that releases without expiry reject it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ExpiringTokenRecord {
    #[serde(flatten)]
    pub(crate) token: TokenRecord,
    pub(crate) expires_unix_ms: u64,
}

impl Entity for ExpiringTokenRecord {
    const KIND: &'static str = "ExpiringToken";
    const SCHEMA: u32 = 1;
}

/// A token of either kind, permanent or expiring.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredToken {
    /// The name, permissions and creation time.
    pub token: TokenRecord,
    /// The SHA-256 of the secret.
    pub sha256: String,
    /// When the token expires, if it does.
    pub expires_unix_ms: Option<u64>,
    /// The user who created the token, if any.
    pub owner: Option<Ownership>,
    /// Whether a member created the token. Its name is then unique only within its project.
    pub is_members: bool,
}

/// A token record of either kind, with the fields that earlier releases ignore.
#[derive(Serialize, Deserialize)]
pub(crate) struct WithOwner<E> {
    #[serde(flatten)]
    pub(crate) record: E,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) owner: Option<Ownership>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_members: bool,
}

impl<E: Entity> Entity for WithOwner<E> {
    const KIND: &'static str = E::KIND;
    const SCHEMA: u32 = E::SCHEMA;
}

impl StoredToken {
    /// Decodes a record under [`TOKENS`].
    pub(crate) fn decode(record: &Record) -> Result<Self, StoreError> {
        let sha256 = record.key[TOKENS.len()..].to_owned();
        match record.decode::<WithOwner<TokenRecord>>() {
            Ok(WithOwner { record, owner, is_members }) => {
                Ok(Self { token: record, sha256, expires_unix_ms: None, owner, is_members })
            }
            Err(error) => {
                let WithOwner { record, owner, is_members } = record.decode().or(Err(error))?;
                let ExpiringTokenRecord { token, expires_unix_ms } = record;
                Ok(Self { token, sha256, expires_unix_ms: Some(expires_unix_ms), owner, is_members })
            }
        }
    }

    /// The key of the index entry that reserves the token's name.
    pub(crate) fn name_key(&self) -> String {
        match self.token.grant.project().filter(|_| self.is_members) {
            Some(project) => member_token_name(project, &self.token.name),
            None => token_name(&self.token.name),
        }
    }

    pub(crate) fn is_valid(&self) -> bool {
        let created_unix_ms = self.token.created_unix_ms;
        self.expires_unix_ms.is_none_or(|expires| crate::lifetime::is_valid_now(created_unix_ms, expires))
    }
}

/// The role and scope of a token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "role", rename_all = "lowercase")]
pub enum Grant {
    /// Full operator access to all projects.
    Admin,
    /// Read and write access to one project's resources.
    Editor {
        /// The project's id.
        project: String,
    },
    /// Read access to one project's resources.
    Viewer {
        /// The project's id.
        project: String,
    },
}

/// An index entry that maps a token's name to its hash.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TokenNameRecord {
    pub(crate) sha256: String,
    /// The member who created the token, for the limit of each member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) user_id: Option<String>,
}

impl Entity for TokenNameRecord {
    const KIND: &'static str = "TokenName";
    const SCHEMA: u32 = 1;
}

/// A stored counter.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CountRecord {
    pub(crate) count: u64,
}

impl Entity for CountRecord {
    const KIND: &'static str = "Count";
    const SCHEMA: u32 = 1;
}

impl Grant {
    /// Returns the id of the token's project, or `None` if it applies to all projects.
    pub fn project(&self) -> Option<&str> {
        match self {
            Self::Admin => None,
            Self::Editor { project } | Self::Viewer { project } => Some(project),
        }
    }

    /// Returns the role's name as the CLI accepts and prints it.
    pub fn role(&self) -> &'static str {
        match self {
            Self::Admin => "admin",
            Self::Editor { .. } => "editor",
            Self::Viewer { .. } => "viewer",
        }
    }
}

impl From<TokenRecord> for Principal {
    fn from(TokenRecord { name, grant, .. }: TokenRecord) -> Self {
        match grant {
            Grant::Admin => Self::Operator { name, role: Role::Admin },
            Grant::Editor { project } => Self::Member { name, project, role: MemberRole::Editor },
            Grant::Viewer { project } => Self::Member { name, project, role: MemberRole::Viewer },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_record_encoding_is_stable() {
        let grant = Grant::Editor { project: "shop".to_owned() };
        let record = TokenRecord { name: "ci".to_owned(), grant, created_unix_ms: 7 };
        let value = metadata_store::encode(&record).unwrap();
        let expected = r#"{"kind":"Token","schema":1,"record":{"name":"ci","role":"editor","project":"shop","created_unix_ms":7}}"#;
        assert_eq!(std::str::from_utf8(&value).unwrap(), expected);
        assert_eq!(metadata_store::decode::<TokenRecord>("/photon/tokens/0", &value).unwrap(), record);
        let admin = TokenRecord { grant: Grant::Admin, ..record };
        let value = metadata_store::encode(&admin).unwrap();
        assert_eq!(metadata_store::decode::<TokenRecord>("/photon/tokens/0", &value).unwrap(), admin);
    }
}
