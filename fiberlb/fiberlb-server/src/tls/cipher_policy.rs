//! TLS versions and cipher suites, named as in OpenSSL, HAProxy and Octavia.

use std::sync::Arc;

use photon_runtime::https::crypto_provider;
use rustls::{
    CipherSuite, SupportedCipherSuite, SupportedProtocolVersion,
    crypto::CryptoProvider,
    version::{TLS12, TLS13},
};

use crate::metadata::tls::{TlsOptionsRecord, TlsVersion};

/// All supported cipher suites, in order of preference.
const CIPHERS: [(&str, CipherSuite); 9] = [
    ("TLS_AES_256_GCM_SHA384", CipherSuite::TLS13_AES_256_GCM_SHA384),
    ("TLS_AES_128_GCM_SHA256", CipherSuite::TLS13_AES_128_GCM_SHA256),
    ("TLS_CHACHA20_POLY1305_SHA256", CipherSuite::TLS13_CHACHA20_POLY1305_SHA256),
    ("ECDHE-ECDSA-AES256-GCM-SHA384", CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384),
    ("ECDHE-ECDSA-AES128-GCM-SHA256", CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256),
    ("ECDHE-ECDSA-CHACHA20-POLY1305", CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256),
    ("ECDHE-RSA-AES256-GCM-SHA384", CipherSuite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384),
    ("ECDHE-RSA-AES128-GCM-SHA256", CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256),
    ("ECDHE-RSA-CHACHA20-POLY1305", CipherSuite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256),
];

/// The names of all ciphers.
pub(crate) fn ciphers() -> impl Iterator<Item = &'static str> {
    CIPHERS.iter().map(|(name, _)| *name)
}

/// A crypto provider restricted to the configured ciphers. As in HAProxy, a TLS version with no cipher in the
/// list keeps its defaults.
pub(super) fn provider(policy: &TlsOptionsRecord) -> Arc<CryptoProvider> {
    let mut provider = crypto_provider();
    let is_configured = |suite: &SupportedCipherSuite| {
        let name = CIPHERS.iter().find(|(_, candidate)| *candidate == suite.suite()).map(|(name, _)| *name);
        name.is_some_and(|name| policy.ciphers.iter().any(|configured| configured == name))
    };
    for version in [&TLS12, &TLS13] {
        let suites = &mut provider.cipher_suites;
        if suites.iter().any(|suite| suite.version() == version && is_configured(suite)) {
            suites.retain(|suite| suite.version() != version || is_configured(suite));
        }
    }
    Arc::new(provider)
}

pub(super) fn versions(policy: &TlsOptionsRecord) -> Vec<&'static SupportedProtocolVersion> {
    let is_enabled = |version| policy.versions.is_empty() || policy.versions.contains(&version);
    let supported = [(TlsVersion::Tls13, &TLS13), (TlsVersion::Tls12, &TLS12)];
    supported.into_iter().filter(|(version, _)| is_enabled(*version)).map(|(_, version)| version).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn suite_count(ciphers: &[&str]) -> usize {
        let ciphers = ciphers.iter().map(|&name| name.to_owned()).collect();
        provider(&TlsOptionsRecord { versions: Vec::new(), ciphers }).cipher_suites.len()
    }

    #[test]
    fn cipher_list_restricts_only_versions_it_names() {
        assert_eq!(suite_count(&[]), CIPHERS.len(), "every default suite has a name");
        assert_eq!(suite_count(&["TLS_AES_128_GCM_SHA256"]), 1 + 6);
        assert_eq!(suite_count(&["ECDHE-RSA-AES128-GCM-SHA256", "ECDHE-ECDSA-AES128-GCM-SHA256"]), 3 + 2);
        assert_eq!(suite_count(&["TLS_AES_128_GCM_SHA256", "ECDHE-RSA-AES128-GCM-SHA256"]), 2);
    }
}
