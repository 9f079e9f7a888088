//! Cached access to the node records in FlareDB. A lookup costs one read while no record changes.

use std::sync::Arc;

use metadata_store::Version;
use parking_lot::Mutex;
use photon_projects::{EditError, Editor, Machine};
use photon_runtime::roster::{Roster, RosterNode};

/// Reads the node records. Clones share one cache.
#[derive(Debug, Clone)]
pub(crate) struct Records {
    pub(crate) editor: Editor,
    cache: Arc<Mutex<NodeCache>>,
    roster: Arc<Mutex<RosterCache>>,
}

/// The cached node records, and a version that they are at least as new as.
type NodeCache = Option<(Version, Arc<[Machine]>)>;

/// The text of the roster, and the records that it was built from.
type RosterCache = Option<(Arc<[Machine]>, String)>;

impl Records {
    pub(crate) fn new(editor: Editor) -> Self {
        Self { editor, cache: Arc::default(), roster: Arc::default() }
    }

    /// Returns all nodes, reflecting every change acknowledged before the call.
    pub(crate) async fn nodes(&self) -> Result<Arc<[Machine]>, EditError> {
        let version = self.editor.machines_version().await?;
        let cached = self.cache.lock().clone();
        if let Some((_, nodes)) = cached.filter(|(cached_version, _)| *cached_version == version) {
            return Ok(nodes);
        }
        let nodes: Arc<[Machine]> = self.editor.machines().await?.into();
        *self.cache.lock() = Some((version, Arc::clone(&nodes)));
        Ok(nodes)
    }

    /// Returns the roster file for a result of [`Records::nodes`]. Every worker requests it once a second.
    pub(crate) fn roster_text(&self, nodes: &Arc<[Machine]>) -> String {
        let mut cached = self.roster.lock();
        cached.take_if(|(source, _)| !Arc::ptr_eq(source, nodes));
        let (_, text) = cached.get_or_insert_with(|| (Arc::clone(nodes), build_roster(nodes.iter()).text()));
        text.clone()
    }
}

/// Builds the roster from node records.
pub(crate) fn build_roster<'a>(nodes: impl IntoIterator<Item = &'a Machine>) -> Roster {
    let to_entry = |Machine { name, address, voter, keys, .. }: &Machine| RosterNode {
        name: name.clone(),
        address: *address,
        voter: *voter,
        keys: keys.values().cloned().collect(),
    };
    Roster { machines: nodes.into_iter().map(to_entry).collect() }
}
