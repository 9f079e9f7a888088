//! Protobuf conversions of TLS settings.

use fiberlb_proto::v1;
use uuid::Uuid;

use crate::{
    metadata::tls::{
        Authentication, CertificateHeader, ClientTlsRecord, MemberTlsRecord, TlsOptionsRecord, TlsVersion,
        Verification,
    },
    tls::{ALPN, ciphers},
};

fn id_or_empty(id: Option<Uuid>) -> String {
    id.map(|id| id.to_string()).unwrap_or_default()
}

/// Returns the configured TLS versions and ciphers. An empty list expands to all supported ones.
fn versions_and_ciphers(options: TlsOptionsRecord) -> (Vec<String>, String) {
    let versions = match &options.versions[..] {
        [] => &[TlsVersion::Tls13, TlsVersion::Tls12][..],
        versions => versions,
    };
    let name = |version: &TlsVersion| match version {
        TlsVersion::Tls12 => "TLSv1.2".to_owned(),
        TlsVersion::Tls13 => "TLSv1.3".to_owned(),
    };
    let versions = versions.iter().map(name).collect();
    match options.ciphers.is_empty() {
        true => (versions, ciphers().collect::<Vec<_>>().join(":")),
        false => (versions, options.ciphers.join(":")),
    }
}

pub(super) fn listener_tls(record: ClientTlsRecord) -> v1::ListenerTls {
    let authentication = match record.authentication {
        Authentication::None => v1::ClientAuthentication::None,
        Authentication::Optional => v1::ClientAuthentication::Optional,
        Authentication::Mandatory => v1::ClientAuthentication::Mandatory,
    };
    let (tls_versions, tls_ciphers) = versions_and_ciphers(record.dialect);
    let name = |header: &CertificateHeader| header.name().to_owned();
    v1::ListenerTls {
        client_authentication: authentication.into(),
        client_ca_id: id_or_empty(record.ca),
        client_crl_id: id_or_empty(record.crl),
        client_certificate_headers: record.headers.iter().map(name).collect(),
        tls_versions,
        tls_ciphers,
        hsts_max_age_s: record.hsts.map(|hsts| hsts.max_age_s),
        hsts_include_subdomains: record.hsts.is_some_and(|hsts| hsts.includes_subdomains),
        hsts_preload: record.hsts.is_some_and(|hsts| hsts.is_preloaded),
        alpn_protocols: match record.alpn.is_empty() {
            true => ALPN.map(str::to_owned).to_vec(),
            false => record.alpn,
        },
    }
}

pub(super) fn pool_tls(record: MemberTlsRecord) -> v1::PoolTls {
    let verification = match record.verification {
        Verification::Full => v1::TlsVerification::Full,
        Verification::Ca => v1::TlsVerification::Ca,
        Verification::None => v1::TlsVerification::None,
    };
    let (tls_versions, tls_ciphers) = versions_and_ciphers(record.dialect);
    v1::PoolTls {
        tls_enabled: record.is_enabled,
        tls_verification: verification.into(),
        tls_ca_id: id_or_empty(record.ca),
        tls_crl_id: id_or_empty(record.crl),
        tls_certificate_id: id_or_empty(record.certificate),
        tls_server_name: record.server_name.unwrap_or_default(),
        tls_versions,
        tls_ciphers,
        alpn_protocols: record.alpn,
    }
}
