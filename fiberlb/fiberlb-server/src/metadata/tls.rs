//! Stored TLS settings for clients and members. Their field names must stay readable forever.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{
    handling::is_usual,
    protocols::PoolProtocol,
    records::{PoolRecord, ShownRecord},
};

/// Which TLS is spoken.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct DialectRecord {
    /// None: all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) versions: Vec<TlsVersion>,
    /// By OpenSSL's names; none: all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) ciphers: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum TlsVersion {
    #[serde(rename = "TLSv1.2")]
    Tls12,
    #[serde(rename = "TLSv1.3")]
    Tls13,
}

/// How clients speak TLS with a listener, beside the certificates that they see.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ClientTlsRecord {
    #[serde(skip_serializing_if = "is_usual")]
    pub(crate) dialect: DialectRecord,
    #[serde(skip_serializing_if = "is_usual")]
    pub(crate) authentication: Authentication,
    /// What certificates of clients are verified by.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ca: Option<Uuid>,
    /// What says which of them are revoked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) crl: Option<Uuid>,
    /// What members are told of them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) headers: Vec<CertificateHeader>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) hsts: Option<HstsRecord>,
    /// What they may choose from, as ALPN has it (RFC 7301); none: what is usual.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) alpn: Vec<String>,
}

/// Whether clients have to show certificates.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Authentication {
    #[default]
    None,
    Optional,
    Mandatory,
}

/// What a member can be told of a client's certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum CertificateHeader {
    Verify,
    HasCert,
    Dn,
    Cn,
    Issuer,
    Sha1,
    NotBefore,
    NotAfter,
}

/// For how long browsers use HTTPS alone, and where (RFC 6797).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HstsRecord {
    pub(crate) max_age_s: u32,
    pub(crate) includes_subdomains: bool,
    pub(crate) is_preloaded: bool,
}

/// How the members of a pool speak TLS.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct MemberTlsRecord {
    /// If not, they are spoken to in the clear.
    pub(crate) is_enabled: bool,
    #[serde(skip_serializing_if = "is_usual")]
    pub(crate) verification: Verification,
    /// What they are verified by; `None`: the CAs that the machine knows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ca: Option<Uuid>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) crl: Option<Uuid>,
    /// What they see that ask for a certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) certificate: Option<Uuid>,
    /// The host that they are asked for; `None`: none, and they prove their addresses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) server_name: Option<String>,
    #[serde(skip_serializing_if = "is_usual")]
    pub(crate) dialect: DialectRecord,
    /// What they may choose from, as ALPN has it; none: what is usual.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) alpn: Vec<String>,
}

/// What a member has to prove.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Verification {
    /// That a CA takes it for the host that was asked for.
    #[default]
    Full,
    /// That a CA knows it.
    Ca,
    /// Nothing.
    None,
}

/// What a listener or a pool needs a certificate for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Purpose {
    /// To show it.
    Proof,
    /// To verify others by it.
    Ca,
    /// To know what is revoked.
    Crl,
}

/// The certificates that something needs, and what for.
pub(crate) type Needs = BTreeSet<(Uuid, Purpose)>;

/// What others are verified by.
fn trusted(ca: Option<Uuid>, crl: Option<Uuid>) -> impl Iterator<Item = (Uuid, Purpose)> {
    let ca = ca.into_iter().map(|id| (id, Purpose::Ca));
    ca.chain(crl.into_iter().map(|id| (id, Purpose::Crl)))
}

impl CertificateHeader {
    pub(crate) const ALL: [Self; 8] = [
        Self::Verify,
        Self::HasCert,
        Self::Dn,
        Self::Cn,
        Self::Issuer,
        Self::Sha1,
        Self::NotBefore,
        Self::NotAfter,
    ];

    /// What members find it by: Octavia's name.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Verify => "X-SSL-Client-Verify",
            Self::HasCert => "X-SSL-Client-Has-Cert",
            Self::Dn => "X-SSL-Client-DN",
            Self::Cn => "X-SSL-Client-CN",
            Self::Issuer => "X-SSL-Issuer",
            Self::Sha1 => "X-SSL-Client-SHA1",
            Self::NotBefore => "X-SSL-Client-Not-Before",
            Self::NotAfter => "X-SSL-Client-Not-After",
        }
    }
}

impl ShownRecord {
    /// All certificates that the listener needs.
    pub(crate) fn needs(&self) -> Needs {
        self.all().map(|id| (id, Purpose::Proof)).chain(trusted(self.tls.ca, self.tls.crl)).collect()
    }
}

impl MemberTlsRecord {
    /// All certificates that the pool needs, now or once TLS is enabled.
    pub(crate) fn needs(&self) -> Needs {
        let own = self.certificate.into_iter().map(|id| (id, Purpose::Proof));
        own.chain(trusted(self.ca, self.crl)).collect()
    }
}

impl PoolRecord {
    /// Whether its members are spoken to by HTTP/2.
    pub(crate) fn speaks_http2(&self) -> bool {
        let is_chosen = self.tls.is_enabled && self.tls.alpn == ["h2"];
        self.protocol == PoolProtocol::H2 || (self.protocol == PoolProtocol::Http && is_chosen)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Who changes what is expected here makes records unreadable that were written before.
    #[test]
    fn tls_is_written_as_it_was_at_first() {
        let of_clients = ClientTlsRecord {
            dialect: DialectRecord { versions: vec![TlsVersion::Tls13], ciphers: Vec::new() },
            authentication: Authentication::Mandatory,
            ca: Some(Uuid::nil()),
            crl: None,
            headers: vec![CertificateHeader::HasCert, CertificateHeader::Cn],
            hsts: Some(HstsRecord { max_age_s: 5, includes_subdomains: true, is_preloaded: false }),
            alpn: vec!["http/1.1".to_owned()],
        };
        let written = r#"{"dialect":{"versions":["TLSv1.3"]},"authentication":"mandatory","ca":"00000000-0000-0000-0000-000000000000","headers":["has_cert","cn"],"hsts":{"max_age_s":5,"includes_subdomains":true,"is_preloaded":false},"alpn":["http/1.1"]}"#;
        assert_eq!(serde_json::to_string(&of_clients).unwrap(), written);
        assert_eq!(serde_json::from_str::<ClientTlsRecord>(written).unwrap(), of_clients);
        let of_members = MemberTlsRecord {
            is_enabled: true,
            verification: Verification::Ca,
            server_name: Some("a.example".to_owned()),
            ..MemberTlsRecord::default()
        };
        let written = r#"{"is_enabled":true,"verification":"ca","server_name":"a.example"}"#;
        assert_eq!(serde_json::to_string(&of_members).unwrap(), written);
        assert_eq!(serde_json::from_str::<MemberTlsRecord>(written).unwrap(), of_members);
    }
}
