//! Per-project locks, taken before waiting for a shared resource, so that each project has at most one waiter
//! in that resource's queue.

use std::{collections::HashMap, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};

#[derive(Debug, Clone, Default)]
pub(crate) struct ProjectLocks(Arc<Mutex<HashMap<String, Arc<AsyncMutex<()>>>>>);

impl ProjectLocks {
    /// Locks `project`. Returns `None` immediately if there is no project.
    pub(crate) async fn lock(&self, project: Option<&str>) -> Option<OwnedMutexGuard<()>> {
        Some(self.entry(project?).lock_owned().await)
    }

    fn entry(&self, project: &str) -> Arc<AsyncMutex<()>> {
        let mut locks = self.0.lock();
        locks.retain(|_, lock| Arc::strong_count(lock) > 1);
        Arc::clone(locks.entry(project.to_owned()).or_default())
    }
}
