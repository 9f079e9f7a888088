//! Instances that go: first nobody can use them any more, and when their machine has nothing of them left, their records go.

use std::collections::BTreeMap;

use metadata_store::Version;
use uuid::Uuid;

use super::{
    Change, EditError,
    transaction::{Transaction, expect},
};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{GroupRecord, InstanceRecord, ReservedRecord, VolumeRecord},
    },
    quota::Quota,
};

/// Has the machine of an instance delete it. Again, it changes nothing.
#[derive(Debug)]
pub(crate) struct DeleteInstance {
    pub(crate) id: Uuid,
    pub(crate) expected: Version,
}

impl Change for DeleteInstance {
    type Made = InstanceRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<InstanceRecord, EditError> {
        let (version, record): (_, InstanceRecord) = transaction.object(Kind::Instance, self.id).await?;
        if record.is_going {
            return Ok(record);
        }
        expect(self.expected, version)?;
        // Its report is outdated now. And a full database takes only commits that delete something.
        transaction.records.delete_along(keys::guest(&record.machine, self.id));
        transaction.order(self.id, version, InstanceRecord { is_going: true, ..record }, "delete")
    }
}

/// Takes away the records of an instance that is being deleted, and of which its machine has nothing left. Again, it changes nothing.
#[derive(Debug)]
pub(crate) struct ForgetInstance {
    pub(crate) id: Uuid,
}

impl Change for ForgetInstance {
    type Made = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let id = self.id;
        let key = keys::object(Kind::Instance, transaction.project, id);
        let Some((version, record)) = transaction.records.read::<InstanceRecord>(&key).await? else {
            return Ok(());
        };
        if !record.is_going {
            return Err(EditError::Wanted);
        }
        let free = transaction.release_disks(id, &record).await?;
        transaction.remove_snapshots(id).await?;
        transaction.leave_group(id, &record).await?;
        let give_back = |reserved: &mut ReservedRecord| {
            reserved.instances.remove(&id);
            reserved.volumes.retain(|volume, _| !free.contains(volume));
        };
        transaction.reserve(&record.machine, give_back).await?;
        transaction.held.lose(Quota::Instances, 1);
        transaction.held.lose(Quota::Cpus, record.cpus.into());
        transaction.held.lose(Quota::MemoryMib, record.memory_mib.into());
        transaction.rename(Kind::Instance, id, &record.name, "").await?;
        for image in record.image.into_iter().chain(record.cdrom) {
            transaction.release(image, id);
        }
        transaction.records.delete_along(keys::guest(&record.machine, id));
        if !record.token.is_empty() {
            transaction.records.delete_along(record.token);
        }
        transaction.remove(Kind::Instance, id, version);
        Ok(())
    }
}

impl Transaction<'_, '_> {
    /// Deletes the volumes that end with an instance, and takes the others back. Returns those that take no room at its machine any more.
    async fn release_disks(&mut self, id: Uuid, record: &InstanceRecord) -> Result<Vec<Uuid>, EditError> {
        let (mut free, mut copies) = (Vec::new(), BTreeMap::<String, Vec<Uuid>>::new());
        for disk in &record.disks {
            if disk.ends_with_instance {
                let volume: (Version, VolumeRecord) = self.object(Kind::Volume, disk.volume).await?;
                if let Some(twin) = &volume.1.twin {
                    copies.entry(twin.clone()).or_default().push(disk.volume);
                }
                self.remove_volume(disk.volume, (volume.0, &volume.1)).await?;
                free.push(disk.volume);
            } else if !self.take_back(disk.volume).await? {
                free.push(disk.volume);
            }
        }
        for volume in &record.detaching {
            if !self.take_back(*volume).await? {
                free.push(*volume);
            }
        }
        if let Some(destination) = &record.destination {
            // All of them had room there.
            copies.entry(destination.clone()).or_default().extend(&free);
        }
        self.free(copies, Some(id)).await?;
        Ok(free)
    }

    async fn leave_group(&mut self, id: Uuid, record: &InstanceRecord) -> Result<(), EditError> {
        let Some(group) = record.group else { return Ok(()) };
        let (version, mut record): (_, GroupRecord) = self.object(Kind::Group, group).await?;
        record.members.remove(&id);
        self.replace((Kind::Group, group), version, &record)
    }
}
