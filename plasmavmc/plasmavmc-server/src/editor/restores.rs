//! Restores one instance or detached volume from its description in a backup.
//!
//! The disks become new volumes whose files are complete before this commit, so a guest sees either all of
//! the old disks or all of the restored ones.

mod launches;
mod replacement;

use std::collections::{BTreeMap, BTreeSet};

use metadata_store::{MetadataStore as _, Version};
use photon_records::{declarations::Mark, unix_ms};
use plasmavmc_proto::v1::{CreateInstanceRequest, UpdateVolumeRequest};
use uuid::Uuid;

use super::{
    Change, EditError, Editor, ImportVolume, disks::Disks, read::owning_project, transaction::Transaction,
};
use crate::{
    backups::{Description, differences, serial_number},
    hardware::Hardware,
    metadata::{
        keys::{self, Kind},
        records::{DiskRecord, FirstBootRecord, GroupRecord, InstanceRecord, NicRecord, VolumeRecord},
    },
    quota::{Quota, gib},
    spec::{self, ImportedVolume, LAUNCH_KEY},
};

/// Creates the instance or volume, or replaces the disks of the instance if it exists.
#[derive(Debug, Clone)]
pub(crate) struct RestoreArchived {
    /// The ID of the instance after the restore.
    pub(crate) id: Uuid,
    /// The ID of the instance in the backup.
    pub(crate) saved_id: Uuid,
    pub(crate) saved: Description,
    /// The name of a copy. Otherwise empty.
    pub(crate) new_name: String,
    /// The new volumes, by their IDs in the backup.
    pub(crate) volumes: BTreeMap<Uuid, ImportedVolume>,
    /// The interfaces of a new instance.
    pub(crate) nics: Vec<NicRecord>,
    /// The saved MAC addresses that other ports have now.
    pub(crate) taken_macs: BTreeSet<String>,
    /// The node that has the files. Empty in a dry run that chooses one.
    pub(crate) node: String,
    /// Whether the instance is expected to exist.
    pub(crate) replaces: bool,
}

#[derive(Debug)]
pub(crate) struct Restored {
    /// The node of the disks. Empty for a volume without data.
    pub(crate) node: String,
    /// The differences from the backup.
    pub(crate) notes: Vec<String>,
    /// Whether the replaced guest has volumes that the restore leaves as they are.
    pub(crate) keeps_volumes: bool,
}

impl Change for RestoreArchived {
    type Output = Restored;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Restored, EditError> {
        if self.is_copy() && transaction.project != self.saved.project {
            transaction.require_restore_feature("a restore into another project").await?;
        }
        match &self.saved.instance {
            Some(saved) if self.replaces => Box::pin(self.replace_disks(transaction, saved)).await,
            Some(saved) => Box::pin(self.create_instance(transaction, saved)).await,
            None => Box::pin(self.create_volume(transaction)).await,
        }
    }
}

fn incomplete() -> EditError {
    EditError::Precondition("the backup lacks one of the disks")
}

impl RestoreArchived {
    pub(crate) fn is_copy(&self) -> bool {
        !self.new_name.is_empty()
    }

    async fn create_volume(&self, transaction: &mut Transaction<'_, '_>) -> Result<Restored, EditError> {
        let (saved_id, volume) = self.volumes.first_key_value().ok_or_else(incomplete)?;
        let mut volume = volume.clone();
        if self.is_copy() {
            let request = UpdateVolumeRequest { name: Some(self.new_name.clone()), ..Default::default() };
            volume.record = spec::update_volume(&request, volume.record)?;
        }
        if let Some(image) = volume.record.image {
            transaction.image(image).await?;
        }
        // A volume without data is on no node.
        let (node, record) = match volume.record.machine {
            Some(_) => ImportVolume { volume: &volume, node: &self.node }.decide(transaction).await?,
            None => (String::new(), transaction.add_volume_as(volume.id, volume.record).await?.1),
        };
        if !self.is_copy() {
            transaction.restore_volume_mark(&self.saved, (*saved_id, volume.id), &BTreeSet::new()).await?;
        }
        Ok(Restored {
            node,
            notes: differences(&self.saved, None, &[(volume.id, record)].into()),
            keeps_volumes: false,
        })
    }

