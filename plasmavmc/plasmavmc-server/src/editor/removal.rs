//! Two-phase instance deletion: the instance is first marked as deleting, and its records are removed once
//! its node has cleaned up.

use std::collections::BTreeMap;

use metadata_store::Version;
use uuid::Uuid;

use super::{
    Change, EditError,
    transaction::{Transaction, check_version},
};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{GroupRecord, InstanceRecord, Power, ReservedRecord, VolumeRecord},
    },
    quota::Quota,
};

/// Marks an instance for deletion by its node. Idempotent.
#[derive(Debug)]
pub(crate) struct DeleteInstance {
    pub(crate) id: Uuid,
    pub(crate) expected: Version,
}

impl Change for DeleteInstance {
    type Output = InstanceRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<InstanceRecord, EditError> {
        let (version, record): (_, InstanceRecord) = transaction.object(Kind::Instance, self.id).await?;
        if record.is_going {
            return Ok(record);
        }
        check_version(self.expected, version)?;
        if record.lifecycle.deletion_protection {
            return Err(EditError::protected(Kind::Instance, self.id, &record.name));
        }
        for disk in record.disks.iter().filter(|disk| disk.ends_with_instance) {
            let key = keys::object(Kind::Volume, transaction.project, disk.volume);
            let Some((version, volume)) = transaction.records.peek::<VolumeRecord>(&key).await? else {
                continue;
            };
            if volume.deletion_protection {
                return Err(EditError::protected(Kind::Volume, disk.volume, &volume.name));
            }
            transaction.records.require_unchanged(key, version);
        }
        transaction.use_disk_reserve();
        // The report is now stale. An older FlareDB also needs this deletion to accept the commit on a full disk.
        transaction.records.delete_unchecked(keys::guest(&record.machine, self.id));
        // A stop that is under way keeps its timeout, which may be 0.
        let patience_s = match record.power {
            Power::Off => record.patience_s,
            _ => record.lifecycle.shutdown_timeout_s,
        };
        let record = InstanceRecord { is_going: true, patience_s, ..record };
        transaction.bump_generation(self.id, version, record, "delete")
    }
}

/// Removes the records of a deleting instance after its node has cleaned up. Idempotent.
#[derive(Debug)]
pub(crate) struct PurgeInstance {
    pub(crate) id: Uuid,
}

impl Change for PurgeInstance {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let id = self.id;
        let key = keys::object(Kind::Instance, transaction.project, id);
        let Some((version, mut record)) = transaction.records.read::<InstanceRecord>(&key).await? else {
            return Ok(());
        };
        if !record.is_going {
            return Err(EditError::NotDeleted);
        }
        transaction.abandon_rebuild(&mut record).await?;
        let released = transaction.release_disks(id, &record).await?;
        transaction.remove_snapshots(id).await?;
        transaction.leave_group(id, &record).await?;
        let release = |reserved: &mut ReservedRecord| {
            reserved.instances.remove(&id);
            reserved.volumes.retain(|volume, _| !released.contains(volume));
        };
        transaction.reserve(&record.machine, release).await?;
        transaction.usage.release(Quota::Instances, 1);
        transaction.usage.release(Quota::Cpus, record.cpus.into());
        transaction.usage.release(Quota::MemoryMib, record.memory_mib.into());
        transaction.rename(Kind::Instance, id, &record.name, "").await?;
        for image in record.image.into_iter().chain(record.cd_images()) {
            transaction.release_image_reference(image, id);
        }
        transaction.records.delete_unchecked(keys::guest(&record.machine, id));
        if !record.token.is_empty() {
            transaction.records.delete_unchecked(record.token);
        }
        transaction.remove(Kind::Instance, id, version);
        Ok(())
    }
}

impl Transaction<'_, '_> {
    /// Deletes the volumes that end with the instance and unassigns the others. Returns those that no longer
    /// need a reservation on its node.
    async fn release_disks(&mut self, id: Uuid, record: &InstanceRecord) -> Result<Vec<Uuid>, EditError> {
        let mut released = Vec::new();
        let mut released_elsewhere = BTreeMap::<String, Vec<Uuid>>::new();
        let mut not_redirected = Vec::new();
        if record.destination.is_some() {
            let volumes = self.volumes(record).await?;
            let elsewhere = volumes.iter().filter(|(_, _, volume)| volume.twin != record.destination);
            not_redirected.extend(elsewhere.map(|(id, _, _)| *id));
        }
        for disk in &record.disks {
            if disk.ends_with_instance {
                let (version, volume): (Version, VolumeRecord) =
                    self.object(Kind::Volume, disk.volume).await?;
                if let Some(replica_node) = &volume.twin {
                    released_elsewhere.entry(replica_node.clone()).or_default().push(disk.volume);
                }
                self.remove_volume(disk.volume, (version, &volume)).await?;
                released.push(disk.volume);
            } else if !self.unassign_volume(disk.volume).await? {
                released.push(disk.volume);
            }
        }
        for volume in &record.detaching {
            if !self.unassign_volume(*volume).await? {
                released.push(*volume);
            }
        }
        if let Some(destination) = &record.destination {
            // A pending move has reserved all volumes at its destination, even those whose replica is elsewhere.
            let entry = released_elsewhere.entry(destination.clone()).or_default();
            entry.extend(released.iter().chain(&not_redirected));
        }
        self.release_reservations(released_elsewhere, Some(id)).await?;
        Ok(released)
    }

    async fn leave_group(&mut self, id: Uuid, record: &InstanceRecord) -> Result<(), EditError> {
        let Some(group) = record.group else { return Ok(()) };
        let (version, mut record): (_, GroupRecord) = self.object(Kind::Group, group).await?;
        record.members.remove(&id);
        self.replace((Kind::Group, group), version, &record)
    }
}
