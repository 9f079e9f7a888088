//! The new location of migrated records.

use std::{
    fmt,
    path::{self, Path, PathBuf},
};

use serde::{Deserialize, Serialize};

use crate::{Backend, MetadataConfig};

/// Identifies the store that holds a service's records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Location {
    /// The kind of store.
    pub backend: Backend,
    /// Endpoints of some of the cluster's nodes, or the directory of an embedded store.
    pub endpoints: Vec<String>,
}

impl Location {
    pub(crate) fn embedded(dir: &Path) -> Self {
        Self { backend: Backend::Embedded, endpoints: vec![resolve(dir).display().to_string()] }
    }

    /// Whether both have the same backend and an endpoint in common.
    pub(crate) fn is_same_store(&self, other: &Self) -> bool {
        self.backend == other.backend
            && self.endpoints.iter().any(|endpoint| other.endpoints.contains(endpoint))
    }

    /// The endpoints to store in a closed FlareDB namespace. All but ChainFire's are prefixed with the
    /// backend.
    pub(crate) fn to_redirect(&self) -> Vec<String> {
        if self.backend == Backend::Chainfire {
            return self.endpoints.clone();
        }
        self.endpoints.iter().map(|endpoint| format!("{}:{endpoint}", self.backend.name())).collect()
    }

    pub(crate) fn from_redirect(redirect: &[String]) -> Self {
        for backend in [Backend::Embedded, Backend::Flaredb] {
            let prefix = format!("{}:", backend.name());
            let endpoints = redirect.iter().filter_map(|endpoint| endpoint.strip_prefix(&prefix));
            let endpoints: Vec<_> = endpoints.map(str::to_owned).collect();
            if !endpoints.is_empty() {
                return Self { backend, endpoints };
            }
        }
        Self { backend: Backend::Chainfire, endpoints: redirect.to_vec() }
    }
}

impl MetadataConfig {
    /// Identifies the store. A registry's endpoints stand for the FlareDB that is registered there.
    pub(crate) fn location(&self) -> Location {
        if let Some(dir) = &self.data_dir {
            return Location::embedded(dir);
        }
        let endpoints = self.endpoints.iter().chain(&self.registry).cloned().collect();
        Location { backend: self.backend, endpoints }
    }
}

/// The canonical path of a directory, which is the same before and after it is created.
pub(crate) fn resolve(dir: &Path) -> PathBuf {
    let absolute = path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
    let canonical = absolute.ancestors().find_map(|ancestor| {
        let mut path = ancestor.canonicalize().ok()?;
        path.extend(absolute.strip_prefix(ancestor).ok()?);
        Some(path)
    });
    canonical.unwrap_or(absolute)
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self.backend {
            Backend::Embedded => "the embedded store",
            Backend::Flaredb => "FlareDB",
            Backend::Chainfire => "ChainFire",
        };
        write!(f, "{name} at {}", self.endpoints.join(", "))
    }
}
