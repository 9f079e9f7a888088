//! Orphans: volume files on a node where no record expects them, for example after a database restore. An
//! operator adopts or discards them.

use std::collections::{BTreeMap, BTreeSet};

use metadata_store::Version;
use plasmavmc_proto::v1::CreateVolumeRequest;
use uuid::Uuid;

use super::{Change, EditError, transaction::Transaction};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{InstanceRecord, OrphansRecord, ReservedRecord, VolumeRecord},
    },
    quota::gib,
    spec,
};

/// Turns an orphan into a volume on its node. If the volume has a record, the record and its instance are
/// reassigned to that node. No file is deleted or copied.
#[derive(Debug)]
pub(crate) struct AdoptVolume<'a> {
    pub(crate) id: Uuid,
    pub(crate) node: &'a str,
    /// The volume's name, used only if it has no record.
    pub(crate) name: &'a str,
}

impl Change for AdoptVolume<'_> {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let Self { id, node, name } = *self;
        let key = keys::object(Kind::Volume, transaction.project, id);
        if let Some((_, existing)) = transaction.records.read::<VolumeRecord>(&key).await? {
            return transaction.relocate(id, existing.instance, node).await;
        }
        let report = transaction.records.peek::<OrphansRecord>(&keys::orphans(node)).await?;
        let pool = report.and_then(|(_, mut orphans)| orphans.pools.remove(&id)).unwrap_or_default();
        let size_bytes = transaction.take_orphans(node, &[id]).await?;
        let request =
            CreateVolumeRequest { name: name.to_owned(), size_bytes, pool, ..CreateVolumeRequest::default() };
        let record = VolumeRecord { machine: Some(node.to_owned()), ..spec::new_volume(&request, None)? };
        transaction.add_volume_as(id, record).await?;
        transaction.reserve(node, |reserved| reserved.volumes.extend([(id, gib(size_bytes))])).await
    }
}

/// Requests the deletion of an orphan's files.
#[derive(Debug)]
pub(crate) struct DiscardVolume<'a> {
    pub(crate) id: Uuid,
    pub(crate) node: &'a str,
}

impl Change for DiscardVolume<'_> {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        transaction.take_orphans(self.node, &[self.id]).await?;
        transaction.request_file_deletion(self.id, self.node).await
    }
}

impl Transaction<'_, '_> {
    /// Removes volumes from a node's orphan list and returns their total size.
    async fn take_orphans(&mut self, node: &str, ids: &[Uuid]) -> Result<u64, EditError> {
        let key = keys::orphans(node);
        let (version, mut orphans): (_, OrphansRecord) = self.records.read(&key).await?.unwrap_or_default();
        let mut size_bytes = 0;
        for id in ids {
            orphans.pools.remove(id);
            orphans.snapshots.remove(id);
            size_bytes += orphans
                .volumes
                .remove(id)
                .ok_or_else(|| EditError::NotAnOrphan { volume: *id, node: node.to_owned() })?;
        }
        self.records.replace(key, version, &orphans)?;
        Ok(size_bytes)
    }

    /// Reassigns a volume to a node, along with its instance and that instance's other disks.
    async fn relocate(&mut self, id: Uuid, instance: Option<Uuid>, node: &str) -> Result<(), EditError> {
        let mut ids = vec![id];
        let mut reservations = ReservedRecord::default();
        let mut old_nodes = BTreeSet::new();
        if let Some(instance) = instance {
            let (version, record) = self.instance(instance).await?;
            ids = record.disks.iter().map(|disk| disk.volume).collect();
            reservations.instances.insert(instance, self.compute_resources(&record));
            old_nodes.extend(record.destination.iter().chain([&record.machine]).cloned());
            self.ensure_lease_if(record.is_leased, node).await?;
            self.update_group_member((instance, &record), node).await?;
            let moved = InstanceRecord {
                machine: node.to_owned(),
                destination: None,
                epoch: record.epoch + 1,
                ..record
            };
            self.bump_generation(instance, version, moved, "move")?;
        }
        let mut orphans = Vec::new();
        for volume in ids.iter().copied() {
            let (version, before): (Version, VolumeRecord) = self.object(Kind::Volume, volume).await?;
            reservations.volumes.insert(volume, gib(before.size_bytes));
            old_nodes.extend(before.machine.iter().chain(&before.twin).cloned());
            if before.machine.is_some() || volume == id {
                // The replica is no orphan. Even if it is outdated, it may be the best copy that remains.
                orphans.extend((before.twin.as_deref() != Some(node)).then_some(volume));
                let mut moved =
                    VolumeRecord { machine: Some(node.to_owned()), ..before }.with_empty_replica(None);
                moved.former_replicas.remove(node);
                self.replace((Kind::Volume, volume), version, &moved)?;
            }
        }
        self.take_orphans(node, &orphans).await?;
        old_nodes.remove(node);
        let freed: BTreeMap<_, _> = old_nodes.into_iter().map(|old_node| (old_node, ids.clone())).collect();
        self.release_reservations(freed, instance).await?;
        let add_reservation = |reserved: &mut ReservedRecord| {
            reserved.instances.extend(reservations.instances);
            reserved.volumes.extend(reservations.volumes);
        };
        self.reserve(node, add_reservation).await
    }
}