    async fn create_instance(
        &self,
        transaction: &mut Transaction<'_, '_>,
        saved: &InstanceRecord,
    ) -> Result<Restored, EditError> {
        let id = self.id;
        let mut record = InstanceRecord {
            nics: self.nics.clone(),
            hardware: self.hardware(transaction, saved).await?,
            template: None,
            restore: None,
            destination: None,
            live_move: None,
            migration: None,
            rollback: None,
            handover: None,
            rebuild: None,
            detaching: BTreeSet::new(),
            detaching_nics: Vec::new(),
            is_leased: saved.recovers,
            is_going: false,
            token: String::new(),
            epoch: saved.epoch.saturating_add(1),
            generation: 1,
            change: "create".to_owned(),
            changed_unix_ms: unix_ms(),
            stamp: transaction.stamp(),
            ..saved.clone()
        };
        if self.is_copy() {
            record.name = spec::validate_host_name(&self.new_name)?;
            let mut keys = record.first_boot.keys;
            keys.retain(|_, _| transaction.project == self.saved.project);
            let host_name = record.name.clone();
            record.first_boot = FirstBootRecord { host_name, keys, is_copy: true, ..Default::default() };
            record.backup_schedule = None;
            record.group = None;
        }
        transaction.rename(Kind::Instance, id, "", &record.name).await?;
        transaction.reference_images((id, &mut record), &BTreeSet::new(), self.saved.boots_kernel).await?;
        transaction.require_new_settings(None, &record).await?;
        transaction.usage.allocate(Quota::Instances, 1)?;
        transaction.usage.allocate(Quota::Cpus, record.cpus.into())?;
        transaction.usage.allocate(Quota::MemoryMib, record.memory_mib.into())?;
        let (disks, volumes) = self.add_volumes(transaction, saved, &record.name, &BTreeMap::new()).await?;
        let group = transaction.existing_group(record.group).await?;
        let placement = CreateInstanceRequest {
            machine: self.node.clone(),
            group: group.map(|group| group.to_string()).unwrap_or_default(),
            ..Default::default()
        };
        (record.machine, record.group) = transaction.place((id, &record), &placement, &disks, None).await?;
        record.devices = restored_devices(saved, &disks.records);
        record.disks = disks.records;
        transaction.add(Kind::Instance, id, &record)?;
        transaction.restore_mark(Kind::Instance, id, self.saved.declared.get(&id))?;
        let notes = differences(&self.saved, Some(&record), &volumes);
        Ok(Restored { notes, node: record.machine, keeps_volumes: false })
    }

    /// `replaced` has the names of the volumes that this change deletes.
    async fn add_volumes(
        &self,
        transaction: &mut Transaction<'_, '_>,
        saved: &InstanceRecord,
        instance_name: &str,
        replaced: &BTreeMap<Uuid, String>,
    ) -> Result<(Disks, BTreeMap<Uuid, VolumeRecord>), EditError> {
        let mut disks = Disks::default();
        let mut records = BTreeMap::new();
        let replaced_ids = replaced.keys().copied().collect();
        for disk in &saved.disks {
            let volume = self.volumes.get(&disk.volume).ok_or_else(incomplete)?;
            let mut record = VolumeRecord { instance: Some(self.id), ..volume.record.clone() };
            if !replaced.values().any(|name| *name == record.name) {
                record.name = transaction.free_volume_name(&record.name, instance_name).await?;
            }
            if let Some(image) = record.image {
                transaction.image(image).await?;
            }
            disks.new_gib.insert(volume.id, gib(record.size_bytes));
            disks.records.push(DiskRecord { volume: volume.id, ..*disk });
            let (id, record) = transaction.add_volume_as(volume.id, record).await?;
            if !self.is_copy() && record.name == volume.record.name {
                transaction.restore_volume_mark(&self.saved, (disk.volume, id), &replaced_ids).await?;
            }
            records.insert(id, record);
        }
        Ok((disks, records))
    }

    async fn hardware(
        &self,
        transaction: &mut Transaction<'_, '_>,
        saved: &InstanceRecord,
    ) -> Result<Option<Hardware>, EditError> {
        let Some(hardware) = saved.hardware.clone() else { return Ok(None) };
        let firmware_volume = hardware.firmware_volume.and_then(|id| Some(self.volumes.get(&id)?.id));
        transaction.with_cpu_features(Hardware { firmware_volume, ..hardware }).await.map(Some)
    }
}

