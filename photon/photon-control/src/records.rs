//! Cached access to the node records in FlareDB. A lookup costs at most one read while no record changes.

use std::{sync::Arc, time::Duration};

use metadata_store::Version;
use parking_lot::Mutex;
use photon_cluster::{build_roster, secrets::Peers};
use photon_projects::{EditError, Editor, Machine, Projects};
use photon_runtime::pki::sha256_hex;
use tokio::time::Instant;

/// Reads the node records. Clones share one cache.
#[derive(Debug, Clone)]
pub(crate) struct Records {
    pub(crate) editor: Editor,
    /// Watches the same namespace.
    projects: Projects,
    cache: Arc<Mutex<Option<CachedNodes>>>,
    roster: Arc<Mutex<Option<Arc<RosterFile>>>>,
}

#[derive(Debug, Clone)]
struct CachedNodes {
    nodes: Arc<[Machine]>,
    /// The records are at least as new as this.
    version: Version,
    /// When the last read that confirmed the version began.
    read_at: Instant,
}

/// The roster in the form in which nodes store it.
#[derive(Debug)]
pub(crate) struct RosterFile {
    source: Arc<[Machine]>,
    pub(crate) text: String,
    pub(crate) sha256: String,
}

impl Records {
    pub(crate) fn new(editor: Editor, projects: Projects) -> Self {
        Self { editor, projects, cache: Arc::default(), roster: Arc::default() }
    }

    /// Returns all nodes, reflecting every change acknowledged before the call.
    pub(crate) async fn nodes(&self) -> Result<Arc<[Machine]>, EditError> {
        let read_at = Instant::now();
        let version = self.editor.machines_version().await?;
        let cached = self.cache.lock().clone();
        let nodes = match cached.filter(|cached| cached.version == version) {
            Some(cached) => cached.nodes,
            None => self.editor.machines().await?.into(),
        };
        let mut cache = self.cache.lock();
        if cache.as_ref().is_none_or(|cached| cached.read_at <= read_at) {
            *cache = Some(CachedNodes { nodes: Arc::clone(&nodes), version, read_at });
        }
        Ok(nodes)
    }

    /// Returns the nodes without a read, if they were read within `age_max` and the watch has seen no change
    /// since.
    pub(crate) fn recent_nodes(&self, age_max: Duration) -> Option<Arc<[Machine]>> {
        let cached = self.cache.lock().clone()?;
        let is_recent =
            cached.read_at.elapsed() < age_max && self.projects.machines_version() == cached.version;
        is_recent.then_some(cached.nodes)
    }

    /// Returns the nodes of the latest read, for the exchange of secrets.
    pub(crate) fn peers(&self) -> Peers {
        let cached = self.cache.lock().clone();
        cached.map(|cached| Peers::new(cached.version.0, cached.nodes.iter())).unwrap_or_default()
    }

    /// Returns the roster file for these nodes. Every worker asks for it once a second.
    pub(crate) fn roster_file(&self, nodes: &Arc<[Machine]>) -> Arc<RosterFile> {
        let mut cached = self.roster.lock();
        cached.take_if(|roster| !Arc::ptr_eq(&roster.source, nodes));
        Arc::clone(cached.get_or_insert_with(|| {
            let text = build_roster(nodes.iter()).text();
            Arc::new(RosterFile { source: Arc::clone(nodes), sha256: sha256_hex(text.as_bytes()), text })
        }))
    }
}
