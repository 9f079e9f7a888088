//! Steps that manage the replicas of an instance's disks on another node.

use plasmavmc_proto::v1::OpenCopyRequest;
use uuid::Uuid;

use super::{Job, state_changed};
use crate::{
    editor::{PlaceReplica, SetInSyncReplica, Stored},
    hypervisor::{MirrorState, MirrorTarget},
    metadata::{keys::Kind, records::VolumeRecord},
    reconciler::{backoff::Failure, observed::StepOutput, steps::Step},
};

impl Job<'_> {
    /// Starts mirroring the guest's writes to a replica. The replica is still identical to the disk, so no
    /// data needs copying.
    pub(super) async fn attach_replica(self, id: Uuid) -> Result<StepOutput, Failure> {
        let replica_node = self.instance()?.volumes.get(&id).and_then(|volume| volume.copies.first());
        let attach = async {
            let target = self.open_replica(id, replica_node.ok_or_else(state_changed)?, false).await?;
            Ok::<_, Failure>(self.guest()?.activate_mirror(id, Some(target)).await?)
        };
        match attach.await {
            Ok(()) => self.replica_output(id, true, replica_node.cloned()).await,
            Err(Failure { reason, .. }) => {
                tracing::warn!(instance = %self.id, volume = %id, why = %reason, "a disk's copy was abandoned, and will be rebuilt");
                self.detach_replica(id).await
            }
        }
    }

    /// Detaches a replica that is missing the guest's writes. It is recorded as out of sync before the guest
    /// continues.
    pub(super) async fn detach_replica(self, id: Uuid) -> Result<StepOutput, Failure> {
        self.set_in_sync_replica(id, None).await?;
        self.guest()?.detach_mirror(id).await?;
        self.replica_output(id, false, None).await
    }

    /// Grows a disk to its recorded size if it is smaller. Detaches the replica first, because both must have
    /// the same size.
    pub(super) async fn grow_disk(self, id: Uuid) -> Result<StepOutput, Failure> {
        let instance = self.instance()?;
        let guest = self.guest()?;
        let bytes = instance.volumes.get(&id).ok_or_else(state_changed)?.size_bytes;
        if !guest.is_disk_smaller_than(id, bytes).await? {
            return Ok(StepOutput::Done);
        }
        let is_unmirrored = self.observed.replication.mirror_state(instance, id) == MirrorState::Unmirrored;
        let output = if is_unmirrored { StepOutput::Done } else { self.detach_replica(id).await? };
        guest.grow_disk(id, bytes).await?;
        Ok(output)
    }

    /// Places a replica on another node and starts synchronizing it.
    pub(super) async fn start_replica_sync(self, id: Uuid) -> Result<StepOutput, Failure> {
        let instance = self.instance()?;
        let node = self.services.node.as_str();
        let other_disks = instance.record().disks.iter().map(|disk| disk.volume).filter(|other| *other != id);
        let mut replica_nodes = other_disks.filter_map(|other| instance.volumes.get(&other)?.twin.as_deref());
        let preferred_node = instance.record().destination.as_deref().or_else(|| replica_nodes.next());
        let change = PlaceReplica { id, node, preferred_node };
        let (volume, _) =
            self.services.editor.edit(instance.project(), &self.services.author, &change).await?;
        let replica_node = volume.twin.ok_or_else(state_changed)?;
        let target = self.open_replica(id, &replica_node, true).await?;
        self.guest()?.start_mirror_sync(id, target).await?;
        self.replica_output(id, false, Some(replica_node)).await
    }

    /// Activates a fully synchronized replica and records it as in sync.
    pub(super) async fn finish_replica_sync(self, id: Uuid) -> Result<StepOutput, Failure> {
        let replica_node = self.instance()?.volumes.get(&id).and_then(|volume| volume.twin.clone());
        // An earlier attempt may have stopped at any point, and a mirror that is already active must not be
        // torn down.
        match self.guest()?.mirror_states().await?.get(&id) {
            Some(MirrorState::Synced) => self.guest()?.activate_mirror(id, None).await?,
            Some(MirrorState::Active) => {}
            _ => return Err(state_changed()),
        }
        self.set_in_sync_replica(id, replica_node.as_deref()).await?;
        self.replica_output(id, true, replica_node).await
    }

    /// Checks the cached in-sync status of every replica against the store, because the cache may lag behind
    /// the last commit. Call this before a guest starts or resumes: each in-sync replica must receive its
    /// writes or be marked out of sync.
    pub(super) async fn verify_replica_status(self) -> Result<(), Failure> {
        let instance = self.instance()?;
        for (id, volume) in &instance.volumes {
            if !instance.record().recovers && volume.twin.is_none() {
                continue;
            }
            let stored: Stored<VolumeRecord> =
                self.services.editor.get(Kind::Volume, instance.project(), *id).await?;
            if stored.record.copies.is_empty() == self.observed.replication.is_in_sync(instance, *id) {
                return Err(state_changed());
            }
        }
        Ok(())
    }

    /// Records which node, if any, has a replica with all acknowledged writes to the volume.
    pub(super) async fn set_in_sync_replica(self, id: Uuid, copy: Option<&str>) -> Result<(), Failure> {
        let change = SetInSyncReplica { id, node: &self.services.node, replica: copy };
        self.services.editor.edit(self.instance()?.project(), &self.services.author, &change).await?;
        Ok(())
    }

    /// Closes the remote replica of a volume that is no longer in use. If its node is unreachable, the
    /// replica stays open until it is deleted or reopened.
    pub(super) async fn close_replica(self, id: Uuid) -> Result<(), Failure> {
        let volume = self.instance()?.volumes.get(&id);
        let Some(replica_node) = volume.and_then(|volume| volume.twin.as_deref()) else { return Ok(()) };
        if let Err(status) = self.services.tunnels.close(replica_node, id.to_string()).await {
            tracing::info!(volume = %id, machine = replica_node, why = status.message(), "could not close a volume's replica");
        }
        Ok(())
    }

    /// Opens a connection to a replica, which disconnects all earlier writers.
    async fn open_replica(self, id: Uuid, replica_node: &str, is_new: bool) -> Result<MirrorTarget, Failure> {
        let record = self.instance()?.record();
        let send_snapshots = Step::SendSnapshots(id, record.generation);
        let request = OpenCopyRequest {
            volume_id: id.to_string(),
            instance_id: self.id.to_string(),
            epoch: record.epoch,
            machine: self.services.node.clone(),
            key: Vec::new(),
            is_new,
            keeps_snapshots: self.observed.completed_steps.contains(&send_snapshots),
        };
        Ok(self.services.tunnels.open(replica_node, request).await?)
    }

    /// Builds the output of a replication step, including the current mirror states.
    async fn replica_output(
        self,
        id: Uuid,
        is_in_sync: bool,
        node: Option<String>,
    ) -> Result<StepOutput, Failure> {
        let mirrors = self.guest()?.mirror_states().await?;
        Ok(StepOutput::Replica { id, status: (is_in_sync, node), mirrors })
    }
}
