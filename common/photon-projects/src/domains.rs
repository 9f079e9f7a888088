//! Domain grants: the operator gives suffixes to projects, and the longest match owns a host name.

use std::{collections::BTreeMap, iter::successors, sync::Arc};

use metadata_store::Entity;
use photon_runtime::hide;
use serde::{Deserialize, Serialize};

use crate::EditError;

const NAME_BYTES_MAX: usize = 253;
const LABEL_BYTES_MAX: usize = 63;

/// All grants of a cloud. Lookups ignore case and a final dot. Clones share their memory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "GrantsRecord", into = "GrantsRecord")]
pub struct DomainGrants(Arc<GrantsRecord>);

/// A project's right to a name and to all names below it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct DomainGrant<'a> {
    /// The granted domain, in lower case and without a final dot.
    pub suffix: &'a str,
    /// The project's ID.
    pub project: &'a str,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GrantsRecord {
    /// Project IDs by suffix.
    pub(crate) grants: BTreeMap<String, String>,
}

impl Entity for GrantsRecord {
    const KIND: &'static str = "DomainGrants";
    const SCHEMA: u32 = 1;
}

impl DomainGrants {
    /// The grants, ordered by suffix.
    pub fn iter(&self) -> impl Iterator<Item = DomainGrant<'_>> {
        self.0.grants.iter().map(|(suffix, project)| DomainGrant { suffix, project })
    }

    /// The longest grant that covers a name.
    pub fn owner(&self, name: &str) -> Option<DomainGrant<'_>> {
        let name = normalize(name);
        let (suffix, project) = suffixes(&name).find_map(|suffix| self.0.grants.get_key_value(suffix))?;
        Some(DomainGrant { suffix, project })
    }

    /// The grants strictly below a name.
    pub fn below<'a>(&'a self, name: &str) -> impl Iterator<Item = DomainGrant<'a>> + use<'a> {
        let name = normalize(name);
        self.iter().filter(move |grant| grant.suffix != name && is_within(grant.suffix, &name))
    }

    /// Another project's grant that forbids `project` to use a host name. A wildcard also conflicts with
    /// grants of the names that its certificate would cover.
    pub fn conflict(&self, project: &str, name: &str) -> Option<DomainGrant<'_>> {
        let name = normalize(name);
        self.owner(&name).filter(|grant| grant.project != project).or_else(|| {
            let base = name.strip_prefix("*.")?;
            self.iter().find(|grant| grant.project != project && parent(grant.suffix) == Some(base))
        })
    }
}

impl From<GrantsRecord> for DomainGrants {
    fn from(record: GrantsRecord) -> Self {
        Self(Arc::new(record))
    }
}

impl From<DomainGrants> for GrantsRecord {
    fn from(grants: DomainGrants) -> Self {
        Arc::unwrap_or_clone(grants.0)
    }
}

impl<S: AsRef<str>, P: Into<String>> FromIterator<(S, P)> for DomainGrants {
    fn from_iter<I: IntoIterator<Item = (S, P)>>(pairs: I) -> Self {
        let grants = pairs.into_iter().map(|(suffix, project)| (normalize(suffix.as_ref()), project.into()));
        GrantsRecord { grants: grants.collect() }.into()
    }
}

/// A name in lower case, without a final dot.
pub fn normalize(name: &str) -> String {
    name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase()
}

/// A normalized name without its first label. An escaped dot (RFC 1035 §5.1) does not end a label.
pub fn parent(name: &str) -> Option<&str> {
    let mut characters = name.chars();
    loop {
        match characters.next()? {
            '.' => return Some(characters.as_str()),
            '\\' => _ = characters.next(),
            _ => {}
        }
    }
}

/// A normalized name and its ancestors, longest first.
pub fn suffixes(name: &str) -> impl Iterator<Item = &str> {
    successors(Some(name), |name| parent(name))
}

/// Whether `name` is `suffix` or below it. Both must be normalized.
pub fn is_within(name: &str, suffix: &str) -> bool {
    name.ends_with(suffix) && suffixes(name).any(|ancestor| ancestor == suffix)
}

/// Validates and normalizes the suffix of a grant.
pub(crate) fn parse_suffix(text: &str) -> Result<String, EditError> {
    let suffix = normalize(text);
    let is_label = |label: &str| {
        (1..=LABEL_BYTES_MAX).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    let redacted = hide(text);
    let accepted = if redacted != text {
        "a domain name, and this is a secret"
    } else if suffix.starts_with("*.") {
        "a domain name without \"*.\"; a grant covers all names below it"
    } else if suffix.len() > NAME_BYTES_MAX || !suffix.split('.').all(is_label) {
        "a domain name of at most 253 letters, digits, '-', '_' and '.'; international names in their xn-- form"
    } else if suffix.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') {
        "a domain name, not an address"
    } else {
        return Ok(suffix);
    };
    let found = redacted.chars().take(NAME_BYTES_MAX).collect();
    Err(EditError::Invalid { field: "domain", found, accepted })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grants() -> DomainGrants {
        DomainGrants::from_iter([("example.org", "a"), ("shop.eu.example.org", "b")])
    }

    #[test]
    fn longest_match_of_whole_labels_owns_a_name() {
        for (name, expected) in [
            ("Example.ORG.", Some("a")),
            ("myshop.eu.example.org", Some("a")),
            ("my\\.shop.eu.example.org", Some("a")),
            ("shop.eu.example.org", Some("b")),
            ("*.shop.eu.example.org", Some("b")),
            ("myexample.org", None),
            ("org", None),
            ("", None),
        ] {
            assert_eq!(grants().owner(name).map(|grant| grant.project), expected, "{name}");
        }
    }

    #[test]
    fn wildcard_conflicts_with_the_grants_that_it_covers() {
        let grants = grants();
        assert_eq!(grants.conflict("a", "*.example.org"), None);
        assert_eq!(grants.conflict("a", "*.EU.example.org.").unwrap().project, "b");
        assert_eq!(grants.conflict("b", "*.eu.example.org").unwrap().project, "a");
        assert_eq!(grants.conflict("b", "other.org"), None);
    }

    #[test]
    fn malformed_suffixes_are_refused() {
        assert_eq!(parse_suffix("Shop.Example.").unwrap(), "shop.example");
        for text in
            ["", ".", "a..b", ".a", "*.a", "a/b", "é.org", "10.0.0.1", &"a".repeat(64), &"a.".repeat(128)]
        {
            assert!(parse_suffix(text).is_err(), "{text}");
        }
    }
}
