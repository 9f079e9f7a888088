//! Snapshot steps. Snapshots are stored inside the disk files. They are managed through QEMU while the guest
//! runs, and directly in the files otherwise.

use futures::future::{join_all, try_join_all};
use uuid::Uuid;

use super::{Job, state_changed, without_output};
use crate::{
    editor::{FinishSnapshot, PurgeSnapshot},
    images::files::run_blocking,
    reconciler::{
        backoff::Failure,
        backup_views::ViewRequest,
        journal::{History, Journal},
        observed::{SnapshotProgress, StepOutput},
    },
    volumes::{VolumeError, Volumes},
};

impl Job<'_> {
    /// Takes a snapshot, or returns the failure reason. Cleans up and retries once, because an earlier
    /// attempt may have left an unrecorded partial snapshot.
    pub(super) async fn take_snapshot(self, id: Uuid) -> Result<(), String> {
        if self.observed.run.is_some()
            && let Some(request) = self.services.backup_views.take(id)
        {
            let Err(failure) = Box::pin(self.open_backup_view(id, request)).await else { return Ok(()) };
            tracing::warn!(instance = %self.id, why = failure.reason, "a backup reads from a snapshot, because copy-before-write failed");
        }
        if self.snapshot_all_disks(id).await.is_ok() {
            return Ok(());
        }
        // If the cleanup fails too, the retry reports the cause.
        drop(self.delete_from_disks(id).await);
        let result = self.snapshot_all_disks(id).await;
        if result.is_err() {
            drop(self.delete_from_disks(id).await);
        }
        result.map_err(|failure| failure.reason)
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
        let change = FinishSnapshot { id, outcome: outcome.clone() };
        self.services.editor.edit(self.instance()?.project(), &self.services.author, &change).await?;
        Ok(StepOutput::Done)
    }

    pub(super) async fn drop_snapshot(self, id: Uuid) -> Result<StepOutput, Failure> {
        without_output(self.delete_from_disks(id).await)
    }

    pub(super) async fn forget_snapshot(self, id: Uuid) -> Result<StepOutput, Failure> {
        let change = PurgeSnapshot { id };
        self.services.editor.edit(self.instance()?.project(), &self.services.author, &change).await?;
        Ok(StepOutput::Done)
    }

    /// Checks that every disk contains the snapshot, before the guest or any disk is changed.
    pub(super) async fn check_restore(self, snapshot: Uuid) -> Result<StepOutput, Failure> {
        for id in self.instance()?.record().disks.iter().map(|disk| disk.volume) {
            if !self.services.volumes.has_snapshot(id, snapshot).await? {
                return Ok(StepOutput::Snapshot(Err(format!(
                    "volume {id} has no snapshot {snapshot}; nothing was changed"
                ))));
            }
        }
        Ok(StepOutput::Done)
    }

    /// Restores all disks to a snapshot. The guest must not be running.
    pub(super) async fn restore(self, snapshot: Uuid) -> Result<StepOutput, Failure> {
        let instance = self.instance()?;
        let services = self.services;
        let disks: Vec<Uuid> = instance.record().disks.iter().map(|disk| disk.volume).collect();
        for id in &disks {
            // Replicas are not restored, so they fall out of sync.
            if self.observed.replication.is_in_sync(instance, *id) {
                self.set_in_sync_replica(*id, None).await?;
            }
        }
        let restores = instance.record().restore.map_or(0, |restore| restore.count);
        let history = History { restores, is_clean: false, ..self.observed.history.clone() };
        restore_disks(&services.volumes, (&disks, snapshot), &services.journal, (self.id, history)).await?;
        Ok(StepOutput::Done)
    }
}

/// Restores disks to a snapshot and records that in the journal. No guest may write to them until the journal
/// is written: a new process would restore them again and lose those writes.
async fn restore_disks(
    volumes: &Volumes,
    (disks, snapshot): (&[Uuid], Uuid),
    journal: &Journal,
    (instance, history): (Uuid, History),
) -> Result<(), Failure> {
    // Let every restore finish, even if another one fails.
    let results = join_all(disks.iter().map(|disk| volumes.restore(*disk, snapshot))).await;
    results.into_iter().collect::<Result<(), VolumeError>>()?;
    let journal = journal.clone();
    Ok(run_blocking(move || journal.write(instance, &history)).await?)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use tempfile::TempDir;

    use super::*;

    #[tokio::test]
    #[ignore = "needs qemu-img"]
    async fn restore_succeeds_only_if_journal_is_written() {
        let dir = TempDir::new().unwrap();
        let volumes = Volumes::new(dir.path()).unwrap();
        let journal = Journal::open(dir.path()).unwrap();
        let [instance, disk, snapshot] = [(); 3].map(|()| Uuid::now_v7());
        volumes.ensure(disk, 1 << 20, None).await.unwrap();
        volumes.snapshot(disk, snapshot).await.unwrap();
        let disks = [disk];
        let history = History { restores: 1, ..History::default() };
        let restore = || restore_disks(&volumes, (&disks, snapshot), &journal, (instance, history.clone()));
        // Make the journal write fail, as a full disk would.
        fs::remove_dir(dir.path().join("instances")).unwrap();
        restore().await.unwrap_err();
        Journal::open(dir.path()).unwrap();
        restore().await.unwrap();
        assert_eq!(journal.read(instance), Some(history));
    }
}
