//! Claims on the instances, volumes and snapshots that this process is transferring.

use std::{collections::BTreeSet, sync::Arc};

use parking_lot::Mutex;
use uuid::Uuid;

#[derive(Debug, Clone, Default)]
pub(super) struct Claims(Arc<Mutex<BTreeSet<Uuid>>>);

/// An exclusive claim, released on drop.
#[derive(Debug)]
pub(super) struct Claim(Claims, Uuid);

impl Claims {
    /// Claims `id`, or returns `None` if it is already claimed.
    pub(super) fn try_claim(&self, id: Uuid) -> Option<Claim> {
        let is_free = self.0.lock().insert(id);
        is_free.then(|| Claim(self.clone(), id))
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.0.0.lock().remove(&self.1);
    }
}
