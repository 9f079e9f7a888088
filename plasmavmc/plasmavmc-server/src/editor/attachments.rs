//! Volumes that come to instances and go from them.

use uuid::Uuid;

use super::{Change, EditError, disks::apart, hardware::check_devices, transaction::Transaction};
use crate::{
    metadata::{
        keys::Kind,
        records::{DiskRecord, InstanceRecord, ReservedRecord, VolumeRecord},
    },
    quota::gib,
    spec::{self, DISKS_MAX, Invalid, quoted},
};

/// Gives a volume that nobody has to an instance. If it has that already, nothing changes.
#[derive(Debug)]
pub(crate) struct AttachVolume {
    pub(crate) id: Uuid,
    pub(crate) volume: Uuid,
    /// May be empty.
    pub(crate) device: String,
}

impl Change for AttachVolume {
    type Made = InstanceRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<InstanceRecord, EditError> {
        let Self { id, volume, .. } = *self;
        let (version, mut record) = transaction.instance(id).await?;
        if record.disks.iter().any(|disk| disk.volume == volume) {
            return Ok(record);
        }
        transaction.ensure_disks_can_change(id, &record).await?;
        if record.visible_disks().count() >= DISKS_MAX {
            let found = format!("one with {DISKS_MAX} volumes");
            return Err(Invalid::new("instance", found, "one with fewer").into());
        }
        let given = transaction.give(volume, id).await?;
        match &given.machine {
            Some(machine) if *machine != record.machine => {
                return Err(apart(volume, machine, &record.machine));
            }
            Some(_here) => {}
            None => {
                let take = |reserved: &mut ReservedRecord| {
                    reserved.volumes.insert(volume, gib(given.size_bytes));
                };
                transaction.reserve(&record.machine, take).await?;
            }
        }
        record.disks.push(DiskRecord { volume, ends_with_instance: false });
        check_devices(&record)?;
        if record.devices.values().any(|taken| *taken == self.device) {
            return Err(Invalid::new(
                "device",
                quoted(&self.device),
                "a name that no other volume of the instance has",
            )
            .into());
        }
        if !self.device.is_empty() {
            record.devices.insert(volume, spec::text("device", &self.device)?);
        }
        transaction.order(id, version, record, "attach")
    }
}

/// Takes a volume from an instance, which does not boot from it.
#[derive(Debug)]
pub(crate) struct DetachVolume {
    pub(crate) id: Uuid,
    pub(crate) volume: Uuid,
}

impl Change for DetachVolume {
    type Made = InstanceRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<InstanceRecord, EditError> {
        let Self { id, volume } = *self;
        let (version, mut record) = transaction.instance(id).await?;
        transaction.ensure_disks_can_change(id, &record).await?;
        if record.detaching.contains(&volume) {
            return transaction.order(id, version, record, "detach");
        }
        let is_it = |disk: &DiskRecord| disk.volume == volume;
        let index = record.disks.iter().position(is_it).ok_or(EditError::NotAttached { volume })?;
        let disk = record.disks.remove(index);
        // An instance of a kernel boots from none.
        if (index == 0 && (disk.ends_with_instance || record.image.is_none()))
            || record.firmware_volume() == Some(volume)
        {
            return Err(EditError::BootsFrom { volume });
        }
        if transaction.is_upgraded(&record.machine) {
            record.detaching.insert(volume);
        } else {
            transaction.free_volume(volume, &mut record).await?;
        }
        transaction.order(id, version, record, "detach")
    }
}

/// Ends a detachment: no guest has the volume open any more. Again, it changes nothing.
#[derive(Debug)]
pub(crate) struct ReleaseVolume {
    pub(crate) id: Uuid,
    pub(crate) volume: Uuid,
}

impl Change for ReleaseVolume {
    type Made = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, mut record) = transaction.instance(self.id).await?;
        if !record.detaching.remove(&self.volume) {
            return Ok(());
        }
        transaction.free_volume(self.volume, &mut record).await?;
        transaction.replace((Kind::Instance, self.id), version, &record)
    }
}

impl Transaction<'_, '_> {
    /// Makes a volume available to other instances.
    pub(super) async fn free_volume(
        &mut self,
        volume: Uuid,
        instance: &mut InstanceRecord,
    ) -> Result<(), EditError> {
        instance.devices.remove(&volume);
        let has_data = self.take_back(volume).await?;
        if has_data {
            Ok(())
        } else {
            self.free([(instance.machine.clone(), vec![volume])].into(), None).await
        }
    }

    async fn ensure_disks_can_change(&self, id: Uuid, record: &InstanceRecord) -> Result<(), EditError> {
        if record.hardware.as_ref().is_some_and(|hardware| hardware.has_sata_disks)
            && !self.is_off(id, record).await?
        {
            return Err(EditError::Precondition(
                "disks on SATA are attached and detached while the instance is off; stop it first",
            ));
        }
        ensure_stays(record)
    }
}

/// Refuses to change the disks of an instance that is on its way: there is room at its destination for those that it had, and they are copied.
pub(super) fn ensure_stays(record: &InstanceRecord) -> Result<(), EditError> {
    if record.destination.is_some() { Err(EditError::Moving) } else { Ok(()) }
}

/// Notes that the data of a volume is at a machine, which has made it for an instance that is there.
#[derive(Debug)]
pub(crate) struct PutVolume {
    pub(crate) id: Uuid,
    pub(crate) machine: String,
}

impl Change for PutVolume {
    type Made = VolumeRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<VolumeRecord, EditError> {
        let (id, machine) = (self.id, &self.machine);
        let (version, record): (_, VolumeRecord) = transaction.object(Kind::Volume, id).await?;
        match &record.machine {
            Some(known) if known == machine => return Ok(record),
            Some(other) => return Err(apart(id, other, machine)),
            None => {}
        }
        // Without an instance, it has no room there: it was detached meanwhile.
        let instance = record.instance.ok_or(EditError::NotAttached { volume: id })?;
        let (_, instance): (_, InstanceRecord) = transaction.object(Kind::Instance, instance).await?;
        if instance.machine != *machine {
            return Err(apart(id, machine, &instance.machine));
        }
        let record = VolumeRecord { machine: Some(machine.clone()), ..record };
        transaction.replace((Kind::Volume, id), version, &record)?;
        Ok(record)
    }
}
