//! A service's description of the resources and methods that project files use.

use metadata_store::{Namespace, StoreError};

/// Identifies the resources within a record, given its key and value.
type Parts = fn(&str, &[u8]) -> Result<Vec<String>, StoreError>;

/// A kind of resource that a file can create.
#[derive(Debug, Clone, Copy)]
pub struct ResourceKind {
    pub(super) name: &'static str,
    pub(super) prefix: &'static str,
    pub(super) methods: &'static [&'static str],
    pub(super) parts: Option<Parts>,
    pub(super) mark_bytes_max: usize,
    /// Whether the last segment of the key is the resource's ID, which a precondition needs.
    pub(super) has_id_in_key: bool,
}

impl ResourceKind {
    /// A kind with one record per resource under `prefix`. `methods` create or update it.
    pub const fn new(name: &'static str, prefix: &'static str, methods: &'static [&'static str]) -> Self {
        Self { name, prefix, methods, parts: None, mark_bytes_max: 4_096, has_id_in_key: true }
    }

    /// For resources that are stored within another's record. `parts` returns a text for each, which must differ
    /// from that of an earlier resource with the same name.
    #[must_use]
    pub const fn within_records(self, parts: Parts) -> Self {
        Self { parts: Some(parts), has_id_in_key: false, ..self }
    }

    /// For small records without an ID, of which one commit creates hundreds.
    #[must_use]
    pub const fn in_batches(self) -> Self {
        Self { mark_bytes_max: 768, has_id_in_key: false, ..self }
    }
}

/// The kinds and methods of one service.
#[derive(Debug, Clone, Copy)]
pub struct Schema {
    pub(super) namespace: Namespace,
    pub(super) kinds: &'static [ResourceKind],
    services: &'static [(&'static str, &'static [&'static str])],
}

impl Schema {
    /// `services` lists the methods that may be declared and checked, by their gRPC service in the package
    /// `photon.NAMESPACE.v1`. Each must keep the [invariants](super#invariants).
    pub const fn new(
        namespace: Namespace,
        kinds: &'static [ResourceKind],
        services: &'static [(&'static str, &'static [&'static str])],
    ) -> Self {
        Self { namespace, kinds, services }
    }

    /// Returns the path and the name of each method.
    pub(super) fn methods(&self) -> Vec<(String, &'static str)> {
        let mut paths = Vec::new();
        for (service, methods) in self.services {
            for method in *methods {
                paths.push((format!("/photon.{}.v1.{service}/{method}", self.namespace.name), *method));
            }
        }
        paths
    }
}