/// Returns the device names of the restored `disks`.
fn restored_devices(saved: &InstanceRecord, disks: &[DiskRecord]) -> BTreeMap<Uuid, String> {
    let mut unmatched: Vec<Uuid> = disks.iter().map(|disk| disk.volume).collect();
    let mut devices = BTreeMap::new();
    for disk in &saved.disks {
        let index = unmatched.iter().position(|id| serial_number(*id) == serial_number(disk.volume));
        let id = index.map(|index| unmatched.remove(index));
        devices.extend(id.zip(saved.devices.get(&disk.volume).cloned()));
    }
    devices
}

impl Transaction<'_, '_> {
    /// Keeps the images that still exist. The instance already has references to those in `referenced`.
    async fn reference_images(
        &mut self,
        (id, record): (Uuid, &mut InstanceRecord),
        referenced: &BTreeSet<Uuid>,
        boots_kernel: bool,
    ) -> Result<(), EditError> {
        let mut needed = BTreeSet::new();
        for slot in [&mut record.image, &mut record.cdrom, &mut record.driver_cdrom] {
            let Some(image) = slot.filter(|image| !referenced.contains(image)) else { continue };
            match self.image(image).await {
                Err(EditError::Missing { .. }) => *slot = None,
                result => needed.extend((result?.disk_bytes == 0).then_some(image)),
            }
        }
        if boots_kernel && record.image.is_none() {
            return Err(EditError::Precondition("the instance boots a kernel image that the project lacks"));
        }
        needed.into_iter().try_for_each(|image| self.add_image_reference(image, id))
    }

    async fn existing_group(&self, group: Option<Uuid>) -> Result<Option<Uuid>, EditError> {
        let Some(id) = group else { return Ok(None) };
        let entry = self.records.peek::<GroupRecord>(&keys::object(Kind::Group, self.project, id)).await?;
        Ok(entry.map(|_| id))
    }

    pub(super) fn restore_mark(
        &mut self,
        kind: Kind,
        id: Uuid,
        mark: Option<&Mark>,
    ) -> Result<(), EditError> {
        let Some(mark) = mark else { return Ok(()) };
        Ok(self.records.set_mark(&keys::object(kind, self.project, id), mark)?)
    }

    /// Returns a volume to its project file, unless the original, which may have been renamed, is still there.
    async fn restore_volume_mark(
        &mut self,
        saved: &Description,
        (original, restored): (Uuid, Uuid),
        replaced: &BTreeSet<Uuid>,
    ) -> Result<(), EditError> {
        let Some(mark) = saved.declared.get(&original) else { return Ok(()) };
        if replaced.contains(&original) || owning_project(self.records.store(), original).await?.is_none() {
            self.restore_mark(Kind::Volume, restored, Some(mark))?;
        }
        Ok(())
    }
}

impl Editor {
    /// Returns the project files of a described instance and its volumes.
    pub(crate) async fn marks(
        &self,
        instance: Uuid,
        description: &Description,
    ) -> Result<BTreeMap<Uuid, Mark>, EditError> {
        let volumes = description.volumes.keys().map(|id| (Kind::Volume, *id));
        let mut marks = BTreeMap::new();
        for (kind, id) in volumes.chain([(Kind::Instance, instance)]) {
            let key = keys::object(kind, &description.project, id);
            if let Some(record) = self.store().get(&key, Version::ABSENT).await? {
                marks.extend(Mark::of(&record)?.map(|mark| (id, mark)));
            }
        }
        Ok(marks)
    }

    /// Returns a note for each SSH key that restored disks authorize, but that the project no longer has.
    pub(crate) async fn deleted_keys(
        &self,
        project: &str,
        saved: &InstanceRecord,
    ) -> Result<Vec<String>, EditError> {
        let mut notes = Vec::new();
        for name in saved.first_boot.keys.keys().filter(|name| *name != LAUNCH_KEY) {
            match self.resolve_id(Kind::KeyPair, project, name).await {
                Err(EditError::Missing { .. }) => {
                    notes.push(format!("SSH key {name} has been deleted, but the disks still authorize it"));
                }
                result => drop(result?),
            }
        }
        Ok(notes)
    }
}
