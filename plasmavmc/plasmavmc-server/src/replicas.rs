//! Volume replicas: those that this node holds for other nodes, and the tunnels to its own replicas
//! elsewhere.
//!
//! An instance's node writes to both files through [QEMU](crate::hypervisor), and this module controls
//! access. A replica is exported to one node at a time, under a fresh key. The instance's epoch increases
//! whenever it changes nodes, which fences a former owner that has not yet noticed the change.

mod files;
mod locks;
mod retention;
mod set_aside;
mod snapshots;
mod transfer;
mod tunnels;

use std::{collections::BTreeSet, io, net::IpAddr, sync::Arc};

use photon_runtime::errors::chain;
use tonic::Status;
use uuid::Uuid;

use self::{files::Files, locks::VolumeLocks};
pub(crate) use self::{
    retention::ReleaseTimes,
    snapshots::{ReplicaContents, SnapshotChange},
    transfer::VolumeSender,
    tunnels::{OpenReplica, Tunnels},
};
use crate::{
    editor::{EditError, Editor, Stored},
    hypervisor::{Disk, Hypervisor},
    metadata::{
        keys::Kind,
        records::{InstanceRecord, VolumeRecord},
    },
    volumes::{ReplicaState, VolumeError, Volumes},
};

/// The replicas that this node holds for other nodes. Clones share state.
#[derive(Debug, Clone)]
pub(crate) struct Copies {
    files: Files,
    /// The address of the replica exports, if it differs from the control API's.
    pub(crate) address: Option<IpAddr>,
    hypervisor: Hypervisor,
}

/// A node's request for write access to a replica.
#[derive(Debug)]
pub(crate) struct Writer {
    pub(crate) volume: Uuid,
    pub(crate) instance: Uuid,
    pub(crate) epoch: u64,
    pub(crate) node: String,
    /// The export's key, hex-encoded.
    pub(crate) key: String,
    /// Start a synchronization. An existing file is discarded unless it has one of `sync_ids`.
    pub(crate) is_new: bool,
    /// With `is_new`, keep the existing file, whose snapshots have just been transferred.
    pub(crate) keeps_snapshots: bool,
    /// The states that the writer can bring up to date. `None` for an older release, which never confirms.
    pub(crate) sync_ids: Option<Vec<Uuid>>,
}

impl Copies {
    pub(crate) fn new(
        (node, address): (Arc<str>, Option<IpAddr>),
        editor: Editor,
        hypervisor: Hypervisor,
        volumes: Volumes,
    ) -> Self {
        let files = Files { node, editor, volumes, locks: VolumeLocks::default() };
        Self { files, address, hypervisor }
    }

    /// Exports a replica to the writer and disconnects any previous one. Returns the export's port, and the
    /// file's sync ID if the writer knows it.
    pub(crate) async fn open(&self, writer: &Writer) -> Result<(u16, Option<Uuid>), Status> {
        let id = writer.volume;
        let volumes = &self.files.volumes;
        let _guard = self.files.locks.lock(id).await;
        let Stored { record, version, .. } = self.authorize_writer(writer).await?;
        // Nothing is discarded on a drive that could not take a new file.
        volumes.in_pool(&record.pool).verify_drive().await?;
        self.hypervisor.stop_export(id).await?;
        let state = volumes.replica_state(id)?.unwrap_or_default();
        let known_ids = writer.sync_ids.as_deref().unwrap_or_default();
        let mut sync_id = state.sync_id.filter(|sync_id| known_ids.contains(sync_id));
        if sync_id.is_some() && self.is_file_lost(id).await? {
            sync_id = None;
        }
        if writer.is_new {
            if sync_id.is_none() && !writer.keeps_snapshots {
                self.files.dispose(id).await?;
            }
            let is_incomplete = writer.sync_ids.is_some();
            volumes
                .set_replica_state(id, ReplicaState { start_version: version.0, sync_id, is_incomplete })
                .await?;
        } else if state.is_incomplete || (sync_id.is_none() && !known_ids.is_empty()) {
            // The records may have been restored from a backup.
            return Err(Status::failed_precondition("the copy is incomplete or outdated"));
        } else if volumes.has_backing_image(id)? {
            // A guest ran on this file before it moved. An export would write to it without its image.
            return Err(Status::failed_precondition("the copy depends on an image"));
        }
        let disk = self
            .prepare_file(writer, &record)
            .await
            .map_err(|error| Status::unavailable(format!("cannot prepare the copy: {}", chain(&error))))?;
        Ok((self.hypervisor.export(&disk, &writer.key).await?, sync_id))
    }

