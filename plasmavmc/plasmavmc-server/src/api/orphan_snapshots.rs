//! Makes a volume of a snapshot that survives only in an orphan.

use futures::FutureExt as _;
use photon_runtime::{advice::invalid_field, errors::chain};
use plasmavmc_proto::v1::{AdoptSnapshotRequest, CreateVolumeRequest, Volume};
use tonic::Status;
use uuid::Uuid;

use super::{
    Api,
    copies::parse_id,
    failure::may_have_happened,
    peers::{PeerCredentials, Route},
    wire,
};
use crate::{
    editor::{Author, EditError, ImportVolume, Stored},
    metadata::{
        keys::Kind,
        records::{SnapshotRecord, VolumeRecord},
    },
    spec::{self, ImportedVolume},
    volumes::{StagedVolume, Volumes},
};

/// A new volume, and where its record goes.
struct Adoption {
    project: String,
    author: Author,
    node: String,
    volume: ImportedVolume,
}

impl Api {
    /// Copies the snapshot on the orphan's node. A cancelled call leaves nothing behind.
    pub(super) async fn adopt_orphan_snapshot(
        &self,
        author: Author,
        credentials: PeerCredentials,
        request: AdoptSnapshotRequest,
    ) -> Result<Volume, Status> {
        let orphan = parse_id("id", &request.id)?;
        let snapshot = parse_id("snapshot_id", &request.snapshot_id)?;
        if request.machine.is_empty() {
            return Err(invalid_field("machine", "expected the name of the node that holds the orphan"));
        }
        let Stored { project, .. } = self.editor.find::<SnapshotRecord>(Kind::Snapshot, snapshot).await?;
        let storage = match self.route_to_node(&request.machine, credentials).await? {
            Route::Local(reconciler) => reconciler.volumes().clone(),
            Route::Remote(mut peer) => {
                let request = peer.request(request);
                let response = peer.nodes.adopt_snapshot(request).await;
                return Ok(response.map_err(|status| peer.map_error(&status))?.into_inner());
            }
        };
        if !storage.has_snapshot(orphan, snapshot).await? {
            return Err(invalid_field("snapshot_id", "it is not in that file; see: photon vm orphan list"));
        }
        let mut disk = storage.read(orphan, Some(snapshot)).await?;
        let pool = storage.pool_of(orphan)?.unwrap_or_default();
        let creation = CreateVolumeRequest {
            name: request.name,
            size_bytes: disk.size_bytes,
            pool,
            ..Default::default()
        };
        let record = spec::new_volume(&creation, None).map_err(EditError::from)?;
        let record = VolumeRecord { machine: Some(request.machine.clone()), ..record };
        let volume = ImportedVolume { id: Uuid::now_v7(), record, is_uefi_variables: false, is_copy: false };
        let change = ImportVolume { volume: &volume, node: &request.machine };
        self.editor.dry_run(&project, &author, &change).await?;
        let mut staged =
            storage.in_pool(&volume.record.pool).stage(volume.id, volume.record.size_bytes).await?;
        for offset in disk.offsets() {
            if let Some(data) = disk.read(offset).await? {
                staged.write(offset, &data).await?;
            }
        }
        let adoption = Adoption { project, author, node: request.machine, volume };
        self.detached
            .run("snapshot adoption", self.clone().commit_adoption(adoption, storage, staged).boxed())
            .await
    }

    async fn commit_adoption(
        self,
        adoption: Adoption,
        storage: Volumes,
        staged: StagedVolume,
    ) -> Result<Volume, Status> {
        let Adoption { project, author, node, volume } = adoption;
        let id = volume.id;
        storage.commit(staged).await?;
        let result =
            self.editor.edit(&project, &author, &ImportVolume { volume: &volume, node: &node }).await;
        if result.as_ref().is_err_and(|error| !may_have_happened(error))
            && matches!(self.editor.owning_project(id).await, Ok(None))
            && let Err(error) = storage.delete(id).await
        {
            tracing::warn!(volume = %id, error = %chain(&error), "a failed adoption left an orphan");
        }
        let ((_, record), version) = result?;
        Ok(wire::volume(Stored { project, id, version, record }))
    }
}
