//! Versions and ciphers of TLS, by the names that OpenSSL, HAProxy and Octavia have for them.

use std::sync::Arc;

use rustls::{
    CipherSuite, SupportedCipherSuite, SupportedProtocolVersion,
    crypto::{CryptoProvider, ring::default_provider},
    version::{TLS12, TLS13},
};

use crate::metadata::tls::{DialectRecord, TlsVersion};

/// All that there are, the first choice first.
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

/// What encrypts, as far as it is wanted. As in HAProxy, a list that names nothing of a version says nothing of it.
pub(super) fn provider(dialect: &DialectRecord) -> Arc<CryptoProvider> {
    let mut provider = default_provider();
    let is_wanted = |suite: &SupportedCipherSuite| {
        let name = CIPHERS.iter().find(|(_, known)| *known == suite.suite()).map(|(name, _)| *name);
        name.is_some_and(|name| dialect.ciphers.iter().any(|wanted| wanted == name))
    };
    for version in [&TLS12, &TLS13] {
        let suites = &mut provider.cipher_suites;
        if suites.iter().any(|suite| suite.version() == version && is_wanted(suite)) {
            suites.retain(|suite| suite.version() != version || is_wanted(suite));
        }
    }
    Arc::new(provider)
}

pub(super) fn versions(dialect: &DialectRecord) -> Vec<&'static SupportedProtocolVersion> {
    let is_spoken = |version| dialect.versions.is_empty() || dialect.versions.contains(&version);
    let all = [(TlsVersion::Tls13, &TLS13), (TlsVersion::Tls12, &TLS12)];
    all.into_iter().filter(|(version, _)| is_spoken(*version)).map(|(_, version)| version).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn left(ciphers: &[&str]) -> usize {
        let ciphers = ciphers.iter().map(|&name| name.to_owned()).collect();
        provider(&DialectRecord { versions: Vec::new(), ciphers }).cipher_suites.len()
    }

    #[test]
    fn list_is_for_the_versions_of_which_it_names_something() {
        assert_eq!(left(&[]), CIPHERS.len(), "there is a name for each");
        assert_eq!(left(&["TLS_AES_128_GCM_SHA256"]), 1 + 6);
        assert_eq!(left(&["ECDHE-RSA-AES128-GCM-SHA256", "ECDHE-ECDSA-AES128-GCM-SHA256"]), 3 + 2);
        assert_eq!(left(&["TLS_AES_128_GCM_SHA256", "ECDHE-RSA-AES128-GCM-SHA256"]), 2);
    }
}
