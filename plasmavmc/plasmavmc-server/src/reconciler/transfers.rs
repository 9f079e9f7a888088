//! Disks that leave this node: exports, images and moves of detached volumes. An instance's disks are read
//! from a temporary snapshot.

use std::{sync::Arc, time::Duration};

use metadata_store::Version;
use plasmavmc_proto::v1::{ImageSpec, TransferUpdate};
use tokio::{
    sync::{OwnedSemaphorePermit, mpsc},
    time::{sleep, timeout},
};
use tonic::Status;
use uuid::Uuid;

use super::{Reconciler, backoff::Failure, claims::Claim, job::NodeServices};
use crate::{
    editor::{BeginVolumeMove, CreateTemporarySnapshot, DeleteSnapshot, EditError, EndVolumeMove, Stored},
    images::files::available_bytes,
    metadata::{
        keys::Kind,
        records::{ImageRecord, InstanceRecord, SnapshotRecord, SnapshotState, VolumeRecord},
    },
    plan::{Instance, Plan},
    progress::Progress,
};

const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(600);
const CLAIM_RETRY_DELAY: Duration = Duration::from_millis(100);

/// A snapshot that is being read. Once this is dropped, the sweeper deletes the snapshot.
pub(crate) struct TemporarySnapshot {
    pub(crate) id: Uuid,
    /// The instance at the time when the snapshot became ready.
    pub(crate) instance: Arc<Instance>,
    _guards: (Option<Claim>, OwnedSemaphorePermit),
}

impl Reconciler {
    pub(crate) async fn take_snapshot(
        &self,
        project: &str,
        instance: Uuid,
    ) -> Result<TemporarySnapshot, Status> {
        self.take_snapshot_as(Uuid::now_v7(), project, instance).await
    }

    pub(super) async fn take_snapshot_as(
        &self,
        id: Uuid,
        project: &str,
        instance: Uuid,
    ) -> Result<TemporarySnapshot, Status> {
        let services = &self.services;
        let guards = (services.claims.try_claim(id), services.transfers.acquire(project).await?);
        let (_, version) = services
            .editor
            .edit(project, &services.author, &CreateTemporarySnapshot { id, instance })
            .await?;
        let find_snapshot = |plan: &Plan| {
            let planned = plan.instances.get(&instance)?;
            let snapshot = planned.snapshots.get(&id)?;
            Some((Arc::clone(planned), Arc::clone(snapshot)))
        };
        let is_settled = |plan: &Arc<Plan>| {
            plan.version >= version
                && find_snapshot(plan).is_none_or(|(_, snapshot)| snapshot.state != SnapshotState::Wanted)
        };
        drop(timeout(SNAPSHOT_TIMEOUT, self.plans.clone().wait_for(is_settled)).await);
        match find_snapshot(&self.plan()) {
            Some((instance, snapshot)) if snapshot.state == SnapshotState::Ready => {
                Ok(TemporarySnapshot { id, instance, _guards: guards })
            }
            Some((_, snapshot)) if snapshot.state == SnapshotState::Failed => {
                Err(Status::failed_precondition(&snapshot.error))
            }
            _ => Err(Status::aborted(
                "no snapshot of the instance was taken; check its state with `photon vm show`",
            )),
        }
    }

    /// Deletes the snapshot. Fails if it was already deleted, because the data read from it may then be
    /// wrong.
    pub(crate) async fn release_snapshot(&self, snapshot: &TemporarySnapshot) -> Result<(), Status> {
        let Stored::<SnapshotRecord> { project, id, version, record } =
            self.services.editor.find(Kind::Snapshot, snapshot.id).await?;
        if record.state != SnapshotState::Ready {
            return Err(Status::aborted("the snapshot was deleted while it was read"));
        }
        let change = DeleteSnapshot { id, expected: version };
        self.services.editor.edit(&project, &self.services.author, &change).await?;
        Ok(())
    }

    /// Streams a volume's chunks that contain data.
    pub(crate) async fn export(
        &self,
        volume: &Stored<VolumeRecord>,
        updates: &mpsc::Sender<TransferUpdate>,
    ) -> Result<(), Status> {
        let (snapshot, _permit) = match volume.record.instance {
            Some(instance) => (Some(self.take_snapshot(&volume.project, instance).await?), None),
            None => (None, Some(self.services.transfers.acquire(&volume.project).await?)),
        };
        let mut disk =
            self.services.volumes.read(volume.id, snapshot.as_ref().map(|snapshot| snapshot.id)).await?;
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
                .map_err(|_closed| Status::cancelled("the export's reader has disconnected"))?;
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
        let boot_volume = instance
            .record
            .visible_disks()
            .next()
            .ok_or(EditError::Precondition("the instance has no disk"))?
            .volume;
        let snapshot = self.take_snapshot(&instance.project, instance.id).await?;
        let mut disk = self.services.volumes.read(boot_volume, Some(snapshot.id)).await?;
        let mut staged = self.services.volumes.stage(id, disk.size_bytes).await?;
        let file = staged.file().await?;
        for offset in disk.offsets() {
            if let Some(data) = disk.read(offset).await? {
                available_bytes(&file)?;
                staged.write(offset, &data).await?;
            }
            progress(offset, disk.size_bytes);
        }
        self.release_snapshot(&snapshot).await?;
        Ok(self.services.images.import_file(id, spec, staged.file().await?).await?)
    }

    /// Moves a detached volume to another node.
    pub(crate) async fn move_volume(
        &self,
        volume: &Stored<VolumeRecord>,
        to: &str,
        progress: Progress<'_>,
    ) -> Result<(), Status> {
        let NodeServices { editor, author, node, copies, tunnels, .. } = &*self.services;
        let id = volume.id;
        if to == node {
            return Ok(());
        }
        let _permit = self.services.transfers.acquire(&volume.project).await?;
        // Without the claim, the destination would be deleted as an unneeded replica.
        let _claim = loop {
            match self.services.claims.try_claim(id) {
                Some(claim) => break claim,
                None => sleep(CLAIM_RETRY_DELAY).await,
            }
        };
        let (destination, begin_version) =
            editor.edit(&volume.project, author, &BeginVolumeMove { id, from: node, to }).await?;
        let result = copies.send(tunnels, id, &destination, progress).await;
        editor
            .edit(
                &volume.project,
                author,
                &EndVolumeMove { id, start_version: begin_version, is_complete: result.is_ok() },
            )
            .await?;
        result
    }
}

impl NodeServices {
    /// Deletes the temporary snapshots that a cancelled transfer or an earlier process has left.
    pub(super) async fn clear_temporary_snapshots(&self, plan: &Plan) -> Result<(), Failure> {
        for instance in plan.instances.values() {
            for (id, snapshot) in &instance.snapshots {
                if snapshot.is_temporary
                    && snapshot.state != SnapshotState::Going
                    && self.claims.try_claim(*id).is_some()
                {
                    let change = DeleteSnapshot { id: *id, expected: Version::ABSENT };
                    self.editor.edit(instance.project(), &self.author, &change).await?;
                }
            }
        }
        Ok(())
    }
}
