//! The new location of migrated records.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::Backend;

/// A cluster that keeps a service's records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Location {
    /// What kind of cluster.
    pub backend: Backend,
    /// Some of its nodes.
    pub endpoints: Vec<String>,
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self.backend {
            Backend::Embedded => "the process itself",
            Backend::Flaredb => "FlareDB",
            Backend::Chainfire => "ChainFire",
        };
        write!(f, "{name} at {}", self.endpoints.join(", "))
    }
}
