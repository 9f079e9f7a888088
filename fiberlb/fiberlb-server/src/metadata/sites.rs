//! The stored record of a site. Its field names must stay readable forever.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{access::AccessRuleRecord, handling::is_default};

/// The description of a certificate that follows its site's names, and is deleted with its last site.
pub(crate) const SITE_CERTIFICATE: &str = "created with a site";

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
}

/// A name that resolves to a site.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DnsNameRecord {
    /// Absolute, in lower case.
    pub(crate) name: String,
    /// A member gave the name, so it is published only in a zone of the project.
    pub(crate) is_restricted: bool,
}
