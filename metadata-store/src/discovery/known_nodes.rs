//! The FlareDB nodes that a registry has listed, for when that registry is unavailable.
//!
//! The list is shared within the process, because a service, its projects and its token uses open their
//! stores separately. A file carries it over restarts.

use std::{collections::BTreeMap, path::Path};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::state_file;

const FILE: &str = "flaredb-nodes.json";
/// More than a cluster has voters. The nodes that were listed longest ago are dropped.
const NODES_MAX: usize = 8;

static BY_REGISTRY: Mutex<BTreeMap<Vec<String>, watch::Sender<Vec<String>>>> = Mutex::new(BTreeMap::new());

#[derive(Debug, Clone)]
pub(crate) struct KnownNodes {
    registry: Vec<String>,
    /// The most recently listed node comes first.
    endpoints: watch::Sender<Vec<String>>,
}

#[derive(Serialize, Deserialize)]
struct Saved {
    registry: Vec<String>,
    endpoints: Vec<String>,
}

impl KnownNodes {
    /// Returns this process's list for the ChainFire at these endpoints.
    pub(crate) fn of(registry: &[String]) -> Self {
        let endpoints = BY_REGISTRY.lock().entry(registry.to_vec()).or_default().clone();
        Self { registry: registry.to_vec(), endpoints }
    }

    pub(super) fn endpoints(&self) -> Vec<String> {
        self.endpoints.borrow().clone()
    }

    pub(crate) fn add(&self, endpoint: &str) {
        self.endpoints.send_if_modified(|endpoints| {
            let previous_count = endpoints.len();
            endpoints.retain(|known| known != endpoint);
            let is_new = endpoints.len() == previous_count;
            endpoints.insert(0, endpoint.to_owned());
            endpoints.truncate(NODES_MAX);
            is_new
        });
    }

    /// Adds the nodes that are saved in `data_dir`, unless they come from another registry.
    pub(crate) fn load(&self, data_dir: &Path) {
        let Some(saved) = state_file::load::<Saved>(&data_dir.join(FILE)) else { return };
        if saved.registry.iter().any(|endpoint| self.registry.contains(endpoint)) {
            saved.endpoints.iter().rev().for_each(|endpoint| self.add(endpoint));
        }
    }

    /// Saves the list in `data_dir` whenever it gains a node. Never returns.
    pub(crate) async fn save_changes(&self, data_dir: &Path) {
        let mut changes = self.endpoints.subscribe();
        changes.mark_changed();
        while changes.changed().await.is_ok() {
            let saved = Saved { registry: self.registry.clone(), endpoints: self.endpoints() };
            if !saved.endpoints.is_empty()
                && let Err(error) = state_file::save(data_dir.join(FILE), &saved).await
            {
                tracing::warn!(%error, "cannot record FlareDB's nodes; the next start may need ChainFire");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_drops_the_node_that_was_listed_longest_ago() {
        let nodes = KnownNodes::of(&["bounded".to_owned()]);
        for number in 0..NODES_MAX {
            nodes.add(&number.to_string());
        }
        nodes.add("0");
        nodes.add("new");

        assert_eq!(nodes.endpoints(), ["new", "0", "7", "6", "5", "4", "3", "2"]);
    }

    #[tokio::test]
    async fn saved_nodes_apply_only_to_the_same_registry() {
        let dir = tempfile::tempdir().unwrap();
        let saved =
            Saved { registry: vec!["a".to_owned(), "b".to_owned()], endpoints: vec!["db".to_owned()] };
        state_file::save(dir.path().join(FILE), &saved).await.unwrap();

        for (registry, expected) in [("b", &saved.endpoints[..]), ("c", &[])] {
            let nodes = KnownNodes::of(&[registry.to_owned()]);
            nodes.load(dir.path());
            assert_eq!(nodes.endpoints(), expected);
        }
    }
}
