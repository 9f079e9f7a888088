//! Stored request handling settings of listeners and pools. Their field names must stay readable forever.

use photon_records::Annotations;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{access::AccessRuleRecord, records::Stamp};
use crate::cidr::Cidr;

/// A listener's access control, routing and header settings. Default values are not serialized.
/// [`super::access`] completes the encoding.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, remote = "Self")]
pub(crate) struct HandlingRecord {
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) passed: PassthroughHeaders,
    /// The networks from which clients may connect. An empty list allows all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) allowed_cidrs: Vec<Cidr>,
    /// Requests per second for each client, on each node. 0 means unlimited.
    #[serde(rename = "client_requests_per_s_max", skip_serializing_if = "is_default")]
    pub(crate) client_requests_max: u32,
    /// Concurrent connections for each client, on each node. 0 means unlimited.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) client_connections_max: u32,
    /// The L7 policies, ordered by position.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) policies: Vec<PolicyRecord>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) rewrite: RewriteRecord,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) access_log: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) abort_on_close: bool,
    /// The names that the listener serves on a shared port. Empty: it is the port's default listener.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) host_names: Vec<String>,
    /// False for listeners created before host names had owners. Those keep serving names that other projects
    /// use only implicitly, for example in a certificate.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) checks_owners: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) replaces_forwarded: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) trusted_proxies: Vec<Cidr>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) access_rules: Vec<AccessRuleRecord>,
    /// The limit on a request's body. 0 means unlimited.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) body_bytes_max: u64,
    /// `None`: the default.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) tunnel_timeout_ms: Option<u64>,
    /// How long a client may pause once its response has begun. `None`: the client data timeout.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) client_pause_timeout_ms: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) compresses: bool,
}

impl HandlingRecord {
    /// The pools that policies route to and that access rules ask. May contain duplicates.
    pub(crate) fn pools(&self) -> impl Iterator<Item = Uuid> {
        let auth_pools = self.access_rules.iter().filter_map(AccessRuleRecord::auth_pool);
        self.policies.iter().flat_map(PolicyRecord::pools).chain(auth_pools)
    }

    /// Whether the listener has an allowlist or limits per client.
    pub(crate) fn restricts_clients(&self) -> bool {
        !self.allowed_cidrs.is_empty() || self.client_requests_max > 0 || self.client_connections_max > 0
    }
}

/// Changes to forwarded requests and their responses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RewriteRecord {
    pub(crate) request_headers: Vec<HeaderRuleRecord>,
    pub(crate) response_headers: Vec<HeaderRuleRecord>,
    /// The prefix to strip, without a trailing slash. Empty if nothing is stripped.
    pub(crate) strip_path_prefix: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HeaderRuleRecord {
    pub(crate) name: String,
    /// `None`: the header is removed.
    pub(crate) value: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WeightedPoolRecord {
    pub(crate) pool: Uuid,
    pub(crate) weight: u32,
}

/// Selects the forwarding headers that are passed through from the client instead of being set by the proxy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct PassthroughHeaders {
    pub(crate) x_forwarded_for: bool,
    pub(crate) x_forwarded_port: bool,
    pub(crate) x_forwarded_proto: bool,
}

/// An L7 policy: the action for requests that match all of its rules.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PolicyRecord {
    pub(crate) id: Uuid,
    pub(crate) name: String,
    pub(crate) description: String,
    pub(crate) is_enabled: bool,
    pub(crate) action: ActionRecord,
    pub(crate) rules: Vec<RuleRecord>,
    pub(crate) stamp: Stamp,
    #[serde(default, skip_serializing_if = "Annotations::is_empty")]
    pub(crate) notes: Annotations,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ActionRecord {
    Reject,
    RedirectToUrl {
        url: String,
        status: u16,
    },
    RedirectPrefix {
        prefix: String,
        status: u16,
    },
    RedirectToPool {
        pool: Uuid,
    },
    /// Forwards with a weighted split or a rewrite. It is a separate action so that older nodes report it as
    /// unreadable instead of misrouting.
    Forward {
        pools: Vec<WeightedPoolRecord>,
        rewrite: RewriteRecord,
    },
}

