//! Steps that manage the replicas of an instance's disks on another node.

use std::{collections::BTreeMap, time::Instant};

use plasmavmc_proto::v1::{ConfirmReplicaRequest, OpenCopyRequest};
use tonic::{Code, Status};
use uuid::Uuid;

use super::{Job, state_changed};
use crate::{
    editor::{AssignStandby, PlaceReplica, SetInSyncReplica, Stored},
    hypervisor::MirrorState,
    metadata::{keys::Kind, records::VolumeRecord},
    reconciler::{backoff::Failure, observed::StepOutput},
    replicas::OpenReplica,
    standby::Relocation,
};

/// What the replica's node does with its file when a writer connects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Opening {
    /// The file has all writes.
    InSync,
    /// The file is replaced, unless it can catch up.
    Empty,
    /// The file is kept for its snapshots, and then synchronized.
    WithSnapshots,
}

impl Job<'_> {
    /// Attaches the replica of a guest that has not run yet.
    pub(super) async fn join_replica(self, id: Uuid) -> Result<StepOutput, Failure> {
        let instance = self.instance()?;
        let volume = instance.volumes.get(&id).ok_or_else(state_changed)?;
        // The replica's node may have been down when a snapshot was deleted.
        if let Some(node) = &volume.twin
            && volume.replica_snapshots.keys().any(|snapshot| !instance.snapshots.contains_key(snapshot))
            && let Err(Failure { reason, .. }) = self.review_replica(id, node).await
        {
            tracing::info!(volume = %id, why = reason, "could not remove deleted snapshots from a replica");
        }
        self.attach_replica(id).await
    }

    /// Starts mirroring the guest's writes to a replica. The replica is still identical to the disk, so no
    /// data needs copying.
    pub(super) async fn attach_replica(self, id: Uuid) -> Result<StepOutput, Failure> {
        let replica_node = self.instance()?.volumes.get(&id).and_then(|volume| volume.twin.as_ref());
        let attach = async {
            let node = replica_node.ok_or_else(state_changed)?;
            let replica = self.open_replica(id, node, Opening::InSync).await?;
            self.guest()?.activate_mirror(id, Some(replica.target)).await?;
            if replica.sync_id.is_none() && !self.confirm_replica(id, node).await? {
                return Err(state_changed());
            }
            Ok(())
        };
        match attach.await {
            Ok(()) => self.replica_output(id, true, replica_node.cloned()).await,
            Err(Failure { reason, .. }) => {
                tracing::warn!(instance = %self.id, volume = %id, why = %reason, "a disk's copy cannot be attached, and will be synchronized later");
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
    /// the same size. Its node grows it before it catches up.
    pub(super) async fn grow_disk(self, id: Uuid) -> Result<StepOutput, Failure> {
        let instance = self.instance()?;
        let guest = self.guest()?;
        let bytes = instance.volumes.get(&id).ok_or_else(state_changed)?.size_bytes;
        if !guest.is_disk_smaller_than(id, bytes).await? {
            return Ok(StepOutput::Done);
        }
        let is_unmirrored = self.observed.replication.mirror_state(instance, id) == MirrorState::Unmirrored;
        let output = if is_unmirrored { StepOutput::Done } else { self.detach_replica(id).await? };
        self.drop_untrusted_bitmaps(id).await?;
        guest.grow_disk(id, bytes).await?;
        Ok(output)
    }

    /// Removes the bitmaps of a running guest's disk that may have missed a change. Call this before any use of
    /// bitmaps.
    pub(super) async fn drop_untrusted_bitmaps(self, id: Uuid) -> Result<(), Failure> {
        let volumes = &self.services.volumes;
        let is_trusted = volumes.has_trusted_bitmaps(id)?;
        self.guest()?.remove_bitmaps(id, is_trusted).await?;
        if !is_trusted {
            volumes.trust_new_bitmaps(id).await?;
        }
        Ok(())
    }

    /// Starts synchronizing a replica, incrementally if possible.
    pub(super) async fn start_replica_sync(self, id: Uuid) -> Result<StepOutput, Failure> {
        let guest = self.guest()?;
        let replica_node = match self.awaited_replica_node(id).await? {
            Some(node) => node,
            None => self.place_replica(id).await?,
        };
        let review = self.review_replica(id, &replica_node).await?;
        if self.needs_snapshots_first(id, &review)? {
            return self.start_transfer(id, &replica_node, None).await;
        }
        let opening = if review.snapshots.is_empty() { Opening::Empty } else { Opening::WithSnapshots };
        let opened = self.open_replica(id, &replica_node, opening).await;
        if opened.is_err() && !self.services.editor.hosts().replicates_snapshots(&replica_node) {
            // An older node cannot be asked whether it still has the file.
            self.set_replica_snapshots(id, &replica_node, &BTreeMap::new()).await?;
        }
        let OpenReplica { target, sync_id, catch_up } = opened?;
        match sync_id.zip(catch_up) {
            Some((sync_id, connection)) => guest.start_catch_up(id, sync_id, target, connection).await?,
            None => guest.start_mirror_sync(id, target).await?,
        }
        let is_incremental = sync_id.is_some();
        tracing::info!(instance = %self.id, volume = %id, machine = replica_node, is_incremental, "synchronizing a replica");
        self.services.metrics.record_replica_sync(is_incremental);
        self.replica_output(id, false, Some(replica_node)).await
    }

    /// Returns the replica's node if waiting for it is better than a full copy to another one. Fails while that
    /// node is down.
    async fn awaited_replica_node(self, id: Uuid) -> Result<Option<String>, Failure> {
        let instance = self.instance()?;
        let record = instance.record();
        let node_of = |volume: Uuid| instance.volumes.get(&volume)?.twin.clone();
        let Some(node) = node_of(id) else { return Ok(None) };
        let Some(host) = self.services.editor.hosts().get(&node) else { return Ok(None) };
        let is_relocating = record.destination.is_some()
            || record.disks.iter().filter_map(|disk| node_of(disk.volume)).any(|other| other != node);
        let wait = self.services.replica_wait;
        if is_relocating || self.has_given_up_on_replica(id) || self.guest()?.sync_ids(id).await?.is_empty() {
            return Ok(None);
        }
        if host.is_dead {
            let wait_s = wait.as_secs();
            return Err(Failure::transient(format!(
                "node {node} is down; another node is chosen after {wait_s} s"
            )));
        }
        Ok(Some(node))
    }

    /// Whether the attempts to synchronize a disk have failed for so long that another node should be tried.
    fn has_given_up_on_replica(self, id: Uuid) -> bool {
        let replication = &self.observed.replication;
        replication.failing_for(Instant::now()) >= self.services.replica_wait
            || replication.keeps_breaking_off(id)
    }

    async fn place_replica(self, id: Uuid) -> Result<String, Failure> {
        let instance = self.instance()?;
        let node = self.services.node.as_str();
        if let Some(destination) = &instance.record().destination {
            return Ok(destination.clone());
        }
        let relocation = self.relocation(id)?;
        let change = AssignStandby {
            id: self.id,
            node,
            relocation,
            is_source_verified: relocation == Relocation::Preferred,
        };
        let edit = self.services.editor.edit(instance.project(), &self.services.author, &change);
        if let (Some(standby_node), _) = Box::pin(edit).await? {
            return Ok(standby_node);
        }
        let other_disks = instance.record().disks.iter().map(|disk| disk.volume).filter(|other| *other != id);
        let mut replica_nodes = other_disks.filter_map(|other| instance.volumes.get(&other)?.twin.as_deref());
        let change = PlaceReplica { id, node, preferred_node: replica_nodes.next() };
        let (volume, _) =
            self.services.editor.edit(instance.project(), &self.services.author, &change).await?;
        volume.twin.ok_or_else(state_changed)
    }

    /// Returns whether the instance's replicas may move for a disk that needs a full copy. It is `Preferred` only
    /// after the disks whose replicas are in sync have been read.
    fn relocation(self, id: Uuid) -> Result<Relocation, Failure> {
        let instance = self.instance()?;
        let mut in_sync: Vec<Uuid> = instance.record().disks.iter().map(|disk| disk.volume).collect();
        in_sync.retain(|disk| self.observed.replication.is_in_sync(instance, *disk));
        if self.has_given_up_on_replica(id) {
            let check = self.services.source_checks.poll(&self.services.volumes, &in_sync);
            check
                .unwrap_or_else(|| Err("its disks are being checked".to_owned()))
                .map_err(Failure::transient)?;
            return Ok(Relocation::Preferred);
        }
        if !in_sync.is_empty() {
            // The standby checks move those if necessary.
            return Ok(Relocation::Never);
        }
        let replica_node = instance.volumes.get(&id).and_then(|volume| volume.twin.as_ref());
        let host = replica_node.and_then(|node| self.services.editor.hosts().get(node));
        Ok(if host.is_some_and(|host| !host.is_dead) {
            Relocation::FromLiveNodes
        } else {
            Relocation::Always
        })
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
        if !self.confirm_replica(id, replica_node.as_deref().ok_or_else(state_changed)?).await? {
            return self.detach_replica(id).await;
        }
        self.set_in_sync_replica(id, replica_node.as_deref()).await?;
        self.replica_output(id, true, replica_node).await
    }

    /// Gives an active replica a new sync ID. Returns false if the guest is not connected to that node's file.
    async fn confirm_replica(self, id: Uuid, replica_node: &str) -> Result<bool, Failure> {
        let guest = self.guest()?;
        self.drop_untrusted_bitmaps(id).await?;
        let sync_id = guest.new_sync_id(id, self.services.editor.features().is_open()).await?;
        let request = ConfirmReplicaRequest {
            volume_id: id.to_string(),
            machine: self.services.node.clone(),
            sync_id: sync_id.to_string(),
            ports: guest.replica_ports(id).into_iter().map(u32::from).collect(),
        };
        let call = Box::pin(self.services.tunnels.confirm(replica_node, request));
        let stored_id = match self.unless_replica_fails(call).await? {
            Ok(()) => Some(sync_id),
            Err(status) if status.code() == Code::Unimplemented => None,
            Err(status) if status.code() == Code::FailedPrecondition => return Ok(false),
            Err(status) => return Err(Failure::transient(status.message())),
        };
        guest.retain_sync_id(id, stored_id).await?;
        Ok(true)
    }

    /// Abandons a call to another node when a replica fails, because the guest is paused until that is detached.
    pub(super) async fn unless_replica_fails<T>(
        self,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<Result<T, Status>, Failure> {
        let guest = self.guest()?;
        tokio::select! {
            response = call => Ok(response),
            () = guest.wait_for_mirror_failure() => Err(Failure::transient("the replica's node has stopped answering")),
        }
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
            if self.stored_volume(*id).await?.copies.is_empty()
                == self.observed.replication.is_in_sync(instance, *id)
            {
                return Err(state_changed());
            }
        }
        self.services.handovers.ensure_none(instance)
    }

    /// Reads a volume's record from the store, because the cache may lack this worker's last commit.
    pub(super) async fn stored_volume(self, id: Uuid) -> Result<VolumeRecord, Failure> {
        let stored: Stored<VolumeRecord> =
            self.services.editor.get(Kind::Volume, self.instance()?.project(), id).await?;
        Ok(stored.record)
    }

    /// Records which node, if any, has a replica with all acknowledged writes to the volume. A replica in sync is
    /// given up only if the local drive works: a drive that hangs can look like a failure of the replica.
    pub(super) async fn set_in_sync_replica(self, id: Uuid, copy: Option<&str>) -> Result<(), Failure> {
        let instance = self.instance()?;
        if copy.is_none() && self.observed.replication.is_in_sync(instance, id) {
            let pool = instance.volumes.get(&id).map_or("", |volume| volume.pool.as_str());
            self.services.volumes.in_pool(pool).verify_drive().await?;
            self.services.handovers.ensure_none(instance)?;
        }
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
    async fn open_replica(
        self,
        id: Uuid,
        replica_node: &str,
        opening: Opening,
    ) -> Result<OpenReplica, Failure> {
        let record = self.instance()?.record();
        let request = OpenCopyRequest {
            volume_id: id.to_string(),
            instance_id: self.id.to_string(),
            epoch: record.epoch,
            machine: self.services.node.clone(),
            key: Vec::new(),
            is_new: opening != Opening::InSync,
            keeps_snapshots: opening == Opening::WithSnapshots,
        };
        let guest = self.guest()?;
        self.drop_untrusted_bitmaps(id).await?;
        let sync_ids = guest.sync_ids(id).await?;
        let call = Box::pin(self.services.tunnels.open(replica_node, request, &sync_ids));
        let replica = self.unless_replica_fails(call).await??;
        guest.retain_sync_id(id, replica.sync_id).await?;
        Ok(replica)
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
