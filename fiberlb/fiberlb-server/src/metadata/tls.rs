//! Stored TLS settings for clients and members. Their field names must stay readable forever.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{
    handling::is_default,
    protocols::PoolProtocol,
    records::{ListenerTlsRecord, PoolRecord},
};

/// The permitted TLS versions and cipher suites.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct TlsOptionsRecord {
    /// An empty list allows all supported versions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) versions: Vec<TlsVersion>,
    /// OpenSSL cipher names. An empty list allows all supported ciphers.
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

/// A listener's TLS settings, other than its server certificates.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ClientTlsRecord {
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) dialect: TlsOptionsRecord,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) authentication: Authentication,
    /// The CA that verifies client certificates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ca: Option<Uuid>,
    /// The revocation list for client certificates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) crl: Option<Uuid>,
    /// The client certificate headers to send to members.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) headers: Vec<CertificateHeader>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) hsts: Option<HstsRecord>,
    /// The ALPN protocols offered to clients (RFC 7301). An empty list means the defaults.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) alpn: Vec<String>,
}

/// Whether clients must present a certificate.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Authentication {
    #[default]
    None,
    Optional,
    Mandatory,
}

/// A header that describes the client's certificate to a member.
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

/// HTTP Strict Transport Security settings (RFC 6797).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HstsRecord {
    pub(crate) max_age_s: u32,
    pub(crate) includes_subdomains: bool,
    pub(crate) is_preloaded: bool,
}

/// The TLS settings for connections to a pool's members.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct MemberTlsRecord {
    /// If false, connections to members are plaintext.
    pub(crate) is_enabled: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) verification: Verification,
    /// The CA that verifies members. `None` means the node's system CAs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ca: Option<Uuid>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) crl: Option<Uuid>,
    /// The client certificate presented to members that request one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) certificate: Option<Uuid>,
    /// The name to send as SNI. If `None`, no name is sent and certificates are verified against the member's
    /// address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) server_name: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) dialect: TlsOptionsRecord,
    /// The ALPN protocols offered to members. An empty list means the defaults.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) alpn: Vec<String>,
}

/// How a member's certificate is verified.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Verification {
    /// Verifies the chain and the host name.
    #[default]
    Full,
    /// Verifies only the chain.
    Ca,
    /// Accepts any certificate.
    None,
}

/// The purpose for which a listener or pool references a certificate record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Purpose {
    /// To present to peers, which requires the private key.
    Identity,
    /// To verify peers.
    Ca,
    /// To check for revoked certificates.
    Crl,
}

/// The certificate records that a resource references, each with its purpose.
pub(crate) type CertificateRefs = BTreeSet<(Uuid, Purpose)>;

/// Returns the references used to verify peers.
fn trust_refs(ca: Option<Uuid>, crl: Option<Uuid>) -> impl Iterator<Item = (Uuid, Purpose)> {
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

    /// Returns the header's name, as defined by Octavia.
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

impl ListenerTlsRecord {
    /// Returns all certificate records that the listener references.
    pub(crate) fn certificate_refs(&self) -> CertificateRefs {
        self.all().map(|id| (id, Purpose::Identity)).chain(trust_refs(self.tls.ca, self.tls.crl)).collect()
    }
}

impl MemberTlsRecord {
    /// Returns all certificate records that the pool references, even while TLS is disabled.
    pub(crate) fn certificate_refs(&self) -> CertificateRefs {
        let identity = self.certificate.into_iter().map(|id| (id, Purpose::Identity));
        identity.chain(trust_refs(self.ca, self.crl)).collect()
    }
}

impl PoolRecord {
    /// True if connections to members use HTTP/2.
    pub(crate) fn uses_http2(&self) -> bool {
        let is_alpn_h2_only = self.tls.is_enabled && self.tls.alpn == ["h2"];
        self.protocol == PoolProtocol::H2 || (self.protocol == PoolProtocol::Http && is_alpn_h2_only)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Changing these expectations would make existing records unreadable.
    #[test]
    fn stored_format_is_stable() {
        let client_tls = ClientTlsRecord {
            dialect: TlsOptionsRecord { versions: vec![TlsVersion::Tls13], ciphers: Vec::new() },
            authentication: Authentication::Mandatory,
            ca: Some(Uuid::nil()),
            crl: None,
            headers: vec![CertificateHeader::HasCert, CertificateHeader::Cn],
            hsts: Some(HstsRecord { max_age_s: 5, includes_subdomains: true, is_preloaded: false }),
            alpn: vec!["http/1.1".to_owned()],
        };
        let json = r#"{"dialect":{"versions":["TLSv1.3"]},"authentication":"mandatory","ca":"00000000-0000-0000-0000-000000000000","headers":["has_cert","cn"],"hsts":{"max_age_s":5,"includes_subdomains":true,"is_preloaded":false},"alpn":["http/1.1"]}"#;
        assert_eq!(serde_json::to_string(&client_tls).unwrap(), json);
        assert_eq!(serde_json::from_str::<ClientTlsRecord>(json).unwrap(), client_tls);
        let member_tls = MemberTlsRecord {
            is_enabled: true,
            verification: Verification::Ca,
            server_name: Some("a.example".to_owned()),
            ..MemberTlsRecord::default()
        };
        let json = r#"{"is_enabled":true,"verification":"ca","server_name":"a.example"}"#;
        assert_eq!(serde_json::to_string(&member_tls).unwrap(), json);
        assert_eq!(serde_json::from_str::<MemberTlsRecord>(json).unwrap(), member_tls);
    }
}
