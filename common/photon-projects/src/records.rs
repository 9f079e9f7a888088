//! Key layout and stored record types.
//!
//! ```text
//! /photon/projects/<id>            a project
//! /photon/project-names/<name>     which project has the name now
//! /photon/accounts/<number>        whose number it is; never deleted, so that nobody gets it again
//! /photon/tokens/<SHA-256>         what the token of this hash may do
//! /photon/token-names/<name>       which token has the name
//! /photon/counts/<kind>            how many there are
//! /photon/domains                  all domain grants
//! /photon/join-tokens/<SHA-256>    what the join token with this secret is good for
//! /photon/machines/<number>        a machine; numbers are never used again
//! /photon/counts/joined            the number that was given out last
//! ```

use std::net::IpAddr;

use metadata_store::{Entity, Namespace};
use photon_runtime::{MemberRole, Principal, Role};
use serde::{Deserialize, Serialize};

/// Where everything here is. Services may read it, and operators with the role admin write it.
pub const NAMESPACE: Namespace = Namespace { name: "photon", prefix: "/photon/" };

pub(crate) const PROJECTS: &str = "/photon/projects/";
pub(crate) const TOKENS: &str = "/photon/tokens/";
pub(crate) const PROJECT_COUNT: &str = "/photon/counts/projects";
pub(crate) const TOKEN_COUNT: &str = "/photon/counts/tokens";
pub(crate) const DOMAINS: &str = "/photon/domains";
pub(crate) const JOIN_TOKENS: &str = "/photon/join-tokens/";
pub(crate) const MACHINES: &str = "/photon/machines/";
/// Every change of the machines changes it too, so each is decided by what all of them are.
pub(crate) const JOINED: &str = "/photon/counts/joined";

pub(crate) fn project(id: &str) -> String {
    format!("{PROJECTS}{id}")
}

pub(crate) fn project_name(name: &str) -> String {
    format!("/photon/project-names/{name}")
}

pub(crate) fn account(number: &str) -> String {
    format!("/photon/accounts/{number}")
}

pub(crate) fn token(sha256_hex: &str) -> String {
    format!("{TOKENS}{sha256_hex}")
}

pub(crate) fn token_name(name: &str) -> String {
    format!("/photon/token-names/{name}")
}

pub(crate) fn join_token(sha256_hex: &str) -> String {
    format!("{JOIN_TOKENS}{sha256_hex}")
}

pub(crate) fn machine(number: u64) -> String {
    format!("{MACHINES}{number}")
}

/// A join token, but not its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct JoinTokenRecord {
    /// How many machines it still lets in.
    pub(crate) uses: u32,
    pub(crate) expires_unix_ms: u64,
    /// Its machines may hold the data of FlareDB and ChainFire.
    pub(crate) voter: bool,
}

impl Entity for JoinTokenRecord {
    const KIND: &'static str = "JoinToken";
    const SCHEMA: u32 = 1;
}

/// A machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MachineRecord {
    pub(crate) name: String,
    pub(crate) address: IpAddr,
    pub(crate) voter: bool,
    /// Its token has allowed it to become a voter.
    pub(crate) may_vote: bool,
    pub(crate) joined_unix_ms: u64,
    /// SHA-256 of the secret that let it in; empty for the first one.
    pub(crate) token: String,
    pub(crate) keys: crate::MachineKeys,
}

impl Entity for MachineRecord {
    const KIND: &'static str = "Machine";
    const SCHEMA: u32 = 1;
}

/// A project.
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

/// Whose a name of a project, or an account number, is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OwnerRecord {
    /// Id of the project.
    pub(crate) project: String,
}

impl Entity for OwnerRecord {
    const KIND: &'static str = "ProjectReference";
    const SCHEMA: u32 = 1;
}

/// A token, but not the token itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRecord {
    /// What it is called, and what logs call whoever uses it.
    pub name: String,
    /// What it is good for.
    #[serde(flatten)]
    pub grant: Grant,
    /// When it was made.
    pub created_unix_ms: u64,
}

impl Entity for TokenRecord {
    const KIND: &'static str = "Token";
    const SCHEMA: u32 = 1;
}

/// What a token is good for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "role", rename_all = "lowercase")]
pub enum Grant {
    /// Everything that people do, in all projects.
    Admin,
    /// To read and change what belongs to a project.
    Editor {
        /// Its id.
        project: String,
    },
    /// To read what belongs to a project.
    Viewer {
        /// Its id.
        project: String,
    },
}

/// Which token has a name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TokenNameRecord {
    pub(crate) sha256: String,
}

impl Entity for TokenNameRecord {
    const KIND: &'static str = "TokenName";
    const SCHEMA: u32 = 1;
}

/// How many there are of a kind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CountRecord {
    pub(crate) count: u64,
}

impl Entity for CountRecord {
    const KIND: &'static str = "Count";
    const SCHEMA: u32 = 1;
}

impl Grant {
    /// Id of the project that the token is for; `None`: it is for all.
    pub fn project(&self) -> Option<&str> {
        match self {
            Self::Admin => None,
            Self::Editor { project } | Self::Viewer { project } => Some(project),
        }
    }

    /// As it is typed and listed.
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
    fn tokens_are_stored_in_this_form() {
        let grant = Grant::Editor { project: "shop".to_owned() };
        let record = TokenRecord { name: "ci".to_owned(), grant, created_unix_ms: 7 };
        let value = metadata_store::encode(&record).unwrap();
        let written = r#"{"kind":"Token","schema":1,"record":{"name":"ci","role":"editor","project":"shop","created_unix_ms":7}}"#;
        assert_eq!(std::str::from_utf8(&value).unwrap(), written);
        assert_eq!(metadata_store::decode::<TokenRecord>("/photon/tokens/0", &value).unwrap(), record);
        let admin = TokenRecord { grant: Grant::Admin, ..record };
        let value = metadata_store::encode(&admin).unwrap();
        assert_eq!(metadata_store::decode::<TokenRecord>("/photon/tokens/0", &value).unwrap(), admin);
    }
}
