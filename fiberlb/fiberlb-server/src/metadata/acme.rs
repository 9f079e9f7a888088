//! Stored records of ACME certificates (RFC 8555). Their field names must stay readable forever.
//!
//! All of it is in the certificate's own record: so whoever wins a compare-and-swap there has the order, every machine sees what it has to
//! answer the CA, and nothing is left behind by a certificate that is deleted.

use std::collections::{BTreeMap, BTreeSet};

use metadata_store::Entity;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::handling::is_usual;

/// What a CA is asked for, and how far that is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct AcmeRecord {
    /// The hosts that the certificate is to be for, in lower case.
    pub(crate) hosts: Vec<String>,
    /// A project member asked for DNS-01, so each order checks that the project still controls the zones.
    #[serde(skip_serializing_if = "is_usual")]
    pub(crate) is_restricted: bool,
    /// Nobody but us has signed the certificate that is shown, as none of the CA's was there yet.
    #[serde(skip_serializing_if = "is_usual")]
    pub(crate) is_placeholder: bool,
    /// From then on, it may be ordered: for the first time, once more after a failure, or to renew it.
    pub(crate) due_unix_ms: u64,
    /// The CA does not want to be asked before, whatever people do.
    #[serde(skip_serializing_if = "is_usual")]
    pub(crate) barred_until_unix_ms: u64,
    /// Orders in a row that have failed.
    #[serde(skip_serializing_if = "is_usual")]
    pub(crate) failures: u32,
    /// Why there is no new certificate, for people.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) failure: String,
    /// Who orders it at the moment.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) claim: Option<ClaimRecord>,
    /// What the CA has begun with. Whoever comes next goes on with it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) order: Option<OrderRecord>,
}

impl AcmeRecord {
    /// Whether the hosts are validated by DNS-01, as wildcards must be.
    pub(crate) fn uses_dns(&self) -> bool {
        self.hosts.iter().any(|host| host.starts_with('*'))
    }
}

/// One process at a time orders a certificate. If it dies, its claim ends by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClaimRecord {
    /// New for each attempt.
    pub(crate) by: Uuid,
    pub(crate) until_unix_ms: u64,
}

/// An order at a CA.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct OrderRecord {
    /// The CA, by its directory.
    pub(crate) directory: String,
    pub(crate) url: String,
    /// The private key of the certificate that comes, sealed as that of the one that there is.
    pub(crate) sealed_key: String,
    /// Who answers the CA. All of them belong to the project of the certificate.
    pub(crate) listeners: BTreeSet<Uuid>,
    /// What they answer, by hosts: the SHA-256 of the key authorization (RFC 8737 §3), in base64url. It is no secret.
    pub(crate) answers: BTreeMap<String, String>,
    /// Domains and values of the DNS-01 records that may have been published.
    #[serde(skip_serializing_if = "is_usual")]
    pub(crate) dns_challenges: BTreeSet<(String, String)>,
}

/// By which keys CAs know a project, which has an account of its own at each of them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AcmeAccounts {
    /// Sealed, by the CAs' directories.
    pub(crate) sealed_keys: BTreeMap<String, String>,
}

impl Entity for AcmeAccounts {
    const KIND: &'static str = "AcmeAccounts";
    const SCHEMA: u32 = 1;
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Who changes what is expected here makes records unreadable that were written before.
    #[test]
    fn orders_are_written_as_they_were_at_first() {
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
        let written = r#"{"hosts":["a.example"],"is_placeholder":true,"due_unix_ms":1,"barred_until_unix_ms":2,"failures":3,"failure":"no","claim":{"by":"00000000-0000-0000-0000-000000000000","until_unix_ms":4},"order":{"directory":"https://ca.example/d","url":"https://ca.example/o/1","sealed_key":"k","listeners":["00000000-0000-0000-0000-000000000000"],"answers":{"a.example":"x"}}}"#;
        assert_eq!(serde_json::to_string(&record).unwrap(), written);
        assert_eq!(serde_json::from_str::<AcmeRecord>(written).unwrap(), record);
        let usual = serde_json::to_string(&AcmeRecord::default()).unwrap();
        assert_eq!(usual, r#"{"hosts":[],"due_unix_ms":0}"#);
    }
}
