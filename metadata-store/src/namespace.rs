//! A service's namespace and key prefix.

use crate::StoreError;

/// A service's part of the metadata store: a Strong namespace named after the service, and its key prefix.
///
/// The prefix begins and ends with `/`, so that `/fiberlb/` never matches a key under `/fiberlb2/`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Namespace {
    /// The name of the namespace and of the service.
    pub name: &'static str,
    /// The prefix of every key.
    pub prefix: &'static str,
}

/// The namespaces of the services that store metadata.
pub const SERVICES: [Namespace; 5] = [
    Namespace { name: "fiberlb", prefix: "/fiberlb/" },
    Namespace { name: "flashdns", prefix: "/flashdns/" },
    Namespace { name: "lightningstor", prefix: "/lightningstor/" },
    Namespace { name: "prismnet", prefix: "/prismnet/" },
    Namespace { name: "plasmavmc", prefix: "/plasmavmc/" },
];

impl Namespace {
    /// Rejects a key outside the service's prefix.
    pub(crate) fn check_key(&self, key: &str) -> Result<(), StoreError> {
        if key.starts_with(self.prefix) {
            return Ok(());
        }
        Err(self.outside_prefix_error("key", key))
    }

    /// Rejects a prefix that is outside the service's or does not end with `/`. A partial path segment would
    /// also match sibling names.
    pub(crate) fn check_prefix(&self, prefix: &str) -> Result<(), StoreError> {
        if prefix.starts_with(self.prefix) && prefix.ends_with('/') {
            return Ok(());
        }
        Err(self.outside_prefix_error("prefix", prefix))
    }

    fn outside_prefix_error(&self, field: &'static str, found: &str) -> StoreError {
        let end = if field == "prefix" { " and ends with \"/\"" } else { "" };
        StoreError::invalid(
            field,
            format!("{found:?}"),
            format!("a path that starts with {:?}{end}", self.prefix),
        )
    }
}
