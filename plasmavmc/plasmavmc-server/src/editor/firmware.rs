//! Changes the firmware of a stopped instance, which replaces its volume of UEFI variables.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::{EditError, disks::Disks, transaction::Transaction};
use crate::{
    hardware::Hardware,
    metadata::{
        keys::Kind,
        records::{InstanceRecord, ReservedRecord, VolumeRecord},
    },
};

impl Transaction<'_, '_> {
    /// Gives the instance the default variables of `hardware.firmware`, or none for BIOS.
    pub(super) async fn change_firmware(
        &mut self,
        id: Uuid,
        record: &mut InstanceRecord,
        hardware: &mut Hardware,
    ) -> Result<(), EditError> {
        if hardware.has_tpm {
            return Err(EditError::Precondition(
                "the firmware is fixed, because a change would erase the TPM",
            ));
        }
        if record.template.is_some() {
            return Err(EditError::Precondition("an instance from a template keeps the template's firmware"));
        }
        if !self.is_off(id, record).await? {
            return Err(EditError::Precondition("stop the instance before its firmware is changed"));
        }
        if !self.snapshots_of(id).await?.is_empty() {
            return Err(EditError::Precondition(
                "delete the instance's snapshots before its firmware is changed",
            ));
        }
        // A concurrent snapshot changes the project's usage.
        self.require_project_unchanged();
        let mut added = Disks::default();
        if let Some(boot_disk) = record.disks.first() {
            added.pool = self.object::<VolumeRecord>(Kind::Volume, boot_disk.volume).await?.1.pool;
        }
        let removed = hardware.firmware_volume.take();
        if let Some(volume) = removed {
            let (version, variables): (_, VolumeRecord) = self.object(Kind::Volume, volume).await?;
            let replicas: BTreeMap<_, _> =
                variables.twin.iter().map(|node| (node.clone(), vec![volume])).collect();
            self.release_reservations(replicas, None).await?;
            self.remove_volume(volume, (version, &variables)).await?;
            record.disks.retain(|disk| disk.volume != volume);
        }
        self.add_firmware_volume(id, hardware, &mut added).await?;
        record.disks.append(&mut added.records);
        let update = |reserved: &mut ReservedRecord| {
            reserved.volumes.retain(|volume, _| Some(*volume) != removed);
            reserved.volumes.extend(&added.new_gib);
        };
        self.reserve(&record.machine, update).await
    }
}
