//! One lock per project, taken before a shared queue, so that a project holds at most one place in that queue.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
};

use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};

#[derive(Debug, Clone, Default)]
pub(crate) struct ProjectLocks(Arc<Mutex<HashMap<String, Arc<AsyncMutex<()>>>>>);

impl ProjectLocks {
    /// Without a project, there is nothing to wait for.
    pub(crate) async fn lock(&self, project: Option<&str>) -> Option<OwnedMutexGuard<()>> {
        Some(self.entry(project?).lock_owned().await)
    }

    fn entry(&self, project: &str) -> Arc<AsyncMutex<()>> {
        let mut locks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        locks.retain(|_, lock| Arc::strong_count(lock) > 1);
        Arc::clone(locks.entry(project.to_owned()).or_default())
    }
}