    /// Records that a replica is complete, if its export has one of the `ports` that `node` writes to.
    pub(crate) async fn confirm(
        &self,
        id: Uuid,
        node: &str,
        ports: &[u32],
        sync_id: Uuid,
    ) -> Result<(), Status> {
        let Files { volumes, editor, locks, .. } = &self.files;
        let _guard = locks.lock(id).await;
        let record: VolumeRecord = editor.find(Kind::Volume, id).await?.record;
        let is_connected = self.hypervisor.export_port(id)?.is_some_and(|port| ports.contains(&port));
        if !is_connected || record.machine.as_deref() != Some(node) {
            return Err(Status::failed_precondition(format!("node {node} does not write to this copy")));
        }
        let previous = volumes.replica_state(id)?.unwrap_or_default();
        let state = ReplicaState { sync_id: Some(sync_id), is_incomplete: false, ..previous };
        volumes.set_replica_state(id, state).await?;
        self.files.delete_previous(id).await
    }

    /// Whether a replica's file is missing or damaged, as opposed to temporarily unavailable.
    async fn is_file_lost(&self, id: Uuid) -> io::Result<bool> {
        let volumes = &self.files.volumes;
        Ok(!volumes.exists(id)? || volumes.size_bytes(id).await.is_err_and(|error| error.is_permanent()))
    }

    /// Disconnects a replica's writer. After this returns, a node that has lost the volume can no longer
    /// write to it.
    pub(crate) async fn close(&self, volume: Uuid) -> io::Result<()> {
        let _guard = self.files.locks.lock(volume).await;
        self.hypervisor.stop_export(volume).await
    }

    /// Deletes a volume's files if there is a deletion record for them.
    pub(crate) async fn discard(&self, volume: Uuid) -> Result<(), Status> {
        let _guard = self.files.locks.lock(volume).await;
        self.files.discard(volume, self.hypervisor.stop_export(volume)).await
    }

    /// Finds orphaned volume files on this node and publishes them for operators. Volumes in `known` are
    /// skipped.
    ///
    /// `is_report_empty` says that the stored report is known to list no volumes, which spares reading it.
    pub(crate) async fn report_orphans(
        &self,
        known: &BTreeSet<Uuid>,
        is_report_empty: bool,
    ) -> Result<BTreeSet<Uuid>, Status> {
        let unknown = self.files.find_orphans(known).await?;
        if !(unknown.is_empty() && is_report_empty) {
            self.files.publish(&unknown).await?;
        }
        Ok(unknown)
    }

    /// Restores or deletes files that were kept for backups.
    pub(crate) async fn review_trash(&self, pool: &str, released: &mut ReleaseTimes) -> Result<(), Status> {
        let files = Files { volumes: self.files.volumes.in_pool(pool), ..self.files.clone() };
        files.review_trash(files.volumes.space()?, released).await
    }

    /// Checks against the current records that the writer may open the replica. Returns the volume.
    async fn authorize_writer(&self, writer: &Writer) -> Result<Stored<VolumeRecord>, Status> {
        let (_, stored) =
            self.authorize_owner(writer.volume, writer.instance, writer.epoch, &writer.node).await?;
        match (stored.record.copies.contains(&*self.files.node), writer.is_new) {
            (true, true) => {
                Err(Status::failed_precondition("the copy is an active replica, and would be lost"))
            }
            (false, false) => Err(Status::failed_precondition("the copy is incomplete")),
            (true, false) | (false, true) => Ok(stored),
        }
    }

    /// Checks that `node` has the instance and the volume, and that this node has the replica. Returns both
    /// records.
    async fn authorize_owner(
        &self,
        volume: Uuid,
        instance: Uuid,
        epoch: u64,
        node: &str,
    ) -> Result<(InstanceRecord, Stored<VolumeRecord>), Status> {
        let Files { node: local_node, editor, .. } = &self.files;
        let owning_project = editor.owning_project(instance).await.map_err(EditError::from)?;
        let project =
            owning_project.ok_or_else(|| Status::failed_precondition("the instance no longer exists"))?;
        let owner: Stored<InstanceRecord> = editor.get(Kind::Instance, &project, instance).await?;
        let stored: Stored<VolumeRecord> = editor.get(Kind::Volume, &project, volume).await?;
        let owner = owner.record;
        let record = &stored.record;
        if (owner.machine.as_str(), owner.epoch, record.instance) != (node, epoch, Some(instance))
            || record.machine.as_deref() != Some(node)
        {
            let message = format!("volume {volume} no longer belongs to node {node}");
            return Err(Status::failed_precondition(message));
        }
        if record.twin.as_deref() != Some(&**local_node) {
            let message = format!("volume {volume} has no copy at node {local_node}");
            return Err(Status::failed_precondition(message));
        }
        Ok((owner, stored))
    }

    /// Prepares the replica's file, which never has a backing image.
    async fn prepare_file(&self, writer: &Writer, record: &VolumeRecord) -> Result<Disk, VolumeError> {
        let volumes = self.files.volumes.in_pool(&record.pool);
        if (!writer.is_new || writer.keeps_snapshots) && !volumes.exists(writer.volume)? {
            return Err(io::Error::from(io::ErrorKind::NotFound).into());
        }
        let disk = volumes.ensure(writer.volume, record.size_bytes, None).await?;
        // A guest may have run on this file before it moved.
        volumes.remove_bitmaps(writer.volume, false).await?;
        Ok(disk)
    }
}
