//! Renders TLS settings of listeners and pools.

use fiberlb_proto::v1::{Listener, PoolTls};
use serde_json::{Value, json};

use super::{
    super::{enums::AUTHENTICATION, secrets::reference},
    said, some,
};

/// What clients call a certificate; null if there is none.
fn referred(address: &str, id: &str) -> Value {
    if id.is_empty() { Value::Null } else { reference(address, id).into() }
}

pub(super) fn listener(shown: &Listener, address: &str) -> Value {
    let by_host = shown.sni_certificate_ids.iter().map(|id| reference(address, id));
    let tls = shown.tls.clone().unwrap_or_default();
    // A listener without TLS does not say that nobody is asked for anything.
    let authentication =
        if shown.tls.is_some() { AUTHENTICATION.show(tls.client_authentication) } else { "NONE" };
    json!({
        "default_tls_container_ref": referred(address, &shown.default_certificate_id),
        "sni_container_refs": by_host.collect::<Vec<_>>(),
        "client_authentication": authentication,
        "client_ca_tls_container_ref": referred(address, &tls.client_ca_id),
        "client_crl_container_ref": referred(address, &tls.client_crl_id),
        "tls_ciphers": said(&tls.tls_ciphers),
        "tls_versions": some(&tls.tls_versions),
        "alpn_protocols": some(&tls.alpn_protocols),
        "hsts_max_age": tls.hsts_max_age_s,
        "hsts_include_subdomains": tls.hsts_include_subdomains,
        "hsts_preload": tls.hsts_preload,
    })
}

pub(super) fn pool(tls: &PoolTls, address: &str) -> Value {
    // Without TLS, it says nothing what could be spoken.
    let is_on = tls.tls_enabled;
    json!({
        "tls_enabled": is_on,
        "tls_container_ref": referred(address, &tls.tls_certificate_id),
        "ca_tls_container_ref": referred(address, &tls.tls_ca_id),
        "crl_container_ref": referred(address, &tls.tls_crl_id),
        "tls_ciphers": is_on.then(|| said(&tls.tls_ciphers)),
        "tls_versions": is_on.then(|| some(&tls.tls_versions)),
        "alpn_protocols": some(&tls.alpn_protocols),
    })
}
