//! Annotations that clients store and that do not affect balancing.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// The tags and annotations of a resource.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Notes {
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) tags: BTreeSet<String>,
    /// Octavia fields that FiberLB only stores and echoes, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) others: BTreeMap<String, String>,
}

impl Notes {
    pub(crate) fn is_empty(&self) -> bool {
        self.tags.is_empty() && self.others.is_empty()
    }
}
