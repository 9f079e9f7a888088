//! Renders TLS settings of listeners and pools.

use fiberlb_proto::v1::{Listener, PoolTls};
use serde_json::{Value, json};

use super::{
    super::{enums::AUTHENTICATION, secrets::reference},
    list_or_null, string_or_null,
};

/// Returns a certificate's reference URL, or null if `id` is empty.
fn reference_or_null(address: &str, id: &str) -> Value {
    if id.is_empty() { Value::Null } else { reference(address, id).into() }
}

pub(super) fn listener(proto: &Listener, address: &str) -> Value {
    let sni_references = proto.sni_certificate_ids.iter().map(|id| reference(address, id));
    let tls = proto.tls.clone().unwrap_or_default();
    // A listener without TLS has no client authentication setting, so report `NONE`.
    let authentication =
        if proto.tls.is_some() { AUTHENTICATION.name(tls.client_authentication) } else { "NONE" };
    json!({
        "default_tls_container_ref": reference_or_null(address, &proto.default_certificate_id),
        "sni_container_refs": sni_references.collect::<Vec<_>>(),
        "client_authentication": authentication,
        "client_ca_tls_container_ref": reference_or_null(address, &tls.client_ca_id),
        "client_crl_container_ref": reference_or_null(address, &tls.client_crl_id),
        "tls_ciphers": string_or_null(&tls.tls_ciphers),
        "tls_versions": list_or_null(&tls.tls_versions),
        "alpn_protocols": list_or_null(&tls.alpn_protocols),
        "hsts_max_age": tls.hsts_max_age_s,
        "hsts_include_subdomains": tls.hsts_include_subdomains,
        "hsts_preload": tls.hsts_preload,
    })
}

pub(super) fn pool(tls: &PoolTls, address: &str) -> Value {
    // Ciphers and versions are null while TLS is disabled.
    let is_enabled = tls.tls_enabled;
    json!({
        "tls_enabled": is_enabled,
        "tls_container_ref": reference_or_null(address, &tls.tls_certificate_id),
        "ca_tls_container_ref": reference_or_null(address, &tls.tls_ca_id),
        "crl_container_ref": reference_or_null(address, &tls.tls_crl_id),
        "tls_ciphers": is_enabled.then(|| string_or_null(&tls.tls_ciphers)),
        "tls_versions": is_enabled.then(|| list_or_null(&tls.tls_versions)),
        "alpn_protocols": list_or_null(&tls.alpn_protocols),
    })
}
