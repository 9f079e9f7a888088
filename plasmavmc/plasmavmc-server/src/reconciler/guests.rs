//! The guests of this machine, for those who want to look at one.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use uuid::Uuid;

use crate::hypervisor::Guest;

/// Guests by their ids, with those that have ended, until their instances are started again or gone. Clones are of the same.
#[derive(Debug, Clone, Default)]
pub(super) struct Guests(Arc<Mutex<BTreeMap<Uuid, Guest>>>);

impl Guests {
    pub(super) fn get(&self, id: Uuid) -> Option<Guest> {
        self.lock().get(&id).cloned()
    }

    /// Those that there are now.
    pub(super) fn all(&self) -> Vec<Guest> {
        self.lock().values().cloned().collect()
    }

    pub(super) fn put(&self, id: Uuid, guest: Guest) {
        self.lock().insert(id, guest);
    }

    pub(super) fn remove(&self, id: Uuid) {
        self.lock().remove(&id);
    }

    /// Lets go of all of them, so that another process can take them.
    pub(super) fn clear(&self) {
        self.lock().clear();
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Uuid, Guest>> {
        // Every change is whole.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
