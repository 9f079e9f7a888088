//! A shared registry of this node's guests.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use uuid::Uuid;

use crate::hypervisor::Guest;

/// Guests by instance ID. An exited guest stays until its instance is restarted or removed. Clones share
/// state.
#[derive(Debug, Clone, Default)]
pub(super) struct Guests(Arc<Mutex<BTreeMap<Uuid, Guest>>>);

impl Guests {
    pub(super) fn get(&self, id: Uuid) -> Option<Guest> {
        self.0.lock().get(&id).cloned()
    }

    pub(super) fn all(&self) -> Vec<Guest> {
        self.0.lock().values().cloned().collect()
    }

    pub(super) fn put(&self, id: Uuid, guest: Guest) {
        self.0.lock().insert(id, guest);
    }

    pub(super) fn remove(&self, id: Uuid) {
        self.0.lock().remove(&id);
    }

    /// Drops all handles, so that another process can adopt the guests.
    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }
}
