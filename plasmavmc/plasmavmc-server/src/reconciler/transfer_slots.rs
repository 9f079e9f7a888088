//! Limits a node's concurrent disk transfers.
//!
//! An export lasts as long as its client wants. Each project therefore has one reserved slot, and
//! competes with the others only for the shared ones.

use std::{collections::HashMap, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::Status;

const SHARED_SLOTS: usize = 3;

#[derive(Debug)]
pub(super) struct TransferSlots {
    reserved: Mutex<HashMap<String, Arc<Semaphore>>>,
    shared: Arc<Semaphore>,
}

impl TransferSlots {
    pub(super) fn new() -> Self {
        Self { reserved: Mutex::default(), shared: Arc::new(Semaphore::new(SHARED_SLOTS)) }
    }

    /// Waits for the project's reserved slot or a shared one.
    pub(super) async fn acquire(&self, project: &str) -> Result<OwnedSemaphorePermit, Status> {
        let permit = tokio::select! {
            biased;
            permit = self.reserved(project).acquire_owned() => permit,
            permit = Arc::clone(&self.shared).acquire_owned() => permit,
        };
        permit.map_err(|closed| Status::unavailable(closed.to_string()))
    }

    fn reserved(&self, project: &str) -> Arc<Semaphore> {
        let mut reserved = self.reserved.lock();
        // Permits and waiters hold the other references.
        reserved.retain(|_, slot| Arc::strong_count(slot) > 1);
        let slot = reserved.entry(project.to_owned()).or_insert_with(|| Arc::new(Semaphore::new(1)));
        Arc::clone(slot)
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn busy_project_delays_only_itself() {
        let slots = TransferSlots::new();
        let try_acquire = |project| slots.acquire(project).now_or_never().map(Result::unwrap);
        let mut permits: Vec<_> = (0..=SHARED_SLOTS).map(|_| try_acquire("lab").unwrap()).collect();
        let mut queued = pin!(slots.acquire("lab"));
        assert!(queued.as_mut().now_or_never().is_none());

        assert!(try_acquire("shop").is_some());

        permits.pop();
        assert!(queued.now_or_never().is_some());
    }
}
