//! The host names of the listeners that share one port. Pure.

use imbl::{HashMap, OrdSet};
use uuid::Uuid;

use super::Listener;
use crate::{host_names::parent, maps::MultiMap};

/// Cheap to clone. A change costs time in proportion to its names.
#[derive(Debug, Clone, Default)]
pub(super) struct SiteNames {
    exact: HashMap<String, Uuid>,
    /// Keyed by the domain after `*.`.
    wildcards: HashMap<String, Uuid>,
    /// All listeners of each name.
    claims: MultiMap<String, Uuid>,
    /// The names that have several listeners.
    contested: OrdSet<String>,
    plaintext_count: usize,
    by_project: MultiMap<String, Uuid>,
}

impl SiteNames {
    /// The listener that has a normalized name itself.
    pub(super) fn find_exact(&self, name: &str) -> Option<Uuid> {
        self.exact.get(name).copied()
    }

    /// The listener whose wildcard covers a normalized name.
    pub(super) fn find_wildcard(&self, name: &str) -> Option<Uuid> {
        self.wildcards.get(parent(name)).copied()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.exact.is_empty() && self.wildcards.is_empty()
    }

    pub(super) fn has_plaintext(&self) -> bool {
        self.plaintext_count > 0
    }

    pub(super) fn projects(&self) -> impl Iterator<Item = &String> {
        self.by_project.keys()
    }

    /// Adds a listener, or removes one that was added. Call [`Self::resolve_conflicts`] after the last change.
    pub(super) fn set(&mut self, listener: &Listener, names: &[String], is_present: bool) {
        self.by_project.set(listener.tenant.project.clone(), listener.id, is_present);
        if listener.tls.is_none() {
            self.plaintext_count =
                if is_present { self.plaintext_count + 1 } else { self.plaintext_count - 1 };
        }
        for name in names {
            self.claims.set(name.clone(), listener.id, is_present);
            if self.claims.count(name) > 1 {
                self.contested.insert(name.clone());
            } else {
                self.contested.remove(name);
            }
            let oldest = self.claims.get(name).next().copied();
            self.route(name, oldest);
        }
    }

    /// Gives each contested name to the newest listener of its owner, or else to the oldest listener.
    pub(super) fn resolve_conflicts(&mut self, is_owner: impl Fn(Uuid, &str) -> bool) {
        for name in &self.contested.clone() {
            let claims = || self.claims.get(name).copied();
            let winner = claims().filter(|id| is_owner(*id, name)).last().or_else(|| claims().next());
            self.route(name, winner);
        }
    }

    fn route(&mut self, name: &str, listener: Option<Uuid>) {
        let (table, key) = match name.strip_prefix("*.") {
            Some(domain) => (&mut self.wildcards, domain),
            None => (&mut self.exact, name),
        };
        match listener {
            Some(listener) => table.insert(key.to_owned(), listener),
            None => table.remove(key),
        };
    }
}
