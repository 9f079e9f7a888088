//! Stored records of ACME certificates (RFC 8555). Their field names must stay readable forever.
//!
//! The order's state is part of the certificate's record. A compare-and-swap on that record claims the order,
//! every node sees the challenges to serve, and deleting the certificate leaves nothing behind.

use std::collections::{BTreeMap, BTreeSet};

use metadata_store::Entity;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::handling::is_default;

/// The requested hosts and the order state of an ACME certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct AcmeRecord {
    /// The hosts to certify, in lower case.
    pub(crate) hosts: Vec<String>,
    /// A project member requested DNS-01, so each order checks that the project still controls the zones.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) is_restricted: bool,
    /// True while the certificate is self-signed because the CA has not issued one yet.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) is_placeholder: bool,
    /// When the next order is due: the first one, a retry or a renewal.
    pub(crate) due_unix_ms: u64,
    /// The earliest retry time that the CA allows. User changes do not reset it.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) barred_until_unix_ms: u64,
    /// The number of consecutive failed orders.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) failures: u32,
    /// A message for users that explains why no new certificate was issued.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) failure: String,
    /// The claim of the process that is running the order.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) claim: Option<ClaimRecord>,
    /// The order in progress at the CA. The next claim holder resumes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) order: Option<OrderRecord>,
}

impl AcmeRecord {
    /// Whether the hosts are validated by DNS-01, as wildcards must be.
    pub(crate) fn uses_dns(&self) -> bool {
        self.hosts.iter().any(|host| host.starts_with('*'))
    }
}

/// A lease that lets one process at a time order a certificate. It expires if the process dies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClaimRecord {
    /// An id that is unique to each attempt.
    pub(crate) by: Uuid,
    pub(crate) until_unix_ms: u64,
}

/// An order at a CA.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct OrderRecord {
    /// The CA's directory URL.
    pub(crate) directory: String,
    pub(crate) url: String,
    /// The new certificate's private key, sealed in the same way as the current one.
    pub(crate) sealed_key: String,
    /// The listeners that serve the challenges. All belong to the certificate's project.
    pub(crate) listeners: BTreeSet<Uuid>,
    /// The challenge response for each host: the SHA-256 of the key authorization (RFC 8737 §3), in
    /// base64url. It is not secret.
    pub(crate) answers: BTreeMap<String, String>,
    /// Domains and values of the DNS-01 records that may have been published.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) dns_challenges: BTreeSet<(String, String)>,
}

/// A project's ACME account keys. Each project has its own account at each CA.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AcmeAccounts {
    /// The sealed keys, by the CA's directory URL.
    pub(crate) sealed_keys: BTreeMap<String, String>,
}

impl Entity for AcmeAccounts {
    const KIND: &'static str = "AcmeAccounts";
    const SCHEMA: u32 = 1;
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Changing these expectations would make existing records unreadable.
    #[test]
    fn stored_format_is_stable() {
        let record = AcmeRecord {
            hosts: vec!["a.example".to_owned()],
            is_restricted: false,
            is_placeholder: true,
            due_unix_ms: 1,
            barred_until_unix_ms: 2,
            failures: 3,
            failure: "no".to_owned(),
            claim: Some(ClaimRecord { by: Uuid::nil(), until_unix_ms: 4 }),
            order: Some(OrderRecord {
                directory: "https://ca.example/d".to_owned(),
                url: "https://ca.example/o/1".to_owned(),
                sealed_key: "k".to_owned(),
                listeners: [Uuid::nil()].into(),
                answers: [("a.example".to_owned(), "x".to_owned())].into(),
                dns_challenges: BTreeSet::new(),
            }),
        };
        let json = r#"{"hosts":["a.example"],"is_placeholder":true,"due_unix_ms":1,"barred_until_unix_ms":2,"failures":3,"failure":"no","claim":{"by":"00000000-0000-0000-0000-000000000000","until_unix_ms":4},"order":{"directory":"https://ca.example/d","url":"https://ca.example/o/1","sealed_key":"k","listeners":["00000000-0000-0000-0000-000000000000"],"answers":{"a.example":"x"}}}"#;
        assert_eq!(serde_json::to_string(&record).unwrap(), json);
        assert_eq!(serde_json::from_str::<AcmeRecord>(json).unwrap(), record);
        let default_json = serde_json::to_string(&AcmeRecord::default()).unwrap();
        assert_eq!(default_json, r#"{"hosts":[],"due_unix_ms":0}"#);
    }
}
