//! Volume replicas: those that this node holds for other nodes, and the tunnels to its own replicas
//! elsewhere.
//!
//! An instance's node writes to both files through [QEMU](crate::hypervisor), and this module controls
//! access. A replica is exported to one node at a time, under a fresh key. The instance's epoch increases
//! whenever it changes nodes, which fences a former owner that has not yet noticed the change.

mod files;
mod retention;
mod transfer;
mod tunnels;

use std::{collections::BTreeSet, io, net::IpAddr, sync::Arc};

use metadata_store::Version;
use photon_runtime::errors::chain;
use tokio::sync::Mutex;
use tonic::Status;
use uuid::Uuid;

use self::files::Files;
pub(crate) use self::{retention::ReleaseTimes, tunnels::Tunnels};
use crate::{
    editor::{EditError, Editor, Stored},
    hypervisor::{Disk, Hypervisor},
    metadata::{
        keys::Kind,
        records::{InstanceRecord, VolumeRecord},
    },
    volumes::{VolumeError, Volumes},
};

/// The replicas that this node holds for other nodes. Clones share state.
#[derive(Debug, Clone)]
pub(crate) struct Copies {
    files: Files,
    /// The address of the replica exports, if it differs from the control API's.
    pub(crate) address: Option<IpAddr>,
    hypervisor: Hypervisor,
    /// Serializes the opening, closing and deletion of replicas.
    export_lock: Arc<Mutex<()>>,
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
    /// Start a new replica, discarding any existing file.
    pub(crate) is_new: bool,
    /// With `is_new`, keep the existing file, whose snapshots have just been transferred.
    pub(crate) keeps_snapshots: bool,
}

impl Copies {
    pub(crate) fn new(
        (node, address): (Arc<str>, Option<IpAddr>),
        editor: Editor,
        hypervisor: Hypervisor,
        volumes: Volumes,
    ) -> Self {
        let files = Files { node, editor, volumes };
        Self { files, address, hypervisor, export_lock: Arc::default() }
    }

    /// Exports a replica to the writer and disconnects any previous one. Returns the export's port.
    pub(crate) async fn open(&self, writer: &Writer) -> Result<u16, Status> {
        let _guard = self.export_lock.lock().await;
        let (size_bytes, version) = self.authorize_writer(writer).await?;
        self.hypervisor.stop_export(writer.volume).await?;
        if writer.is_new && !writer.keeps_snapshots {
            self.files.dispose(writer.volume).await?;
            self.files.volumes.mark_replica(writer.volume, version.0)?;
        }
        let disk = self
            .prepare_file(writer, size_bytes)
            .await
            .map_err(|error| Status::unavailable(format!("cannot prepare the copy: {}", chain(&error))))?;
        Ok(self.hypervisor.export(&disk, &writer.key).await?)
    }

    /// Disconnects a replica's writer. After this returns, a node that has lost the volume can no longer
    /// write to it.
    pub(crate) async fn close(&self, volume: Uuid) -> io::Result<()> {
        let _guard = self.export_lock.lock().await;
        self.hypervisor.stop_export(volume).await
    }

    /// Deletes a volume's files if there is a deletion record for them.
    pub(crate) async fn discard(&self, volume: Uuid) -> Result<(), Status> {
        let _guard = self.export_lock.lock().await;
        self.files.discard(volume, self.hypervisor.stop_export(volume)).await
    }

    /// Finds orphaned volume files on this node and publishes them for operators. Volumes in `known` are
    /// skipped.
    pub(crate) async fn report_orphans(&self, known: &BTreeSet<Uuid>) -> Result<BTreeSet<Uuid>, Status> {
        let unknown = self.files.find_orphans(known).await?;
        self.files.publish(&unknown).await?;
        Ok(unknown)
    }

    /// Restores or deletes files that were kept for backups.
    pub(crate) async fn review_trash(&self, released: &mut ReleaseTimes) -> Result<(), Status> {
        let _guard = self.export_lock.lock().await;
        self.files.review_trash(self.files.volumes.space()?, released).await
    }

    /// Checks against the current records that the writer may open the replica. Returns the volume's size and
    /// record version.
    async fn authorize_writer(&self, writer: &Writer) -> Result<(u64, Version), Status> {
        let Writer { volume, instance, epoch, node, is_new, .. } = writer;
        let Files { node: local_node, editor, .. } = &self.files;
        let owning_project = editor.owning_project(*instance).await.map_err(EditError::from)?;
        let project =
            owning_project.ok_or_else(|| Status::failed_precondition("the instance no longer exists"))?;
        let owner: Stored<InstanceRecord> = editor.get(Kind::Instance, &project, *instance).await?;
        let stored: Stored<VolumeRecord> = editor.get(Kind::Volume, &project, *volume).await?;
        let owner = owner.record;
        let record = stored.record;
        if (&owner.machine, owner.epoch, record.instance) != (node, *epoch, Some(*instance))
            || record.machine.as_ref() != Some(node)
        {
            let message = format!("volume {volume} no longer belongs to node {node}");
            return Err(Status::failed_precondition(message));
        }
        if record.twin.as_deref() != Some(&**local_node) {
            let message = format!("volume {volume} has no copy at node {local_node}");
            return Err(Status::failed_precondition(message));
        }
        match (record.copies.contains(&**local_node), is_new) {
            (true, true) => {
                Err(Status::failed_precondition("the copy is an active replica, and would be lost"))
            }
            (false, false) => Err(Status::failed_precondition("the copy is incomplete")),
            (true, false) | (false, true) => Ok((record.size_bytes, stored.version)),
        }
    }

    /// Prepares the replica's file, which never has a backing image.
    async fn prepare_file(&self, writer: &Writer, size_bytes: u64) -> Result<Disk, VolumeError> {
        let volumes = &self.files.volumes;
        if (!writer.is_new || writer.keeps_snapshots) && !volumes.exists(writer.volume)? {
            return Err(io::Error::from(io::ErrorKind::NotFound).into());
        }
        volumes.ensure(writer.volume, size_bytes, None).await
    }
}
