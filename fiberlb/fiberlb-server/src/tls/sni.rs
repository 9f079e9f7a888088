//! Certificate selection by SNI.
//!
//! Which certificate a client sees: the one for just this host, then one for all of its domain, then the default one.

use std::{collections::HashMap, sync::Arc};

use rustls::{
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};

/// What there is to choose from.
#[derive(Debug)]
pub(super) struct CertificateSelector<T> {
    by_host: HashMap<String, Vec<Arc<T>>>,
    /// By what stands behind `*.`.
    by_domain: HashMap<String, Vec<Arc<T>>>,
    default: Option<Arc<T>>,
}

impl<T> CertificateSelector<T> {
    pub(super) fn new(default: Option<Arc<T>>) -> Self {
        Self { by_host: HashMap::new(), by_domain: HashMap::new(), default }
    }

    /// Adds what is for these names, which are in lower case.
    pub(super) fn add(&mut self, names: &[String], item: &Arc<T>) {
        for name in names {
            let items = match name.strip_prefix("*.") {
                Some(domain) => self.by_domain.entry(domain.to_owned()),
                None => self.by_host.entry(name.clone()),
            };
            items.or_default().push(Arc::clone(item));
        }
    }

    /// All that would do for a client, the best first.
    fn ranked(&self, host: Option<&str>) -> impl Iterator<Item = &Arc<T>> {
        let host = host.map(str::to_ascii_lowercase);
        let own = host.as_ref().and_then(|host| self.by_host.get(host));
        // A star stands for one label (RFC 6125 §6.4.3).
        let domain = host.as_ref().and_then(|host| host.split_once('.'));
        let of_domain = domain.and_then(|(_, domain)| self.by_domain.get(domain));
        own.into_iter().chain(of_domain).flatten().chain(&self.default)
    }
}

impl ResolvesServerCert for CertificateSelector<CertifiedKey> {
    fn resolve(&self, client: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        // A host may have one certificate with an elliptic curve, and one with RSA for old clients.
        let can_read = |key: &&Arc<CertifiedKey>| key.key.choose_scheme(client.signature_schemes()).is_some();
        self.ranked(client.server_name()).find(can_read).cloned()
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    use super::*;

    fn choice(items: &[&[&str]]) -> CertificateSelector<usize> {
        let mut choice = CertificateSelector::new(Some(Arc::new(usize::MAX)));
        for (number, names) in items.iter().enumerate() {
            let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
            choice.add(&names, &Arc::new(number));
        }
        choice
    }

    #[test]
    fn own_name_comes_before_the_domain_and_that_before_the_default() {
        let choice = choice(&[&["*.a.example"], &["www.a.example", "a.example"], &["www.a.example"]]);
        let ranked = |host| choice.ranked(host).map(|item| **item).collect::<Vec<_>>();
        assert_eq!(ranked(Some("WWW.a.example")), [1, 2, 0, usize::MAX]);
        assert_eq!(ranked(Some("api.a.example")), [0, usize::MAX]);
        assert_eq!(ranked(Some("a.example")), [1, usize::MAX]);
        for stranger in [Some("x.api.a.example"), Some("example"), Some("*.a.example.x"), None] {
            assert_eq!(ranked(stranger), [usize::MAX], "{stranger:?}");
        }
    }

    /// Beside a search through all names that is too simple to be wrong.
    #[test]
    fn choice_is_what_a_search_through_all_names_finds() {
        for seed in 0..500 {
            let mut random = StdRng::seed_from_u64(seed);
            let mut name = |stars: bool| {
                let label = |random: &mut StdRng| ["a", "b", "c"][random.random_range(0..3)];
                let first = if stars && random.random_range(0..3) == 0 { "*" } else { label(&mut random) };
                let rest: Vec<_> = (0..random.random_range(1..3)).map(|_| label(&mut random)).collect();
                format!("{first}.{}", rest.join("."))
            };
            let names: Vec<String> = (0..6).map(|_| name(true)).collect();
            let host = name(false);
            let items: Vec<[&str; 1]> = names.iter().map(|name| [name.as_str()]).collect();
            let items: Vec<&[&str]> = items.iter().map(|names| &names[..]).collect();
            let star = format!("*.{}", host.split_once('.').unwrap().1);
            let find = |wanted: &str| names.iter().position(|name| name == wanted);
            let expected = find(&host).or_else(|| find(&star)).unwrap_or(usize::MAX);
            let found = choice(&items).ranked(Some(&host)).next().map(|item| **item);
            assert_eq!(found, Some(expected), "seed {seed}: {host} of {names:?}");
        }
    }
}
