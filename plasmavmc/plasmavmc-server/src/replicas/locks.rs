//! One lock per volume, so that a volume on a stalled disk does not delay the others.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use tokio::sync::{Mutex, OwnedMutexGuard};
use uuid::Uuid;

/// Serializes the opening, closing and deletion of each volume's file. Clones share state.
#[derive(Debug, Clone, Default)]
pub(super) struct VolumeLocks(Arc<parking_lot::Mutex<BTreeMap<Uuid, Weak<Mutex<()>>>>>);

impl VolumeLocks {
    pub(super) async fn lock(&self, volume: Uuid) -> OwnedMutexGuard<()> {
        self.mutex(volume).lock_owned().await
    }

    fn mutex(&self, volume: Uuid) -> Arc<Mutex<()>> {
        let mut locks = self.0.lock();
        locks.retain(|_, mutex| mutex.strong_count() > 0);
        let mutex = locks.get(&volume).and_then(Weak::upgrade).unwrap_or_default();
        locks.insert(volume, Arc::downgrade(&mutex));
        mutex
    }
}
