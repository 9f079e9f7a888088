//! Steps that tie a guest to its node's lease, and that start it without letting the instance run twice.

use std::time::{Duration, Instant};

use tokio::time::timeout;

use super::{Job, state_changed};
use crate::{
    editor::SyncLeaseMode,
    hypervisor::GuestSpec,
    reconciler::{assignment::Assignment, backoff::Failure, observed::StepOutput},
};

/// How long the start of an unleased instance waits for an unavailable store.
const STORE_READ_TIMEOUT: Duration = Duration::from_secs(1);

impl Job<'_> {
    /// Makes the instance leased if and only if it is recoverable. A running guest that is no longer leased
    /// is released from the lease.
    pub(super) async fn sync_lease_mode(self) -> Result<StepOutput, Failure> {
        let change = SyncLeaseMode { id: self.id, node: &self.services.node };
        let instance = self.instance()?;
        let (is_leased, _) =
            self.services.editor.edit(instance.project(), &self.services.author, &change).await?;
        if is_leased != instance.record().recovers {
            // The cached record is stale. Fail, or this step would repeat until the cache catches up.
            return Err(state_changed());
        }
        if let Some(guest) = self.guest.filter(|guest| !is_leased && !guest.has_exited()) {
            guest.release_from_lease()?;
        }
        Ok(StepOutput::Lease(is_leased))
    }

    /// Starts the guest, after checking the store. The instance may have been reassigned while this node was
    /// down or had no lease, and the cached records may not show that yet.
    pub(super) async fn start(self) -> Result<StepOutput, Failure> {
        self.verify_replica_status().await?;
        // An older node could not receive a guest that has the device.
        let has_balloon = self.services.editor.lifecycle_features().is_open();
        let spec = GuestSpec { has_balloon, ..self.observed.guest_spec(self.instance()?) };
        let read = self.services.read_assignment(self.id);
        let may_start = if spec.is_leased {
            let assignment = read.await?;
            // The instance cannot be reassigned while the lease is valid, and the guard kills the guest once
            // it expires.
            assignment != Assignment::Unreadable
                && !assignment.has_left(spec.epoch)
                && self.services.lease.is_valid()
        } else {
            // Only this node can give an unleased instance away, so the cached state is enough if the store
            // is unavailable.
            !matches!(timeout(STORE_READ_TIMEOUT, read).await, Ok(Ok(assignment)) if assignment.has_left(spec.epoch))
        };
        if !may_start {
            return Err(state_changed());
        }
        let started_at = Instant::now();
        let guest = self.launch(&spec).await?;
        self.services.metrics.record_start(started_at.elapsed());
        Ok(StepOutput::Guest(guest))
    }
}
