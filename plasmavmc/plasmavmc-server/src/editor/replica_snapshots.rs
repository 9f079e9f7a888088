//! Records which snapshots a volume's replica has, and how far a restore has changed it.

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use super::{Change, EditError, disks::node_mismatch, replicas::ensure_on_node, transaction::Transaction};
use crate::metadata::{
    keys::Kind,
    records::{RestoreProgress, SnapshotCopy, VolumeRecord},
};

/// A new snapshot's copy in one replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CopiedSnapshot {
    pub(crate) volume: Uuid,
    /// The replica's node.
    pub(crate) node: String,
    pub(crate) copy: SnapshotCopy,
}

/// Replaces the list of the snapshots in a volume's replica.
#[derive(Debug)]
pub(crate) struct SetReplicaSnapshots<'a> {
    pub(crate) id: Uuid,
    /// The node that holds the primary copy.
    pub(crate) node: &'a str,
    pub(crate) replica: &'a str,
    pub(crate) snapshots: &'a BTreeMap<Uuid, SnapshotCopy>,
}

impl Change for SetReplicaSnapshots<'_> {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let Self { id, node, replica, snapshots } = *self;
        let (version, record): (_, VolumeRecord) = transaction.object(Kind::Volume, id).await?;
        ensure_on_node(id, &record, node)?;
        if record.twin.as_deref() != Some(replica) {
            return Err(node_mismatch(id, record.twin.as_deref().unwrap_or(node), replica));
        }
        if *snapshots == record.replica_snapshots {
            return Ok(());
        }
        if snapshots.len() < record.replica_snapshots.len() {
            transaction.use_disk_reserve();
        }
        let record = VolumeRecord { replica_snapshots: snapshots.clone(), ..record };
        transaction.replace((Kind::Volume, id), version, &record)
    }
}

/// Marks snapshots as failed that a disk's file does not contain, as after an adoption. They could be neither
/// restored nor copied.
#[derive(Debug)]
pub(crate) struct FailMissingSnapshots<'a> {
    pub(crate) instance: Uuid,
    pub(crate) volume: Uuid,
    /// The node that has read the file.
    pub(crate) node: &'a str,
    pub(crate) snapshots: &'a BTreeSet<Uuid>,
}

impl Change for FailMissingSnapshots<'_> {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let Self { instance, volume, node, snapshots } = *self;
        let (_, record): (_, VolumeRecord) = transaction.object(Kind::Volume, volume).await?;
        ensure_on_node(volume, &record, node)?;
        let reason = format!("the file of volume {volume} on node {node} does not contain it");
        transaction.fail_snapshots(instance, &reason, |id, _| snapshots.contains(&id)).await.map(drop)
    }
}

/// Records how far a restore has changed the replicas. Does nothing if a later request has replaced it.
#[derive(Debug)]
pub(crate) struct SetRestoreProgress<'a> {
    pub(crate) id: Uuid,
    pub(crate) node: &'a str,
    /// The request's sequence number.
    pub(crate) count: u64,
    pub(crate) progress: RestoreProgress,
}

impl Change for SetRestoreProgress<'_> {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let Self { id, node, count, progress } = *self;
        let (version, mut record) = transaction.instance(id).await?;
        if record.machine != node {
            return Err(EditError::Missing { kind: Kind::Instance, id_or_name: id.to_string() });
        }
        let Some(restore) = record.restore.as_mut().filter(|restore| restore.count == count) else {
            return Ok(());
        };
        restore.progress = progress;
        transaction.replace((Kind::Instance, id), version, &record)
    }
}

impl Transaction<'_, '_> {
    /// Adds a new snapshot to the lists of the replicas that have taken it and have not moved since.
    pub(super) async fn add_snapshot_copies(
        &mut self,
        snapshot: Uuid,
        copies: &[CopiedSnapshot],
    ) -> Result<(), EditError> {
        for CopiedSnapshot { volume, node, copy } in copies {
            let (version, mut record) = match self.object::<VolumeRecord>(Kind::Volume, *volume).await {
                Err(EditError::Missing { .. }) => continue,
                result => result?,
            };
            if record.twin.as_ref() == Some(node) {
                record.replica_snapshots.insert(snapshot, *copy);
                self.replace((Kind::Volume, *volume), version, &record)?;
            }
        }
        Ok(())
    }
}
