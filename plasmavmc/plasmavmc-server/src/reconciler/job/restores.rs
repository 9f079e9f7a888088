//! Reverts an instance's disks to a snapshot. While replicas are being reverted, the record says so, and a
//! failover repeats the restore.

use futures::future::join_all;
use plasmavmc_proto::v1::ReplicaSnapshotAction;
use uuid::Uuid;

use super::{Job, NodeServices, replica_snapshots::Replica, state_changed};
use crate::{
    editor::SetRestoreProgress,
    images::files::run_blocking,
    metadata::records::{RestoreProgress, SnapshotCopy, VolumeRecord},
    reconciler::{
        backoff::Failure,
        journal::{History, Journal},
        observed::StepOutput,
    },
    volumes::{VolumeError, Volumes},
};

impl Job<'_> {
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

    /// Restores all disks to a snapshot, with the replicas that have it. The guest must not be running.
    pub(super) async fn restore(self, snapshot: Uuid) -> Result<StepOutput, Failure> {
        let record = self.instance()?.record();
        let restore = record.restore.ok_or_else(state_changed)?;
        let disks: Vec<Uuid> = record.disks.iter().map(|disk| disk.volume).collect();
        let replicas = self.keep_revertible_replicas(&disks, snapshot).await?;
        let records_progress = !replicas.is_empty() || !restore.progress.is_requested();
        if records_progress {
            self.set_restore_progress(restore.count, RestoreProgress::Reverting).await?;
        }
        let finish = async {
            let is_clean = self.revert_replicas(&replicas, snapshot).await?;
            if records_progress {
                self.set_restore_progress(restore.count, RestoreProgress::Done).await?;
            }
            Ok(History { restores: restore.count, is_clean, ..self.observed.history.clone() })
        };
        let NodeServices { volumes, journal, .. } = self.services;
        let history = restore_disks(volumes, (&disks, snapshot), journal, self.id, finish).await?;
        Ok(if history.is_clean { StepOutput::RestoredWithReplicas } else { StepOutput::Done })
    }

    /// Returns the replicas in sync that have the snapshot, and records the others as out of sync.
    async fn keep_revertible_replicas(
        self,
        disks: &[Uuid],
        snapshot: Uuid,
    ) -> Result<Vec<(Replica, SnapshotCopy)>, Failure> {
        let instance = self.instance()?;
        // After a failover, an older node would not complete the restore.
        let may_revert = self.services.editor.hosts().all_replicate_snapshots();
        let mut replicas = Vec::new();
        for id in disks.iter().copied().filter(|id| self.observed.replication.is_in_sync(instance, *id)) {
            let VolumeRecord { copies, replica_snapshots, .. } = self.stored_volume(id).await?;
            match copies.into_iter().next().zip(replica_snapshots.get(&snapshot)).filter(|_| may_revert) {
                Some((node, copy)) => replicas.push(((id, node), *copy)),
                None => self.set_in_sync_replica(id, None).await?,
            }
        }
        Ok(replicas)
    }

    /// Returns whether the replicas that remain in sync are identical to their disks.
    async fn revert_replicas(
        self,
        replicas: &[(Replica, SnapshotCopy)],
        snapshot: Uuid,
    ) -> Result<bool, Failure> {
        for (replica, _) in replicas {
            let result =
                Box::pin(self.change_replica(replica, ReplicaSnapshotAction::Restore, vec![snapshot])).await;
            if let Err(Failure { reason, .. }) = result {
                tracing::warn!(volume = %replica.0, %snapshot, why = reason, "could not restore a replica");
                self.set_in_sync_replica(replica.0, None).await?;
            }
        }
        Ok(!replicas.is_empty() && replicas.iter().all(|(_, copy)| *copy == SnapshotCopy::Identical))
    }

    async fn set_restore_progress(self, count: u64, progress: RestoreProgress) -> Result<(), Failure> {
        let change = SetRestoreProgress { id: self.id, node: &self.services.node, count, progress };
        self.services.editor.edit(self.instance()?.project(), &self.services.author, &change).await?;
        Ok(())
    }
}

/// Restores disks to a snapshot, runs `finish`, and writes its history to the journal. No guest may write to the
/// disks until then: a new process would restore them again and lose those writes.
async fn restore_disks(
    volumes: &Volumes,
    (disks, snapshot): (&[Uuid], Uuid),
    journal: &Journal,
    instance: Uuid,
    finish: impl Future<Output = Result<History, Failure>> + Send,
) -> Result<History, Failure> {
    // Let every restore finish, even if another one fails.
    let results = join_all(disks.iter().map(|disk| volumes.restore(*disk, snapshot))).await;
    results.into_iter().collect::<Result<(), VolumeError>>()?;
    let history = finish.await?;
    let journal = journal.clone();
    Ok(run_blocking(move || journal.write(instance, &history).map(|()| history)).await?)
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
        let restore =
            || restore_disks(&volumes, (&disks, snapshot), &journal, instance, async { Ok(history.clone()) });
        // Make the journal write fail, as a full disk would.
        fs::remove_dir(dir.path().join("instances")).unwrap();
        restore().await.unwrap_err();
        Journal::open(dir.path()).unwrap();
        restore().await.unwrap();
        assert_eq!(journal.read(instance), Some(history));
    }
}
