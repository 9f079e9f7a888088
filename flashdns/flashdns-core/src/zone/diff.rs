//! Finds the names that differ between two versions of a zone, for incremental signing and IXFR.

use std::{collections::BTreeSet, sync::Arc};

use super::{OverlayEntry, Zone, node::Node};
use crate::Name;

impl Zone {
    /// Whether two versions share most of their memory.
    pub fn shares_base(&self, other: &Zone) -> bool {
        Arc::ptr_eq(&self.base, &other.base)
    }

    /// The names whose nodes differ. If the versions share their base, only the overlays are compared.
    pub fn changed_names(&self, other: &Zone) -> BTreeSet<Name> {
        let candidates: Box<dyn Iterator<Item = Node<'_>>> = if self.shares_base(other) {
            let own_overlay = &self.overlay;
            let other_overlay = &other.overlay;
            Box::new(
                own_overlay
                    .unshared(other_overlay)
                    .chain(other_overlay.unshared(own_overlay))
                    .map(OverlayEntry::node),
            )
        } else {
            Box::new(self.nodes().chain(other.nodes()))
        };
        candidates
            .map(Node::name)
            .filter(|name| self.node(name).map(Node::as_bytes) != other.node(name).map(Node::as_bytes))
            .filter_map(|name| Name::from_wire(name).ok())
            .collect()
    }
}
