//! Parses TLS settings of listeners and pools.

use fiberlb_proto::v1::{
    AlpnProtocols, HeaderNames, ListenerTlsSpec, PoolTlsSpec, TlsVerification, TlsVersions,
};
use serde_json::Value;

use super::{super::enums::AUTHENTICATION, Fault, Fields, certificate_id};

/// The id of the certificate that a field refers to.
fn reference(fields: &mut Fields, name: &str) -> Result<Option<String>, Fault> {
    fields.text(name)?.map(|reference| certificate_id(name, &reference)).transpose()
}

fn versions(fields: &mut Fields) -> Result<Option<TlsVersions>, Fault> {
    Ok(fields.texts("tls_versions")?.map(|versions| TlsVersions { versions }))
}

/// Parses a listener's TLS settings, including client authentication and HSTS. `headers` names the client
/// certificate headers to send to members.
pub(super) fn listener(fields: &mut Fields, headers: Option<Vec<String>>) -> Result<ListenerTlsSpec, Fault> {
    let authentication = fields.non_empty_text("client_authentication")?;
    let hsts_max_age_s = match fields.take("hsts_max_age") {
        None => None,
        Some(Value::Null) => Some(-1),
        Some(age) => {
            fields.set("hsts_max_age", age);
            fields.number("hsts_max_age", 0)?
        }
    };
    Ok(ListenerTlsSpec {
        client_authentication: authentication
            .map(|name| AUTHENTICATION.parse(&name))
            .transpose()?
            .unwrap_or_default(),
        client_ca: reference(fields, "client_ca_tls_container_ref")?,
        client_crl: reference(fields, "client_crl_container_ref")?,
        client_certificate_headers: headers.map(|names| HeaderNames { names }),
        tls_versions: versions(fields)?,
        tls_ciphers: fields.text("tls_ciphers")?,
        hsts_max_age_s,
        hsts_include_subdomains: fields.flag("hsts_include_subdomains")?,
        hsts_preload: fields.flag("hsts_preload")?,
        alpn_protocols: fields.texts("alpn_protocols")?.map(|protocols| AlpnProtocols { protocols }),
    })
}

/// Parses the TLS settings for connections to members. As in Octavia, member certificates are verified
/// against the CA, or not at all if no CA is set.
pub(super) fn pool(fields: &mut Fields, is_new: bool) -> Result<PoolTlsSpec, Fault> {
    let tls_ca = reference(fields, "ca_tls_container_ref")?;
    let verification = match tls_ca.as_deref() {
        None if !is_new => TlsVerification::Unspecified,
        None | Some("") => TlsVerification::None,
        Some(_) => TlsVerification::Ca,
    };
    Ok(PoolTlsSpec {
        tls_enabled: fields.flag("tls_enabled")?,
        tls_verification: verification.into(),
        tls_ca,
        tls_crl: reference(fields, "crl_container_ref")?,
        tls_certificate: reference(fields, "tls_container_ref")?,
        tls_server_name: None,
        tls_versions: versions(fields)?,
        tls_ciphers: fields.text("tls_ciphers")?,
        alpn_protocols: fields.texts("alpn_protocols")?.map(|protocols| AlpnProtocols { protocols }),
    })
}
