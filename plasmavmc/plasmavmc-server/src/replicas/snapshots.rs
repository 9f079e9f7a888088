//! The snapshots in this node's replicas. The instance's node decides on every change, and disconnects first.

use std::collections::BTreeSet;

use plasmavmc_proto::v1::ReplicaSnapshotAction;
use tonic::Status;
use uuid::Uuid;

use super::Copies;
use crate::{
    metadata::{
        keys::Kind,
        records::{RestoreProgress, VolumeRecord},
    },
    volumes::{ReplicaState, VolumeError},
};

/// The parts of a replica that a synchronization need not send again.
#[derive(Debug, Default)]
pub(crate) struct ReplicaContents {
    pub(crate) snapshots: BTreeSet<Uuid>,
    pub(crate) sync_id: Option<Uuid>,
}

/// A request of an instance's node to change snapshots in a replica.
#[derive(Debug)]
pub(crate) struct SnapshotChange {
    pub(crate) volume: Uuid,
    pub(crate) instance: Uuid,
    pub(crate) epoch: u64,
    pub(crate) node: String,
    pub(crate) action: ReplicaSnapshotAction,
    pub(crate) snapshots: Vec<Uuid>,
}

impl Copies {
    /// Checks a replica's drive, and returns its contents. Fails if a replica in sync could not take over.
    pub(crate) async fn inspect(&self, id: Uuid) -> Result<ReplicaContents, Status> {
        let _guard = self.files.locks.lock(id).await;
        let record: VolumeRecord = self.files.editor.find(Kind::Volume, id).await?.record;
        let volumes = self.files.volumes.in_pool(&record.pool);
        volumes.verify_drive().await?;
        let state = volumes.replica_state(id)?.unwrap_or_default();
        let is_in_sync = record.copies.contains(&*self.files.node);
        if is_in_sync && state.is_incomplete {
            return Err(Status::failed_precondition("the copy is incomplete"));
        }
        if !is_in_sync && !self.is_reusable(id)? {
            return Ok(ReplicaContents::default());
        }
        match volumes.snapshots(id).await {
            Ok(snapshots) => {
                Ok(ReplicaContents { snapshots: snapshots.into_iter().collect(), sync_id: state.sync_id })
            }
            Err(error) if is_in_sync || matches!(error, VolumeError::Disk(_)) => Err(error.into()),
            Err(_damaged) => Ok(ReplicaContents::default()),
        }
    }

    /// Whether a file was made as a replica. Any other one may hold data that exists nowhere else.
    fn is_reusable(&self, id: Uuid) -> Result<bool, Status> {
        let volumes = &self.files.volumes;
        Ok(volumes.exists(id)? && volumes.replica_state(id)?.is_some() && !volumes.has_backing_image(id)?)
    }

    /// Stops a replica's export, and changes its snapshots.
    pub(crate) async fn change_snapshots(&self, change: &SnapshotChange) -> Result<(), Status> {
        let SnapshotChange { volume: id, instance, epoch, ref node, action, ref snapshots } = *change;
        let volumes = &self.files.volumes;
        let _guard = self.files.locks.lock(id).await;
        let (owner, stored) = self.authorize_owner(id, instance, epoch, node).await?;
        let is_in_sync = stored.record.copies.contains(&*self.files.node);
        let restore = owner.restore.filter(|restore| restore.progress == RestoreProgress::Reverting);
        let is_allowed = match action {
            ReplicaSnapshotAction::Create => is_in_sync,
            ReplicaSnapshotAction::Delete => is_in_sync || self.is_reusable(id)?,
            ReplicaSnapshotAction::Restore => {
                is_in_sync && restore.is_some_and(|restore| *snapshots == [restore.snapshot])
            }
            ReplicaSnapshotAction::Unspecified => false,
        };
        if !is_allowed {
            return Err(Status::failed_precondition("the records do not call for this change of the copy"));
        }
        self.hypervisor.stop_export(id).await?;
        for snapshot in snapshots.iter().copied() {
            if action == ReplicaSnapshotAction::Restore {
                self.revert(id, snapshot).await?;
                continue;
            }
            // An interrupted attempt may have left an earlier state under the same name.
            volumes.delete_snapshot(id, snapshot).await?;
            if action == ReplicaSnapshotAction::Create {
                volumes.snapshot(id, snapshot).await?;
            }
        }
        Ok(())
    }

    async fn revert(&self, id: Uuid, snapshot: Uuid) -> Result<(), VolumeError> {
        let volumes = &self.files.volumes;
        // No bitmap records the change.
        if let Some(state) = volumes.replica_state(id)? {
            volumes.set_replica_state(id, ReplicaState { sync_id: None, ..state }).await?;
        }
        volumes.restore(id, snapshot).await
    }
}
