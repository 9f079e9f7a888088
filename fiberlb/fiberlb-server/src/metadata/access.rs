//! Stored access rules. Their field names must stay readable forever.
//!
//! Releases before feature level 6 ignore a listener's rules. The stored form of a listener with rules
//! therefore ends with a policy that rejects every request, and decoding removes it again. An older node
//! rejects all requests. If an older process rewrites the record, the rules are lost but the policy stays.

use std::{collections::BTreeMap, fmt};

use photon_records::Annotations;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use uuid::Uuid;

use super::{
    handling::{ActionRecord, Comparison, HandlingRecord, PartRecord, PolicyRecord, RuleRecord},
    records::Stamp,
};
use crate::cidr::Cidr;

const GUARD_POLICY_ID: Uuid = Uuid::from_u128(0x0000_0000_0000_7000_8000_0000_0000_0006);

/// The conditions under which requests for some hosts and paths are forwarded. An unknown field makes the
/// record unreadable, because it could be a restriction.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct AccessRuleRecord {
    pub(crate) name: String,
    /// Lower-case names and wildcards. Empty: all hosts.
    pub(crate) hosts: Vec<String>,
    /// Path prefixes. Empty: all paths.
    pub(crate) paths: Vec<String>,
    pub(crate) except_paths: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) except_methods: Vec<String>,
    pub(crate) allowed_cidrs: Vec<Cidr>,
    pub(crate) denied_cidrs: Vec<Cidr>,
    pub(crate) no_login_cidrs: Vec<Cidr>,
    pub(crate) login: Option<LoginRecord>,
    pub(crate) stamp: Stamp,
}

/// How clients authenticate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum LoginRecord {
    Basic { users: BTreeMap<String, PasswordHash>, user_header: Option<String> },
    Forward { pool: Uuid, path: String, headers: Vec<String> },
}

/// A password hash as in an htpasswd file.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PasswordHash(pub(crate) String);

impl fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PasswordHash(..)")
    }
}

impl AccessRuleRecord {
    /// Whether the rules differ at most in their stamps.
    pub(crate) fn is_same_as(&self, other: &Self) -> bool {
        *self == Self { stamp: self.stamp.clone(), ..other.clone() }
    }

    /// The pool of its auth servers.
    pub(crate) fn auth_pool(&self) -> Option<Uuid> {
        match &self.login {
            Some(LoginRecord::Forward { pool, .. }) => Some(*pool),
            _ => None,
        }
    }

    /// The headers in which members get the client's identity.
    pub(crate) fn identity_headers(&self) -> &[String] {
        match &self.login {
            Some(LoginRecord::Basic { user_header, .. }) => user_header.as_slice(),
            Some(LoginRecord::Forward { headers, .. }) => headers,
            None => &[],
        }
    }

    pub(crate) fn user_count(&self) -> usize {
        match &self.login {
            Some(LoginRecord::Basic { users, .. }) => users.len(),
            _ => 0,
        }
    }
}

fn guard_policy() -> PolicyRecord {
    let any_path = RuleRecord {
        id: GUARD_POLICY_ID,
        is_enabled: true,
        part: PartRecord::Path,
        comparison: Comparison::StartsWith,
        value: String::new(),
        is_inverted: false,
        times_unix_ms: None,
        notes: Annotations::default(),
    };
    PolicyRecord {
        id: GUARD_POLICY_ID,
        name: "access-rules-need-upgrade".to_owned(),
        description: "Stands in for access rules that an older FiberLB could not read.".to_owned(),
        is_enabled: true,
        action: ActionRecord::Reject,
        rules: vec![any_path],
        stamp: Stamp::default(),
        notes: Annotations::default(),
    }
}

// In these implementations, `Self::serialize` and `Self::deserialize` are the derived inherent functions.
impl Serialize for HandlingRecord {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.access_rules.is_empty() {
            return Self::serialize(self, serializer);
        }
        let mut guarded = self.clone();
        guarded.policies.push(guard_policy());
        Self::serialize(&guarded, serializer)
    }
}

impl<'de> Deserialize<'de> for HandlingRecord {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut record = Self::deserialize(deserializer)?;
        if !record.access_rules.is_empty() {
            record.policies.pop_if(|policy| policy.id == GUARD_POLICY_ID);
        }
        Ok(record)
    }
}
