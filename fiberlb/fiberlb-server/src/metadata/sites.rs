//! The stored record of a site. Its field names must stay readable forever.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{
    access::AccessRuleRecord,
    handling::{ActionRecord, PolicyRecord, is_default},
    records::ListenerRecord,
};
use crate::cidr::Cidr;

/// The description of a certificate that follows its site's names, and is deleted with its last site.
pub(crate) const SITE_CERTIFICATE: &str = "created with a site";

/// The name of the policy with which a site redirects all requests.
pub(crate) const REDIRECT_POLICY: &str = "site-redirect";

/// What a load balancer's HTTP and HTTPS listeners have in common. Each commit that changes it also writes it to
/// the listeners, from which the data plane reads it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SiteRecord {
    pub(crate) host_names: Vec<String>,
    /// `None` if the site has no HTTPS listener.
    pub(crate) certificate: Option<Uuid>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) access_rules: Vec<AccessRuleRecord>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) dns_names: Vec<DnsNameRecord>,
    /// `None` until they are first set. The listeners' settings stand for them meanwhile.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) settings: Option<SiteSettings>,
    /// Each listener has a copy with the same name, after its own policies.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) policies: Vec<PolicyRecord>,
}

impl SiteRecord {
    /// The URL prefix to which all requests are redirected.
    pub(crate) fn redirect_prefix(&self) -> Option<&str> {
        match &self.policies.iter().find(|policy| policy.name == REDIRECT_POLICY)?.action {
            ActionRecord::RedirectPrefix { prefix, .. } => Some(prefix),
            _ => None,
        }
    }
}

/// The forwarding settings and timeouts of a site, or of one listener.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SiteSettings {
    pub(crate) replaces_forwarded: bool,
    pub(crate) trusted_proxies: Vec<Cidr>,
    pub(crate) access_log: bool,
    pub(crate) compresses: bool,
    pub(crate) client_data_timeout_ms: u64,
    pub(crate) client_pause_timeout_ms: Option<u64>,
    pub(crate) member_connect_timeout_ms: u64,
    pub(crate) member_data_timeout_ms: u64,
    pub(crate) tunnel_timeout_ms: Option<u64>,
    pub(crate) body_bytes_max: u64,
}

/// Builds settings whose every field is `$choose` of that field in the sources.
macro_rules! per_field {
    ($choose:ident($($source:expr),+)) => {
        SiteSettings {
            replaces_forwarded: $choose($(&$source.replaces_forwarded),+),
            trusted_proxies: $choose($(&$source.trusted_proxies),+),
            access_log: $choose($(&$source.access_log),+),
            compresses: $choose($(&$source.compresses),+),
            client_data_timeout_ms: $choose($(&$source.client_data_timeout_ms),+),
            client_pause_timeout_ms: $choose($(&$source.client_pause_timeout_ms),+),
            member_connect_timeout_ms: $choose($(&$source.member_connect_timeout_ms),+),
            member_data_timeout_ms: $choose($(&$source.member_data_timeout_ms),+),
            tunnel_timeout_ms: $choose($(&$source.tunnel_timeout_ms),+),
            body_bytes_max: $choose($(&$source.body_bytes_max),+),
        }
    };
}

/// Returns `new` if `value` equals `old`, and otherwise `value`.
fn follow<T: PartialEq + Clone>(value: &T, old: &T, new: &T) -> T {
    if value == old { new.clone() } else { value.clone() }
}

/// Returns `value` if it equals `other`, and otherwise `fallback`.
fn agree<T: PartialEq + Clone>(value: &T, other: &T, fallback: &T) -> T {
    if value == other { value.clone() } else { fallback.clone() }
}

impl SiteSettings {
    pub(crate) fn of(listener: &ListenerRecord) -> Self {
        let handling = &listener.handling;
        Self {
            replaces_forwarded: handling.replaces_forwarded,
            trusted_proxies: handling.trusted_proxies.clone(),
            access_log: handling.access_log,
            compresses: handling.compresses,
            client_data_timeout_ms: listener.client_data_timeout_ms,
            client_pause_timeout_ms: handling.client_pause_timeout_ms,
            member_connect_timeout_ms: listener.member_connect_timeout_ms,
            member_data_timeout_ms: listener.member_data_timeout_ms,
            tunnel_timeout_ms: handling.tunnel_timeout_ms,
            body_bytes_max: handling.body_bytes_max,
        }
    }

    pub(crate) fn write_to(self, listener: &mut ListenerRecord) {
        listener.client_data_timeout_ms = self.client_data_timeout_ms;
        listener.member_connect_timeout_ms = self.member_connect_timeout_ms;
        listener.member_data_timeout_ms = self.member_data_timeout_ms;
        let handling = &mut listener.handling;
        handling.replaces_forwarded = self.replaces_forwarded;
        handling.trusted_proxies = if self.replaces_forwarded { self.trusted_proxies } else { Vec::new() };
        handling.access_log = self.access_log;
        handling.compresses = self.compresses;
        handling.client_pause_timeout_ms = self.client_pause_timeout_ms;
        handling.tunnel_timeout_ms = self.tunnel_timeout_ms;
        handling.body_bytes_max = self.body_bytes_max;
    }

    /// A listener's settings after a change of its site. Those that differed from the site's stay.
    pub(crate) fn following(&self, before: &Self, after: &Self) -> Self {
        per_field!(follow(self, before, after))
    }

    /// A site's settings, with each value that all its `listeners` have.
    pub(crate) fn with_common(&self, listeners: &[Self]) -> Self {
        let Some(first) = listeners.first() else { return self.clone() };
        listeners.iter().fold(first.clone(), |common, other| per_field!(agree(common, other, self)))
    }
}

/// A name that resolves to a site.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DnsNameRecord {
    /// Absolute, in lower case.
    pub(crate) name: String,
    /// A member gave the name, so it is published only in a zone of the project.
    pub(crate) is_restricted: bool,
}