/// A comparison of a part of the request with a value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RuleRecord {
    pub(crate) id: Uuid,
    pub(crate) is_enabled: bool,
    pub(crate) part: PartRecord,
    pub(crate) comparison: Comparison,
    pub(crate) value: String,
    pub(crate) is_inverted: bool,
    /// When it was created and last updated; `None` if an earlier release wrote it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) times_unix_ms: Option<[u64; 2]>,
    #[serde(default, skip_serializing_if = "Annotations::is_empty")]
    pub(crate) notes: Annotations,
}

/// The part of a request that a rule compares.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum PartRecord {
    HostName,
    Path,
    FileType,
    /// The header with this name.
    Header(String),
    /// The cookie with this name.
    Cookie(String),
    /// Whether the client has a certificate.
    HasCertificate,
    /// The result of verifying the client's certificate.
    VerifyResult,
    /// The named attribute of the client certificate's subject.
    SubjectField(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Comparison {
    EqualTo,
    StartsWith,
    EndsWith,
    Contains,
    Regex,
}

/// A pool's session persistence method.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum PersistenceRecord {
    SourceIp,
    HttpCookie,
    AppCookie { cookie: String },
}

impl PolicyRecord {
    /// The pools that it forwards to.
    pub(crate) fn pools(&self) -> Vec<Uuid> {
        match &self.action {
            ActionRecord::RedirectToPool { pool } => vec![*pool],
            ActionRecord::Forward { pools, .. } => pools.iter().map(|share| share.pool).collect(),
            _ => Vec::new(),
        }
    }
}

pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Changing these expectations would make existing records unreadable.
    #[test]
    fn stored_format_is_stable() {
        let id = Uuid::nil();
        let value = "a".to_owned();
        let rule = |part, comparison| RuleRecord {
            id,
            is_enabled: true,
            part,
            comparison,
            value: value.clone(),
            is_inverted: false,
            notes: Default::default(),
            times_unix_ms: None,
        };
        let policy = PolicyRecord {
            id,
            name: String::new(),
            description: String::new(),
            is_enabled: true,
            action: ActionRecord::RedirectToPool { pool: id },
            rules: vec![
                rule(PartRecord::HostName, Comparison::EqualTo),
                rule(PartRecord::Header("X-A".to_owned()), Comparison::StartsWith),
            ],
            stamp: Stamp::default(),
            notes: Default::default(),
        };
        let record = HandlingRecord {
            allowed_cidrs: vec!["10.0.0.0/8".parse().unwrap()],
            client_requests_max: 5,
            policies: vec![policy],
            ..HandlingRecord::default()
        };
        let json = r#"{"allowed_cidrs":["10.0.0.0/8"],"client_requests_per_s_max":5,"policies":[{"id":"00000000-0000-0000-0000-000000000000","name":"","description":"","is_enabled":true,"action":{"redirect_to_pool":{"pool":"00000000-0000-0000-0000-000000000000"}},"rules":[{"id":"00000000-0000-0000-0000-000000000000","is_enabled":true,"part":"host_name","comparison":"equal_to","value":"a","is_inverted":false},{"id":"00000000-0000-0000-0000-000000000000","is_enabled":true,"part":{"header":"X-A"},"comparison":"starts_with","value":"a","is_inverted":false}],"stamp":{"created_unix_ms":0,"updated_unix_ms":0,"updated_by":""}}]}"#;
        assert_eq!(serde_json::to_string(&record).unwrap(), json);
        assert_eq!(serde_json::from_str::<HandlingRecord>(json).unwrap(), record);
        assert_eq!(serde_json::to_string(&HandlingRecord::default()).unwrap(), "{}");
        let persistence = PersistenceRecord::AppCookie { cookie: "SID".to_owned() };
        assert_eq!(serde_json::to_string(&persistence).unwrap(), r#"{"app_cookie":{"cookie":"SID"}}"#);
    }
}
