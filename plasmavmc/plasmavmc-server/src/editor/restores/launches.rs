//! What an instance that is launched from a backup gets from it.

use std::collections::BTreeSet;

use plasmavmc_proto::v1::CreateInstanceRequest;
use uuid::Uuid;

use super::restored_devices;
use crate::{
    backups::{BackupSource, restored_volume_id},
    editor::{EditError, disks::Disks, transaction::Transaction},
    metadata::{
        backups::{BackupDisk, BackupSchedule},
        records::{InstanceRecord, VolumeRecord},
    },
    spec,
};

impl Transaction<'_, '_> {
    /// Creates a volume for each of the backup's disks, except for its UEFI variables.
    pub(in crate::editor) async fn add_saved_disks(
        &mut self,
        (instance, instance_name): (Uuid, &str),
        request: &CreateInstanceRequest,
        BackupSource { manifest, saved, is_original, .. }: &BackupSource,
        disks: &mut Disks,
    ) -> Result<(), EditError> {
        for (index, disk) in manifest.disks.iter().enumerate() {
            let backup =
                Some(BackupDisk { target: request.backup_target.clone(), manifest: manifest.key(), index });
            let pool = if request.pool.is_empty() { disk.pool.clone() } else { disks.pool.clone() };
            if manifest.hardware.firmware_volume == Some(disk.volume) {
                disks.pool = pool;
                disks.firmware_backup = backup;
                continue;
            }
            let settings = saved.volumes.get(&disk.volume).cloned().unwrap_or_default();
            let volume = VolumeRecord {
                name: self.free_volume_name(&disk.name, instance_name).await?,
                description: settings.description,
                tags: settings.tags,
                zone: settings.zone,
                volume_type: settings.volume_type,
                deletion_protection: settings.deletion_protection && *is_original,
                size_bytes: disk.size_bytes,
                pool,
                instance: Some(instance),
                backup,
                ..VolumeRecord::default()
            };
            let (id, volume) = self.add_volume_as(restored_volume_id(disk.volume), volume).await?;
            if *is_original && volume.name == disk.name {
                self.restore_volume_mark(saved, (disk.volume, id), &BTreeSet::new()).await?;
            }
            disks.push(id, &volume, disk.ends_with_instance)?;
        }
        Ok(())
    }

    /// Fills in the settings that the request leaves open.
    pub(in crate::editor) async fn apply_saved_settings(
        &mut self,
        (id, record): (Uuid, &mut InstanceRecord),
        request: &CreateInstanceRequest,
        backup: &BackupSource,
        disks: &Disks,
    ) -> Result<(), EditError> {
        record.first_boot.is_copy &= !backup.is_original;
        let Some(saved) = &backup.saved.instance else { return Ok(()) };
        if record.description.is_empty() {
            record.description.clone_from(&saved.description);
        }
        if record.tags.is_empty() {
            record.tags.clone_from(&saved.tags);
        }
        record.recovers |= saved.recovers;
        record.is_leased = record.recovers;
        let mut lifecycle = saved.lifecycle;
        lifecycle.deletion_protection &= backup.is_original;
        record.lifecycle = spec::requested_lifecycle(request, lifecycle)?;
        record.devices = restored_devices(saved, &disks.records);
        if !backup.is_original {
            return Ok(());
        }
        record.first_boot.clone_from(&saved.first_boot);
        record.epoch = saved.epoch.saturating_add(1);
        record.group = self.existing_group(saved.group).await?;
        record.backup_schedule =
            saved.backup_schedule.clone().map(|schedule| BackupSchedule { error: String::new(), ..schedule });
        let referenced = record.cd_images().chain(record.image).collect();
        record.image = record.image.or(saved.image);
        record.cdrom = record.cdrom.or(saved.cdrom);
        if record.is_windows() {
            record.driver_cdrom = record.driver_cdrom.or(saved.driver_cdrom);
        }
        self.reference_images((id, record), &referenced, backup.saved.boots_kernel).await
    }
}
