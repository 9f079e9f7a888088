//! Corrects restored records for disks that come back from a backup of the whole cloud.

use std::collections::{BTreeMap, BTreeSet};

use metadata_store::Version;
use uuid::Uuid;

use super::{Change, EditError, transaction::Transaction};
use crate::{
    hosts::total_reserved,
    metadata::{
        keys::{self, Kind},
        records::{HostRecord, InstanceRecord, Power, ReservedRecord, SnapshotRecord, VolumeRecord},
    },
    quota::gib,
};

/// Records that the disks of an instance, or a detached volume, are on a node and have no replica in sync.
/// They must be assigned to that node or to a removed one. Can be repeated.
///
/// The node's capacity is not enforced: after a disaster, one node may have to hold the disks of several.
#[derive(Debug, Clone, Default)]
pub(crate) struct ReclaimDisks {
    pub(crate) instance: Option<Uuid>,
    pub(crate) node: String,
    /// The storage pool in which each volume now is.
    pub(crate) pools: BTreeMap<Uuid, String>,
    /// The snapshots that the files do not contain.
    pub(crate) lost_snapshots: BTreeSet<Uuid>,
    /// Whether a running guest must restart, to open new files.
    pub(crate) restarts: bool,
}

impl Change for ReclaimDisks {
    /// Whether the instance was switched off, because it does not fit on the node.
    type Output = bool;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<bool, EditError> {
        let key = keys::reserved(&self.node);
        let (version, mut reserved): (_, ReservedRecord) =
            transaction.records.read(&key).await?.unwrap_or_default();
        let mut released = BTreeMap::<String, Vec<Uuid>>::new();
        let mut replica_nodes = BTreeMap::new();
        for (id, pool) in &self.pools {
            let (version, mut volume): (_, VolumeRecord) = transaction.object(Kind::Volume, *id).await?;
            if let Some(node) = &mut volume.machine {
                self.check_owner(transaction, node).await?;
                released.entry(node.clone()).or_default().push(*id);
                node.clone_from(&self.node);
            }
            if let Some(twin) = volume.twin.clone()
                && (twin == self.node
                    || transaction.records.peek::<HostRecord>(&keys::host(&twin)).await?.is_none())
            {
                released.entry(twin).or_default().push(*id);
                volume.twin = None;
            }
            volume.copies.clear();
            volume.replica_snapshots.clear();
            volume.pool.clone_from(pool);
            replica_nodes.extend(volume.twin.clone().map(|node| (*id, node)));
            reserved.volumes.insert(*id, gib(volume.size_bytes));
            reserved.pools.insert(*id, pool.clone());
            transaction.replace((Kind::Volume, *id), version, &volume)?;
        }
        reserved.pools.retain(|_, pool| !pool.is_empty());
        let mut is_switched_off = false;
        if let Some(id) = self.instance {
            let (version, record) = transaction.instance(id).await?;
            self.check_owner(transaction, &record.machine).await?;
            released.insert(record.machine.clone(), self.pools.keys().copied().collect());
            if let Some(destination) = &record.destination {
                // A replica on the destination keeps its reservation.
                let unused = self.pools.keys().filter(|id| replica_nodes.get(*id) != Some(destination));
                released.entry(destination.clone()).or_default().extend(unused);
            }
            is_switched_off = self.reassign(transaction, id, version, record, &mut reserved).await?;
        }
        released.remove(&self.node);
        transaction.release_reservations(released, self.instance).await?;
        transaction.records.replace(key, version, &reserved)?;
        Ok(is_switched_off)
    }
}

impl ReclaimDisks {
    /// Refuses to take anything from a node that may still use it.
    async fn check_owner(&self, transaction: &mut Transaction<'_, '_>, owner: &str) -> Result<(), EditError> {
        if owner == self.node {
            return Ok(());
        }
        let key = keys::host(owner);
        if transaction.records.peek::<HostRecord>(&key).await?.is_some() {
            return Err(EditError::Precondition("the disks belong to another node of the cloud"));
        }
        if !transaction.records.has_version_check(&key) {
            transaction.records.require_unchanged(key, Version::ABSENT);
        }
        Ok(())
    }

    async fn reassign(
        &self,
        transaction: &mut Transaction<'_, '_>,
        id: Uuid,
        version: Version,
        mut record: InstanceRecord,
        reserved: &mut ReservedRecord,
    ) -> Result<bool, EditError> {
        let mut is_switched_off = false;
        if record.machine != self.node {
            let host = transaction.records.peek::<HostRecord>(&keys::host(&self.node)).await?;
            let (_, host) = host.ok_or_else(|| EditError::NodeNotFound { node: self.node.clone() })?;
            reserved.instances.insert(id, transaction.compute_resources(&record));
            let total = total_reserved(reserved);
            let fits = total.cpus <= host.capacity.cpus && total.memory_mib <= host.capacity.memory_mib;
            if !fits && record.power != Power::Off {
                is_switched_off = true;
                record.power = Power::Off;
                reserved.instances.insert(id, transaction.compute_resources(&record));
            }
            transaction.records.delete_unchecked(keys::guest(&record.machine, id));
            transaction.ensure_lease_if(record.is_leased, &self.node).await?;
            transaction.update_group_member((id, &record), &self.node).await?;
            record.machine.clone_from(&self.node);
            record.epoch += 1;
        }
        let is_lost = |snapshot, _: &SnapshotRecord| self.lost_snapshots.contains(&snapshot);
        transaction.fail_snapshots(id, "its disks were restored from a backup", is_lost).await?;
        record.restarts += u64::from(self.restarts);
        // On a node that has never run the instance, a template's memory would meet the restored disks.
        record.template = None;
        record.destination = None;
        record.live_move = None;
        transaction.bump_generation(id, version, record, "restore")?;
        Ok(is_switched_off)
    }
}
