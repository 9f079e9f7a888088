//! Certificate selection by SNI.
//!
//! The order of precedence is exact name, wildcard, default certificate.

use std::{collections::HashMap, sync::Arc};

use rustls::{
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};

/// A listener's certificates, indexed by DNS name.
#[derive(Debug)]
pub(super) struct CertificateSelector<T> {
    by_host: HashMap<String, Vec<Arc<T>>>,
    /// Keyed by the domain after `*.`.
    by_domain: HashMap<String, Vec<Arc<T>>>,
    default: Option<Arc<T>>,
}

impl<T> CertificateSelector<T> {
    pub(super) fn new(default: Option<Arc<T>>) -> Self {
        Self { by_host: HashMap::new(), by_domain: HashMap::new(), default }
    }

    /// Registers `item` for `names`, which must be in lower case.
    pub(super) fn add(&mut self, names: &[String], item: &Arc<T>) {
        for name in names {
            let items = match name.strip_prefix("*.") {
                Some(domain) => self.by_domain.entry(domain.to_owned()),
                None => self.by_host.entry(name.clone()),
            };
            items.or_default().push(Arc::clone(item));
        }
    }

    /// The candidates for `host`, best match first.
    fn ranked(&self, host: Option<&str>) -> impl Iterator<Item = &Arc<T>> {
        let host = host.map(str::to_ascii_lowercase);
        let exact = host.as_ref().and_then(|host| self.by_host.get(host));
        // A wildcard matches exactly one label (RFC 6125 §6.4.3).
        let domain = host.as_ref().and_then(|host| host.split_once('.'));
        let wildcard = domain.and_then(|(_, domain)| self.by_domain.get(domain));
        exact.into_iter().chain(wildcard).flatten().chain(&self.default)
    }
}

impl ResolvesServerCert for CertificateSelector<CertifiedKey> {
    fn resolve(&self, client: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        // A host may have both an ECDSA certificate and an RSA one for old clients.
        let is_supported =
            |key: &&Arc<CertifiedKey>| key.key.choose_scheme(client.signature_schemes()).is_some();
        self.ranked(client.server_name()).find(is_supported).cloned()
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    use super::*;

    fn build_selector(items: &[&[&str]]) -> CertificateSelector<usize> {
        let mut selector = CertificateSelector::new(Some(Arc::new(usize::MAX)));
        for (number, names) in items.iter().enumerate() {
            let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
            selector.add(&names, &Arc::new(number));
        }
        selector
    }

    #[test]
    fn exact_name_precedes_wildcard_and_default() {
        let selector =
            build_selector(&[&["*.a.example"], &["www.a.example", "a.example"], &["www.a.example"]]);
        let ranked = |host| selector.ranked(host).map(|item| **item).collect::<Vec<_>>();
        assert_eq!(ranked(Some("WWW.a.example")), [1, 2, 0, usize::MAX]);
        assert_eq!(ranked(Some("api.a.example")), [0, usize::MAX]);
        assert_eq!(ranked(Some("a.example")), [1, usize::MAX]);
        for unknown_host in [Some("x.api.a.example"), Some("example"), Some("*.a.example.x"), None] {
            assert_eq!(ranked(unknown_host), [usize::MAX], "{unknown_host:?}");
        }
    }

    #[test]
    fn selection_matches_linear_search() {
        for seed in 0..500 {
            let mut random = StdRng::seed_from_u64(seed);
            let mut name = |allow_wildcard: bool| {
                let label = |random: &mut StdRng| ["a", "b", "c"][random.random_range(0..3)];
                let first =
                    if allow_wildcard && random.random_range(0..3) == 0 { "*" } else { label(&mut random) };
                let rest: Vec<_> = (0..random.random_range(1..3)).map(|_| label(&mut random)).collect();
                format!("{first}.{}", rest.join("."))
            };
            let names: Vec<String> = (0..6).map(|_| name(true)).collect();
            let host = name(false);
            let items: Vec<[&str; 1]> = names.iter().map(|name| [name.as_str()]).collect();
            let items: Vec<&[&str]> = items.iter().map(|names| &names[..]).collect();
            let wildcard = format!("*.{}", host.split_once('.').unwrap().1);
            let find = |target: &str| names.iter().position(|name| name == target);
            let expected = find(&host).or_else(|| find(&wildcard)).unwrap_or(usize::MAX);
            let selected = build_selector(&items).ranked(Some(&host)).next().map(|item| **item);
            assert_eq!(selected, Some(expected), "seed {seed}: {host} of {names:?}");
        }
    }
}
