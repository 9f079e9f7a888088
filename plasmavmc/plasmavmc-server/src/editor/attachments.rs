//! Attaching volumes to instances and detaching them.

use uuid::Uuid;

use super::{Change, EditError, disks::node_mismatch, hardware::check_devices, transaction::Transaction};
use crate::{
    metadata::{
        keys::Kind,
        records::{DiskRecord, InstanceRecord, ReservedRecord, VolumeRecord},
    },
    quota::gib,
    spec::{self, DISKS_MAX, InvalidField, quoted},
};

/// Attaches an unattached volume to an instance. Idempotent.
#[derive(Debug)]
pub(crate) struct AttachVolume {
    pub(crate) id: Uuid,
    pub(crate) volume: Uuid,
    /// The device name, or empty for none.
    pub(crate) device: String,
}

impl Change for AttachVolume {
    type Output = InstanceRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<InstanceRecord, EditError> {
        let Self { id, volume, .. } = *self;
        let (version, mut record) = transaction.instance(id).await?;
        if record.disks.iter().any(|disk| disk.volume == volume) {
            return Ok(record);
        }
        transaction.ensure_disks_can_change(id, &record).await?;
        if record.visible_disks().count() >= DISKS_MAX {
            let found = format!("one with {DISKS_MAX} volumes");
            return Err(InvalidField::new("instance", found, "one with fewer").into());
        }
        let volume_record = transaction.assign_volume(volume, id).await?;
        match &volume_record.machine {
            Some(node) if *node != record.machine => {
                return Err(node_mismatch(volume, node, &record.machine));
            }
            Some(_same_node) => {}
            None => {
                let add_reservation = |reserved: &mut ReservedRecord| {
                    reserved.volumes.insert(volume, gib(volume_record.size_bytes));
                };
                transaction.reserve(&record.machine, add_reservation).await?;
            }
        }
        record.disks.push(DiskRecord { volume, ends_with_instance: false });
        check_devices(&record)?;
        if record.devices.values().any(|device| *device == self.device) {
            return Err(InvalidField::new(
                "device",
                quoted(&self.device),
                "a name that no other volume of the instance has",
            )
            .into());
        }
        if !self.device.is_empty() {
            record.devices.insert(volume, spec::validate_text("device", &self.device)?);
        }
        transaction.bump_generation(id, version, record, "attach")
    }
}

/// Detaches a volume other than the boot volume.
#[derive(Debug)]
pub(crate) struct DetachVolume {
    pub(crate) id: Uuid,
    pub(crate) volume: Uuid,
}

impl Change for DetachVolume {
    type Output = InstanceRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<InstanceRecord, EditError> {
        let Self { id, volume } = *self;
        let (version, mut record) = transaction.instance(id).await?;
        transaction.ensure_disks_can_change(id, &record).await?;
        transaction.use_disk_reserve();
        if record.detaching.contains(&volume) {
            return transaction.bump_generation(id, version, record, "detach");
        }
        let is_target = |disk: &DiskRecord| disk.volume == volume;
        let index = record.disks.iter().position(is_target).ok_or(EditError::NotAttached { volume })?;
        let disk = record.disks.remove(index);
        // An instance that boots a kernel image has no boot volume.
        if (index == 0 && (disk.ends_with_instance || record.image.is_none()))
            || record.firmware_volume() == Some(volume)
        {
            return Err(EditError::BootVolume { volume });
        }
        if transaction.is_upgraded(&record.machine) {
            record.detaching.insert(volume);
        } else {
            transaction.free_volume(volume, &mut record).await?;
        }
        transaction.bump_generation(id, version, record, "detach")
    }
}

/// Completes a detachment once the guest has closed the volume. Idempotent.
#[derive(Debug)]
pub(crate) struct ReleaseVolume {
    pub(crate) id: Uuid,
    pub(crate) volume: Uuid,
}

impl Change for ReleaseVolume {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, mut record) = transaction.instance(self.id).await?;
        if !record.detaching.remove(&self.volume) {
            return Ok(());
        }
        transaction.use_disk_reserve();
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
        let has_data = self.unassign_volume(volume).await?;
        if has_data {
            Ok(())
        } else {
            self.release_reservations([(instance.machine.clone(), vec![volume])].into(), None).await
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
        ensure_disks_settled(record)
    }
}

/// Rejects disk changes during a rebuild or a move. In a move, the current disks are already reserved at the
/// destination and being copied.
pub(super) fn ensure_disks_settled(record: &InstanceRecord) -> Result<(), EditError> {
    if record.destination.is_some() { Err(EditError::Moving) } else { ensure_not_rebuilding(record) }
}

pub(super) fn ensure_not_rebuilding(record: &InstanceRecord) -> Result<(), EditError> {
    match record.rebuild {
        Some(_) => {
            Err(EditError::Precondition("the instance is being rebuilt; wait until that has finished"))
        }
        None => Ok(()),
    }
}

/// Records that a node has created a volume's file for one of its instances.
#[derive(Debug)]
pub(crate) struct SetVolumeNode {
    pub(crate) id: Uuid,
    pub(crate) node: String,
}

impl Change for SetVolumeNode {
    type Output = VolumeRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<VolumeRecord, EditError> {
        let id = self.id;
        let node = &self.node;
        let (version, record): (_, VolumeRecord) = transaction.object(Kind::Volume, id).await?;
        match &record.machine {
            Some(current) if current == node => return Ok(record),
            Some(other) => return Err(node_mismatch(id, other, node)),
            None => {}
        }
        // If the volume has been detached in the meantime, it has no reservation on the node.
        let instance = record.instance.ok_or(EditError::NotAttached { volume: id })?;
        let (_, instance): (_, InstanceRecord) = transaction.object(Kind::Instance, instance).await?;
        if instance.machine != *node {
            return Err(node_mismatch(id, node, &instance.machine));
        }
        let record = VolumeRecord { machine: Some(node.clone()), ..record };
        transaction.replace((Kind::Volume, id), version, &record)?;
        Ok(record)
    }
}
