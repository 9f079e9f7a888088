//! Disks that leave this node: exports, images and moves of detached volumes. An instance's disks are read from a temporary snapshot.

use std::{sync::Arc, time::Duration};

use metadata_store::Version;
use plasmavmc_proto::v1::{ImageSpec, TransferUpdate};
use tokio::{
    sync::{OwnedSemaphorePermit, mpsc},
    time::timeout,
};
use tonic::Status;
use uuid::Uuid;

use super::{Reconciler, backoff::Failure, claims::Claim, job::Tools};
use crate::{
    editor::{BeginVolumeMove, CreateTemporarySnapshot, DeleteSnapshot, EditError, EndVolumeMove, Stored},
    images::files::room,
    metadata::{
        keys::Kind,
        records::{ImageRecord, InstanceRecord, SnapshotRecord, SnapshotState, VolumeRecord},
    },
    plan::{Instance, Plan},
    progress::Progress,
};

const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(600);

/// A snapshot that is being read. If this is dropped, the next review deletes it.
pub(super) struct TemporarySnapshot {
    pub(super) id: Uuid,
    /// As it was when the snapshot became ready.
    pub(super) instance: Arc<Instance>,
    _held: (Option<Claim>, OwnedSemaphorePermit),
}

impl Reconciler {
    pub(super) async fn take_snapshot(
        &self,
        project: &str,
        instance: Uuid,
    ) -> Result<TemporarySnapshot, Status> {
        let (tools, id) = (&self.tools, Uuid::now_v7());
        let held = (tools.claims.take(id), tools.transfers.acquire(project).await?);
        let (_, version) =
            tools.editor.edit(project, &tools.author, &CreateTemporarySnapshot { id, instance }).await?;
        let of = |plan: &Plan| {
            plan.instances
                .get(&instance)
                .and_then(|found| Some((Arc::clone(found), Arc::clone(found.snapshots.get(&id)?))))
        };
        let is_settled = |plan: &Arc<Plan>| {
            plan.version >= version
                && of(plan).is_none_or(|(_, snapshot)| snapshot.state != SnapshotState::Wanted)
        };
        drop(timeout(SNAPSHOT_TIMEOUT, self.plans.clone().wait_for(is_settled)).await);
        match of(&self.plan()) {
            Some((instance, snapshot)) if snapshot.state == SnapshotState::Ready => {
                Ok(TemporarySnapshot { id, instance, _held: held })
            }
            Some((_, snapshot)) if snapshot.state == SnapshotState::Failed => {
                Err(Status::failed_precondition(&snapshot.error))
            }
            _ => Err(Status::aborted(
                "no snapshot of the instance was taken; `photon vm show` says what it is doing",
            )),
        }
    }

    /// Deletes it, and fails if somebody else did so first: what was read from it may then be wrong.
    pub(super) async fn release_snapshot(&self, snapshot: &TemporarySnapshot) -> Result<(), Status> {
        let Stored::<SnapshotRecord> { project, id, version, record } =
            self.tools.editor.find(Kind::Snapshot, snapshot.id).await?;
        if record.state != SnapshotState::Ready {
            return Err(Status::aborted("the snapshot was deleted while it was read"));
        }
        self.tools
            .editor
            .edit(&project, &self.tools.author, &DeleteSnapshot { id, expected: version })
            .await?;
        Ok(())
    }

    /// Sends the chunks of a volume that have data.
    pub(crate) async fn export(
        &self,
        volume: &Stored<VolumeRecord>,
        updates: &mpsc::Sender<TransferUpdate>,
    ) -> Result<(), Status> {
        let (snapshot, _permit) = match volume.record.instance {
            Some(instance) => (Some(self.take_snapshot(&volume.project, instance).await?), None),
            None => (None, Some(self.tools.transfers.acquire(&volume.project).await?)),
        };
        let mut disk =
            self.tools.volumes.read(volume.id, snapshot.as_ref().map(|snapshot| snapshot.id)).await?;
        for done_bytes in disk.offsets() {
            let data = disk.read(done_bytes).await?.unwrap_or_default();
            let update = TransferUpdate {
                done_bytes,
                total_bytes: disk.size_bytes,
                data,
                ..TransferUpdate::default()
            };
            updates
                .send(update)
                .await
                .map_err(|_gone| Status::cancelled("the export's reader has disconnected"))?;
        }
        match &snapshot {
            Some(snapshot) => self.release_snapshot(snapshot).await,
            None => Ok(()),
        }
    }

    /// Stores an instance's boot disk as the data of a new image.
    pub(crate) async fn capture(
        &self,
        instance: &Stored<InstanceRecord>,
        (id, spec): (Uuid, &ImageSpec),
        progress: Progress<'_>,
    ) -> Result<ImageRecord, Status> {
        let boot = instance
            .record
            .visible_disks()
            .next()
            .ok_or(EditError::Precondition("the instance has no disk"))?
            .volume;
        let snapshot = self.take_snapshot(&instance.project, instance.id).await?;
        let mut disk = self.tools.volumes.read(boot, Some(snapshot.id)).await?;
        let mut staged = self.tools.volumes.stage(id, disk.size_bytes).await?;
        let file = staged.file().await?;
        for offset in disk.offsets() {
            if let Some(data) = disk.read(offset).await? {
                room(&file)?;
                staged.write(offset, &data).await?;
            }
            progress(offset, disk.size_bytes);
        }
        self.release_snapshot(&snapshot).await?;
        Ok(self.tools.images.import_file(id, spec, staged.file().await?).await?)
    }

    /// Moves a detached volume to another node.
    pub(crate) async fn move_volume(
        &self,
        volume: &Stored<VolumeRecord>,
        to: &str,
        progress: Progress<'_>,
    ) -> Result<(), Status> {
        let (Tools { editor, author, machine, copies, ways, .. }, id) = (&*self.tools, volume.id);
        if to == machine {
            return Ok(());
        }
        let _permit = self.tools.transfers.acquire(&volume.project).await?;
        let (twin, begun) =
            editor.edit(&volume.project, author, &BeginVolumeMove { id, from: machine, to }).await?;
        let sent = copies.send(ways, (id, &twin), true, progress).await;
        editor.edit(&volume.project, author, &EndVolumeMove { id, begun, has_arrived: sent.is_ok() }).await?;
        sent
    }
}

impl Tools {
    /// Deletes the temporary snapshots that a cancelled transfer or an earlier process has left.
    pub(super) async fn clear_temporary_snapshots(&self, plan: &Plan) -> Result<(), Failure> {
        for instance in plan.instances.values() {
            for (id, snapshot) in &instance.snapshots {
                if snapshot.is_temporary
                    && snapshot.state != SnapshotState::Going
                    && self.claims.take(*id).is_some()
                {
                    self.editor
                        .edit(
                            instance.project(),
                            &self.author,
                            &DeleteSnapshot { id: *id, expected: Version::ABSENT },
                        )
                        .await?;
                }
            }
        }
        Ok(())
    }
}
