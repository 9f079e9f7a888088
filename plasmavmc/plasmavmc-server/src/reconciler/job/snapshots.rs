//! Snapshot steps. Snapshots are stored inside the disk files. They are managed through QEMU while the guest
//! runs, and directly in the files otherwise.

use futures::future::try_join_all;
use plasmavmc_proto::v1::ReplicaSnapshotAction;
use uuid::Uuid;

use super::{Job, replica_snapshots::Replica, state_changed};
use crate::{
    editor::{CopiedSnapshot, FinishSnapshot, PurgeSnapshot},
    metadata::records::SnapshotCopy,
    reconciler::{
        backoff::Failure,
        backup_views::ViewRequest,
        observed::{SnapshotProgress, StepOutput},
    },
};

impl Job<'_> {
    /// Takes a snapshot, and returns the replicas that have it or the failure reason. Cleans up and retries once,
    /// because an earlier attempt may have left an unrecorded partial snapshot.
    pub(super) async fn take_snapshot(self, id: Uuid) -> Result<Vec<CopiedSnapshot>, String> {
        if self.observed.run.is_some()
            && let Some(request) = self.services.backup_views.take(id)
        {
            let Err(failure) = Box::pin(self.open_backup_view(id, request)).await else {
                return Ok(Vec::new());
            };
            tracing::warn!(instance = %self.id, why = failure.reason, "a backup reads from a snapshot, because copy-before-write failed");
        }
        if let Ok(copies) = self.create_everywhere(id).await {
            return Ok(copies);
        }
        // If the cleanup fails too, the retry reports the cause.
        drop(self.delete_everywhere(id).await);
        let result = self.create_everywhere(id).await;
        if result.is_err() {
            drop(self.delete_everywhere(id).await);
        }
        result.map_err(|failure| failure.reason)
    }

    async fn create_everywhere(self, id: Uuid) -> Result<Vec<CopiedSnapshot>, Failure> {
        let replicas =
            self.change_snapshot(ReplicaSnapshotAction::Create, id, self.snapshot_all_disks(id)).await?;
        // A write that has failed, or was in flight at a crash, may have reached only one of the files.
        let is_identical = match self.observed.run {
            Some(_) => !self.guest()?.has_had_local_failure(),
            None => self.observed.history.is_clean,
        };
        let copy = if is_identical { SnapshotCopy::Identical } else { SnapshotCopy::CrashConsistent };
        Ok(replicas.into_iter().map(|(volume, node)| CopiedSnapshot { volume, node, copy }).collect())
    }

    async fn delete_everywhere(self, id: Uuid) -> Result<Vec<Replica>, Failure> {
        self.change_snapshot(ReplicaSnapshotAction::Delete, id, self.delete_from_disks(id)).await
    }

    /// Runs `local`, and makes the same change in the replicas unless the snapshot is temporary.
    async fn change_snapshot(
        self,
        action: ReplicaSnapshotAction,
        id: Uuid,
        local: impl Future<Output = Result<(), Failure>> + Send,
    ) -> Result<Vec<Replica>, Failure> {
        let local = Box::pin(local);
        if self.instance()?.snapshots.get(&id).is_some_and(|snapshot| snapshot.is_temporary) {
            return local.await.map(|()| Vec::new());
        }
        Box::pin(self.change_both_copies(action, id, local)).await
    }

    async fn open_backup_view(self, id: Uuid, request: ViewRequest) -> Result<(), Failure> {
        let guest = self.guest()?;
        for disk in &guest.spec().disks {
            if !disk.is_read_only {
                self.drop_untrusted_bitmaps(disk.id).await?;
            }
        }
        guest.freeze().await?;
        let view = guest.open_backup_view(id, &request.series).await;
        guest.thaw().await;
        // If the backup was cancelled, the deletion of its snapshot closes the view.
        drop(request.response.send(view?));
        Ok(())
    }

    async fn snapshot_all_disks(self, id: Uuid) -> Result<(), Failure> {
        if self.observed.run.is_some() {
            let guest = self.guest()?;
            if self.instance()?.snapshots.get(&id).is_some_and(|snapshot| snapshot.is_temporary) {
                guest.freeze().await?;
            }
            let result = guest.snapshot(id).await;
            guest.thaw().await;
            return Ok(result?);
        }
        let disks = self.instance()?.record().disks.iter();
        try_join_all(disks.map(async |disk| self.services.volumes.snapshot(disk.volume, id).await)).await?;
        Ok(())
    }

    /// Deletes a snapshot from all disks that contain it, through QEMU for those that the guest has open. A
    /// volume that is now attached to another instance keeps the snapshot until the volume is deleted.
    async fn delete_from_disks(self, id: Uuid) -> Result<(), Failure> {
        let instance = self.instance()?;
        let run = self.observed.run.as_ref();
        if run.is_some() {
            self.guest()?.delete_snapshot(id).await?;
        }
        let Some(snapshot) = instance.snapshots.get(&id) else { return Ok(()) };
        let is_free = |volume: &Uuid| {
            let is_open = run.is_some_and(|run| run.disks.contains(volume));
            let owner = instance.volumes.get(volume).and_then(|record| record.instance);
            !is_open && owner.is_none_or(|owner| owner == instance.id)
        };
        let local_volumes = self.services.volumes.list().await?;
        for volume in snapshot.volumes.intersection(&local_volumes).copied().filter(is_free) {
            self.services.volumes.delete_snapshot(volume, id).await?;
        }
        Ok(())
    }

    pub(super) async fn record_snapshot_outcome(self, id: Uuid) -> Result<StepOutput, Failure> {
        let Some(SnapshotProgress::Taken(outcome)) = self.observed.snapshots.get(&id) else {
            return Err(state_changed());
        };
        let copies = self.observed.snapshot_copies.get(&id).cloned().unwrap_or_default();
        let change = FinishSnapshot { id, outcome: outcome.clone(), copies };
        self.services.editor.edit(self.instance()?.project(), &self.services.author, &change).await?;
        Ok(StepOutput::Done)
    }

    /// A replica that cannot be reached keeps the snapshot in its list, and deletes it when it is next attached.
    pub(super) async fn drop_snapshot(self, id: Uuid) -> Result<StepOutput, Failure> {
        for (volume, node) in self.delete_everywhere(id).await? {
            let mut snapshots = self.stored_volume(volume).await?.replica_snapshots;
            if snapshots.remove(&id).is_some() {
                self.set_replica_snapshots(volume, &node, &snapshots).await?;
            }
        }
        Ok(StepOutput::Done)
    }

    pub(super) async fn forget_snapshot(self, id: Uuid) -> Result<StepOutput, Failure> {
        let change = PurgeSnapshot { id };
        self.services.editor.edit(self.instance()?.project(), &self.services.author, &change).await?;
        Ok(StepOutput::Done)
    }
}
