//! Passes requests for a [`BackupView`] from backups to instance workers.
//!
//! A backup creates the record of a temporary snapshot, which blocks moves and is cleaned up after a crash.
//! If the worker finds a request with that ID here, it opens a view instead of taking an internal snapshot.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard, oneshot};
use uuid::Uuid;

use crate::hypervisor::{BackupSeries, BackupView};

#[derive(Debug)]
pub(super) struct ViewRequest {
    pub(super) series: BackupSeries,
    pub(super) response: oneshot::Sender<BackupView>,
}

#[derive(Debug, Default)]
pub(super) struct ViewRequests {
    by_snapshot: Mutex<BTreeMap<Uuid, ViewRequest>>,
    instance_locks: Mutex<BTreeMap<Uuid, Arc<AsyncMutex<()>>>>,
}

impl ViewRequests {
    /// Serializes an instance's backups, because a guest has only one view.
    pub(super) async fn lock_instance(&self, instance: Uuid) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.instance_locks.lock();
            // Guards and waiters hold the other references.
            locks.retain(|_, lock| Arc::strong_count(lock) > 1);
            Arc::clone(locks.entry(instance).or_default())
        };
        lock.lock_owned().await
    }

    pub(super) fn add(&self, snapshot: Uuid, series: BackupSeries) -> oneshot::Receiver<BackupView> {
        let (response, receiver) = oneshot::channel();
        let mut requests = self.by_snapshot.lock();
        requests.retain(|_, request| !request.response.is_closed());
        requests.insert(snapshot, ViewRequest { series, response });
        receiver
    }

    pub(super) fn take(&self, snapshot: Uuid) -> Option<ViewRequest> {
        self.by_snapshot.lock().remove(&snapshot)
    }
}
