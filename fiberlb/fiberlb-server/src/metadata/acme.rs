//! Stored records of ACME certificates (RFC 8555). Their field names must stay readable forever.
//!
//! The order's state is part of the certificate's record. A compare-and-swap on that record claims the order,
//! every node sees the challenges to serve, and deleting the certificate leaves nothing behind.

use std::collections::{BTreeMap, BTreeSet};

use fiberlb_proto::v1::AcmeChallenge;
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
    /// An operator requested the certificate, so a fallback to DNS-01 may use any zone.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) is_by_operator: bool,
    /// The requested challenge type. `None`: any that is possible.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) challenge: Option<Challenge>,
    /// The domain that gets the DNS-01 records of all hosts. Empty: each host gets its own.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) dns_alias: String,
    /// The directory URL of the CA that issued the current certificate. Empty if an earlier release ordered it.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) issuer: String,
    /// The challenge type of the last successful order.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) solved_by: Option<Challenge>,
    /// True until the CA has issued the first certificate. A self-signed or a borrowed one stands in for it.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) is_placeholder: bool,
    /// The placeholder is a copy of the working certificate that this one succeeds on a listener.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) is_borrowed: bool,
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

/// How a CA validates a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Challenge {
    TlsAlpn,
    Http,
    Dns,
}

impl Challenge {
    pub(crate) fn to_proto(challenge: Option<Self>) -> AcmeChallenge {
        match challenge {
            None => AcmeChallenge::Unspecified,
            Some(Self::TlsAlpn) => AcmeChallenge::TlsAlpn01,
            Some(Self::Http) => AcmeChallenge::Http01,
            Some(Self::Dns) => AcmeChallenge::Dns01,
        }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::TlsAlpn => "TLS-ALPN-01",
            Self::Http => "HTTP-01",
            Self::Dns => "DNS-01",
        }
    }
}

impl AcmeRecord {
    /// Whether the hosts must be validated by DNS-01.
    pub(crate) fn uses_dns(&self) -> bool {
        self.challenge == Some(Challenge::Dns) || self.hosts.iter().any(|host| host.starts_with('*'))
    }

    /// Whether clients get a certificate that they cannot trust.
    pub(crate) fn is_self_signed(&self) -> bool {
        self.is_placeholder && !self.is_borrowed
    }

    /// The hosts to order. Let's Encrypt refuses a name together with a wildcard that covers it.
    pub(crate) fn ordered_hosts(&self) -> Vec<String> {
        let is_covered = |host: &&String| {
            let wildcard = host.split_once('.').map(|(_, parent)| format!("*.{parent}"));
            wildcard.is_some_and(|wildcard| wildcard != **host && self.hosts.contains(&wildcard))
        };
        self.hosts.iter().filter(|host| !is_covered(host)).cloned().collect()
    }

    /// The domain whose `_acme-challenge` record validates `host`.
    pub(crate) fn dns_domain<'a>(&'a self, host: &'a str) -> &'a str {
        if self.dns_alias.is_empty() { host } else { &self.dns_alias }
    }

    /// The domains that get DNS-01 records.
    pub(crate) fn dns_domains(&self) -> BTreeSet<&str> {
        self.hosts.iter().map(|host| self.dns_domain(host)).collect()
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
    /// The HTTP-01 response for each host: the token, a dot and the account key's thumbprint (RFC 8555 §8.3).
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) http_answers: BTreeMap<String, String>,
    /// `None` if an earlier release placed the order.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) challenge: Option<Challenge>,
}

/// The CA that an operator has chosen through the API.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct AcmeCaRecord {
    pub(crate) directory: String,
    pub(crate) contact: Option<String>,
    /// Root certificates in PEM. Empty: the system's trust store.
    pub(crate) roots: String,
    /// Whether it has replaced another CA, which then issued the certificates whose issuer is unknown.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) is_replacement: bool,
}

impl Entity for AcmeCaRecord {
    const KIND: &'static str = "AcmeCa";
    const SCHEMA: u32 = 1;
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
                ..OrderRecord::default()
            }),
            ..AcmeRecord::default()
        };
        let json = r#"{"hosts":["a.example"],"is_placeholder":true,"due_unix_ms":1,"barred_until_unix_ms":2,"failures":3,"failure":"no","claim":{"by":"00000000-0000-0000-0000-000000000000","until_unix_ms":4},"order":{"directory":"https://ca.example/d","url":"https://ca.example/o/1","sealed_key":"k","listeners":["00000000-0000-0000-0000-000000000000"],"answers":{"a.example":"x"}}}"#;
        assert_eq!(serde_json::to_string(&record).unwrap(), json);
        assert_eq!(serde_json::from_str::<AcmeRecord>(json).unwrap(), record);
        let default_json = serde_json::to_string(&AcmeRecord::default()).unwrap();
        assert_eq!(default_json, r#"{"hosts":[],"due_unix_ms":0}"#);
    }
}
