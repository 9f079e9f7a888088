//! Keeps the snapshots in a disk's replica the same as those in its local file.
//!
//! A replica's node changes snapshots only in a closed file. A running guest is therefore paused, and its
//! replicas are detached and attached again, with no write in between.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::{join, join_all};
use plasmavmc_proto::v1::{ChangeReplicaSnapshotsRequest, ReplicaSnapshotAction};
use tokio::{
    sync::Semaphore,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use tonic::Status;
use uuid::Uuid;

use super::{Job, state_changed};
use crate::{
    editor::{FailMissingSnapshots, SNAPSHOTS_MAX, SetReplicaSnapshots},
    hypervisor::MirrorState,
    metadata::records::{SnapshotCopy, SnapshotState},
    plan::Instance,
    reconciler::{
        backoff::Failure, observed::StepOutput, replication::required_snapshots,
        snapshot_transfers::StagedTransfer,
    },
};

/// A paused guest waits this long for its replicas, or as long again as its own files took.
const PAUSE_GRACE: Duration = Duration::from_secs(5);
/// The limit for a change of a replica that no guest waits for.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(120);
/// After this many failed transfers of its snapshots, a disk gets a replica without them.
const TRANSFER_ATTEMPTS_MAX: u32 = 3;

/// A disk and the node of its replica.
pub(super) type Replica = (Uuid, String);

/// What a synchronization can reuse of a replica.
#[derive(Debug)]
pub(super) struct Review {
    pub(super) snapshots: BTreeSet<Uuid>,
    /// Whether it is better to synchronize the replica without its missing snapshots, and add them later.
    defers_snapshots: bool,
}

impl Job<'_> {
    /// Creates or deletes a snapshot in the replicas that are in sync, while `local` does so on this node.
    /// Returns the replicas that have succeeded.
    pub(super) async fn change_both_copies(
        self,
        action: ReplicaSnapshotAction,
        snapshot: Uuid,
        local: impl Future<Output = Result<(), Failure>> + Send,
    ) -> Result<Vec<Replica>, Failure> {
        let mut replicas = self.replicas_with_snapshots()?;
        if replicas.is_empty() || self.observed.run.is_none() {
            let (result, changed) = self.change_replicas_during(local, &replicas, action, snapshot).await;
            return result.map(|()| changed);
        }
        // The guest could not resume without the store.
        self.verify_replica_status().await?;
        let disks: Vec<Uuid> = replicas.iter().map(|(disk, _)| *disk).collect();
        let (released, was_running) = self.guest()?.pause_and_release_mirrors(&disks).await?;
        replicas.retain(|(disk, _)| released.contains(disk));
        let (result, changed) = self.change_replicas_during(local, &replicas, action, snapshot).await;
        let reattach = async |replica: &Replica| match changed.contains(replica) {
            true => Box::pin(self.attach_replica(replica.0)).await,
            false => self.detach_replica(replica.0).await,
        };
        let outputs = join_all(replicas.iter().map(reattach)).await;
        let is_attached = |output: &_| matches!(output, Ok(StepOutput::Replica { status: (true, _), .. }));
        // Otherwise the worker resumes the guest, once it has seen which replicas are in sync.
        if was_running
            && outputs.iter().all(is_attached)
            && let Err(Failure { reason, .. }) = self.resume().await
        {
            tracing::info!(instance = %self.id, why = reason, "a guest stays paused after a change of its snapshots");
        }
        result.map(|()| changed)
    }

    /// Returns the replicas that are in sync, on nodes that take snapshots.
    fn replicas_with_snapshots(self) -> Result<Vec<Replica>, Failure> {
        let instance = self.instance()?;
        let replication = &self.observed.replication;
        let replica = |id: Uuid| {
            let node = instance.volumes.get(&id)?.twin.clone()?;
            let is_attached =
                self.observed.run.is_none() || replication.mirror_state(instance, id) == MirrorState::Active;
            let is_usable = is_attached && replication.is_in_sync(instance, id);
            (is_usable && self.services.editor.hosts().replicates_snapshots(&node)).then_some((id, node))
        };
        Ok(instance.record().disks.iter().filter_map(|disk| replica(disk.volume)).collect())
    }

    /// Returns the result of `local`, and the replicas that have made the change in time.
    async fn change_replicas_during(
        self,
        local: impl Future<Output = Result<(), Failure>> + Send,
        replicas: &[Replica],
        action: ReplicaSnapshotAction,
        snapshot: Uuid,
    ) -> (Result<(), Failure>, Vec<Replica>) {
        let started_at = Instant::now();
        let local_end = CancellationToken::new();
        let local = async {
            let _guard = local_end.clone().drop_guard();
            local.await
        };
        let grace = if self.observed.run.is_some() { PAUSE_GRACE } else { CHANGE_TIMEOUT };
        let change = async |replica: &Replica| {
            let deadline = async {
                local_end.cancelled().await;
                sleep(started_at.elapsed().max(grace)).await;
            };
            let result = tokio::select! {
                result = Box::pin(self.change_replica(replica, action, vec![snapshot])) => result,
                () = deadline => Err(Failure::transient("its node did not answer in time")),
            };
            if let Err(Failure { reason, .. }) = &result {
                tracing::warn!(volume = %replica.0, %snapshot, why = reason, "could not change a snapshot in a replica");
            }
            result.is_ok().then(|| replica.clone())
        };
        let (result, changed) = join(local, join_all(replicas.iter().map(change))).await;
        (result, changed.into_iter().flatten().collect())
    }

    /// Changes snapshots in a replica that no guest is writing to.
    pub(super) async fn change_replica(
        self,
        (volume, node): &Replica,
        action: ReplicaSnapshotAction,
        snapshots: Vec<Uuid>,
    ) -> Result<(), Failure> {
        let request = ChangeReplicaSnapshotsRequest {
            volume_id: volume.to_string(),
            instance_id: self.id.to_string(),
            epoch: self.instance()?.record().epoch,
            machine: self.services.node.clone(),
            action: action.into(),
            ids: snapshots.into_iter().map(String::from).collect(),
        };
        let call = timeout(CHANGE_TIMEOUT, self.services.tunnels.change_snapshots(node, request));
        Ok(call
            .await
            .map_err(|_elapsed| Failure::transient(format!("node {node} timed out changing its copy")))??)
    }

    /// Compares a detached replica with its record, and removes the snapshots that were deleted in its absence.
    pub(super) async fn review_replica(self, id: Uuid, node: &str) -> Result<Review, Failure> {
        let mut recorded = self.stored_volume(id).await?.replica_snapshots;
        if !self.services.editor.hosts().replicates_snapshots(node) {
            return Ok(Review { snapshots: recorded.into_keys().collect(), defers_snapshots: true });
        }
        let inspection = Box::pin(self.services.tunnels.inspect(node, id));
        let contents = self.unless_replica_fails(inspection).await?;
        let contents = contents.map_err(|status| Failure::transient(status.message()))?;
        let deleted = self.deleted_snapshots(id, &contents.snapshots).await?;
        if !deleted.is_empty() {
            let replica = (id, node.to_owned());
            let deletion =
                Box::pin(self.change_replica(&replica, ReplicaSnapshotAction::Delete, deleted.clone()));
            self.unless_replica_fails(async { Ok(deletion.await) }).await???;
        }
        let count_before = recorded.len();
        recorded.retain(|snapshot, _| contents.snapshots.contains(snapshot) && !deleted.contains(snapshot));
        if recorded.len() < count_before {
            self.set_replica_snapshots(id, node, &recorded).await?;
        }
        self.drop_untrusted_bitmaps(id).await?;
        let sync_ids = self.guest()?.sync_ids(id).await?;
        let can_catch_up = contents.sync_id.is_some_and(|sync_id| sync_ids.contains(&sync_id));
        let defers_snapshots = can_catch_up || self.transfers.failure_count(id) >= TRANSFER_ATTEMPTS_MAX;
        Ok(Review { snapshots: recorded.into_keys().collect(), defers_snapshots })
    }

    /// Returns those of a replica's snapshots that the local file lacks. Lost ones stay, for an operator.
    async fn deleted_snapshots(self, id: Uuid, present: &BTreeSet<Uuid>) -> Result<Vec<Uuid>, Failure> {
        if present.is_empty() {
            return Ok(Vec::new());
        }
        let instance = self.instance()?;
        let local = self.services.volumes.snapshots(id).await?;
        let is_deleted = |snapshot: &Uuid| {
            !local.contains(snapshot)
                && instance.snapshots.get(snapshot).is_none_or(|record| record.state == SnapshotState::Going)
        };
        Ok(present.iter().copied().filter(is_deleted).take(SNAPSHOTS_MAX).collect())
    }

    /// Whether a replica must receive the disk's snapshots before its current content. A move never defers them.
    pub(super) fn needs_snapshots_first(self, id: Uuid, review: &Review) -> Result<bool, Failure> {
        let instance = self.instance()?;
        let lacks_any = !required_snapshots(instance, id).is_subset(&review.snapshots);
        Ok(lacks_any && (instance.record().destination.is_some() || !review.defers_snapshots))
    }

    /// Starts adding snapshots to a replica that is in sync.
    pub(super) async fn send_snapshots(self, id: Uuid) -> Result<StepOutput, Failure> {
        let instance = self.instance()?;
        let volume = self.stored_volume(id).await?;
        let node = volume.twin.as_deref().ok_or_else(state_changed)?;
        if required_snapshots(instance, id)
            .iter()
            .all(|snapshot| volume.replica_snapshots.contains_key(snapshot))
        {
            self.wait_for_cache(|latest| latest.volumes != instance.volumes).await;
            return Ok(StepOutput::Done);
        }
        if instance.record().destination.is_none() {
            // The failure has been logged, and the disk itself is protected.
            self.transfers.take_error(id);
            return self.start_transfer(id, node, Some(Arc::clone(&self.services.replacement_slot))).await;
        }
        if self.services.editor.hosts().replicates_snapshots(node) {
            return self.start_transfer(id, node, None).await;
        }
        // An older node receives nothing beside a replica in sync.
        self.services.volumes.verify_readable(id, &|_, _| ()).await?;
        self.detach_replica(id).await
    }

    /// Starts copying a disk's snapshots, unless the failure of the previous attempt has yet to be reported.
    pub(super) async fn start_transfer(
        self,
        id: Uuid,
        node: &str,
        slot: Option<Arc<Semaphore>>,
    ) -> Result<StepOutput, Failure> {
        if let Some(reason) = self.transfers.take_error(id) {
            return Err(Failure::transient(reason));
        }
        let instance = self.instance()?;
        let services = self.services;
        let snapshots = required_snapshots(instance, id);
        let missing = &snapshots - &services.volumes.snapshots(id).await?.into_iter().collect();
        if !missing.is_empty() {
            let change = FailMissingSnapshots {
                instance: self.id,
                volume: id,
                node: &services.node,
                snapshots: &missing,
            };
            services.editor.edit(instance.project(), &services.author, &change).await?;
            self.wait_for_cache(|latest| latest.snapshots != instance.snapshots).await;
            return Ok(StepOutput::Done);
        }
        // A transfer is cancelled while the cached records name another node.
        let names_node = |latest: &Instance| {
            latest.volumes.get(&id).is_some_and(|volume| volume.twin.as_deref() == Some(node))
        };
        self.wait_for_cache(names_node).await;
        let copies = services.copies.clone();
        let tunnels = services.tunnels.clone();
        let replica_node = node.to_owned();
        let sender = async move { copies.sender(&tunnels, id, &replica_node).await };
        self.transfers.start(id, node, snapshots, sender, slot);
        tracing::info!(instance = %self.id, volume = %id, machine = node, "copying snapshots to a replica");
        Ok(StepOutput::Done)
    }

    /// Replaces a detached replica with the file that has the disk's snapshots.
    pub(super) async fn commit_snapshots(self, id: Uuid) -> Result<StepOutput, Failure> {
        let StagedTransfer { node, snapshots, sender } =
            self.transfers.take_staged(id).ok_or_else(state_changed)?;
        let finish = async {
            let result = timeout(CHANGE_TIMEOUT, sender.finish()).await;
            result.map_err(|_elapsed| Status::unavailable(format!("node {node} timed out storing them")))?
        };
        let result = self.unless_replica_fails(Box::pin(finish)).await?;
        self.transfers.finish(id, &result);
        if result.is_ok() {
            let copies = snapshots.into_iter().map(|snapshot| (snapshot, SnapshotCopy::Identical)).collect();
            self.set_replica_snapshots(id, &node, &copies).await?;
        }
        // After a failure, the next attempt to synchronize reports it.
        Ok(StepOutput::Done)
    }

    pub(super) async fn set_replica_snapshots(
        self,
        id: Uuid,
        replica: &str,
        snapshots: &BTreeMap<Uuid, SnapshotCopy>,
    ) -> Result<(), Failure> {
        let change = SetReplicaSnapshots { id, node: &self.services.node, replica, snapshots };
        self.services.editor.edit(self.instance()?.project(), &self.services.author, &change).await?;
        Ok(())
    }
}
