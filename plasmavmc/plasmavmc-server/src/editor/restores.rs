//! Restores one instance or detached volume from its description in a backup.
//!
//! The disks become new volumes whose files are complete before this commit, so a guest sees either all of
//! the old disks or all of the restored ones.

use std::collections::{BTreeMap, BTreeSet};

use metadata_store::Version;
use photon_records::unix_ms;
use plasmavmc_proto::v1::{CreateInstanceRequest, UpdateVolumeRequest};
use uuid::Uuid;

use super::{
    Change, EditError, ImportVolume, attachments::ensure_not_moving, disks::Disks, hardware::check_devices,
    transaction::Transaction,
};
use crate::{
    backups::{Description, serial_number},
    hardware::Hardware,
    hosts::check_node,
    metadata::{
        keys::{self, Kind},
        records::{DiskRecord, GroupRecord, InstanceRecord, NicRecord, ReservedRecord, VolumeRecord},
    },
    quota::{Quota, gib},
    spec::{self, DISKS_MAX, ImportedVolume},
};

/// Creates the instance or volume, or replaces the disks of the instance if it exists.
#[derive(Debug, Clone)]
pub(crate) struct RestoreArchived {
    /// The ID of the instance after the restore.
    pub(crate) id: Uuid,
    pub(crate) saved: Description,
    /// The name of a copy. Otherwise empty.
    pub(crate) new_name: String,
    /// The new volumes, by their IDs in the backup.
    pub(crate) volumes: BTreeMap<Uuid, ImportedVolume>,
    pub(crate) nics: Vec<NicRecord>,
    /// The node that has the files. Empty in a dry run that chooses one.
    pub(crate) node: String,
    /// Whether the instance is expected to exist.
    pub(crate) replaces: bool,
}

impl Change for RestoreArchived {
    /// The node of the disks.
    type Output = String;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<String, EditError> {
        match &self.saved.instance {
            Some(saved) if self.replaces => Box::pin(self.replace_disks(transaction, saved)).await,
            Some(saved) => Box::pin(self.create_instance(transaction, saved)).await,
            None => {
                let mut volume = self.volumes.values().next().ok_or_else(incomplete)?.clone();
                if !self.new_name.is_empty() {
                    let request =
                        UpdateVolumeRequest { name: Some(self.new_name.clone()), ..Default::default() };
                    volume.record = spec::update_volume(&request, volume.record)?;
                }
                Ok(ImportVolume { volume: &volume, node: &self.node }.decide(transaction).await?.0)
            }
        }
    }
}

fn incomplete() -> EditError {
    EditError::Precondition("the backup lacks one of the disks")
}

impl RestoreArchived {
    async fn create_instance(
        &self,
        transaction: &mut Transaction<'_, '_>,
        saved: &InstanceRecord,
    ) -> Result<String, EditError> {
        let id = self.id;
        let mut record = InstanceRecord {
            nics: self.nics.clone(),
            hardware: self.hardware(transaction, saved).await?,
            devices: self.devices(saved),
            template: None,
            restore: None,
            destination: None,
            live_move: None,
            migration: None,
            rollback: None,
            handover: None,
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
        if !self.new_name.is_empty() {
            record.name = spec::validate_host_name(&self.new_name)?;
            record.first_boot.host_name.clone_from(&record.name);
            record.backup_schedule = None;
            record.group = None;
        }
        transaction.rename(Kind::Instance, id, "", &record.name).await?;
        self.reference_images(transaction, &mut record).await?;
        transaction.require_new_settings(None, &record).await?;
        transaction.usage.allocate(Quota::Instances, 1)?;
        transaction.usage.allocate(Quota::Cpus, record.cpus.into())?;
        transaction.usage.allocate(Quota::MemoryMib, record.memory_mib.into())?;
        let disks = self.add_volumes(transaction, saved, &record.name, &BTreeSet::new()).await?;
        let mut placement = CreateInstanceRequest { machine: self.node.clone(), ..Default::default() };
        if let Some(group) = record.group {
            let key = keys::object(Kind::Group, transaction.project, group);
            if transaction.records.peek::<GroupRecord>(&key).await?.is_some() {
                placement.group = group.to_string();
            }
        }
        (record.machine, record.group) = transaction.place((id, &record), &placement, &disks, None).await?;
        record.disks = disks.records;
        transaction.add(Kind::Instance, id, &record)?;
        Ok(record.machine)
    }

    /// Keeps the images that still exist.
    async fn reference_images(
        &self,
        transaction: &mut Transaction<'_, '_>,
        record: &mut InstanceRecord,
    ) -> Result<(), EditError> {
        let mut referenced = BTreeSet::new();
        for slot in [&mut record.image, &mut record.cdrom, &mut record.driver_cdrom] {
            let Some(image) = *slot else { continue };
            match transaction.image(image).await {
                Err(EditError::Missing { .. }) => *slot = None,
                result => referenced.extend((result?.disk_bytes == 0).then_some(image)),
            }
        }
        if self.saved.boots_kernel && record.image.is_none() {
            return Err(EditError::Precondition("the instance boots a kernel image that has been deleted"));
        }
        referenced.into_iter().try_for_each(|image| transaction.add_image_reference(image, self.id))
    }

    /// Swaps the disks that are in the backup, and restarts the guest. Newer disks stay attached.
    async fn replace_disks(
        &self,
        transaction: &mut Transaction<'_, '_>,
        saved: &InstanceRecord,
    ) -> Result<String, EditError> {
        let (version, mut record) = transaction.instance(self.id).await?;
        ensure_not_moving(&record)?;
        if !self.node.is_empty() && record.machine != self.node {
            return Err(EditError::Precondition("the instance has moved to another node; try again"));
        }
        let replaced = replaced_volumes(&record, saved);
        let mut freed_names = BTreeSet::new();
        let mut replicas = BTreeMap::<String, Vec<Uuid>>::new();
        for id in &replaced {
            let (version, volume): (Version, VolumeRecord) = transaction.object(Kind::Volume, *id).await?;
            transaction.remove_volume(*id, (version, &volume)).await?;
            freed_names.insert(volume.name);
            if let Some(node) = volume.twin {
                replicas.entry(node).or_default().push(*id);
            }
        }
        transaction.release_reservations(replicas, None).await?;
        transaction.fail_snapshots(self.id, "its disks were replaced from a backup", |_, _| true).await?;
        let disks = self.add_volumes(transaction, saved, &record.name, &freed_names).await?;
        let update = |reserved: &mut ReservedRecord| {
            reserved.volumes.retain(|volume, _| !replaced.contains(volume));
            reserved.volumes.extend(&disks.new_gib);
        };
        transaction.reserve(&record.machine, update).await?;
        record.disks.retain(|disk| !replaced.contains(&disk.volume));
        record.disks = [disks.records, record.disks].concat();
        record.devices.retain(|volume, _| !replaced.contains(volume));
        record.devices.extend(self.devices(saved));
        record.hardware = self.hardware(transaction, saved).await?;
        record.epoch += 1;
        if record.visible_disks().count() > DISKS_MAX {
            return Err(EditError::Precondition("the instance would have too many disks; detach newer ones"));
        }
        check_devices(&record)?;
        transaction.suitable_nodes(Some(&record.machine), |host| check_node(&record, host)).await?;
        Ok(transaction.bump_generation(self.id, version, record, "restore")?.machine)
    }

    async fn add_volumes(
        &self,
        transaction: &mut Transaction<'_, '_>,
        saved: &InstanceRecord,
        instance_name: &str,
        freed_names: &BTreeSet<String>,
    ) -> Result<Disks, EditError> {
        let mut disks = Disks::default();
        for disk in &saved.disks {
            let volume = self.volumes.get(&disk.volume).ok_or_else(incomplete)?;
            let mut record = VolumeRecord { instance: Some(self.id), ..volume.record.clone() };
            if !freed_names.contains(&record.name) {
                record.name = transaction.free_volume_name(&record.name, instance_name).await?;
            }
            if let Some(image) = record.image {
                transaction.image(image).await?;
            }
            disks.new_gib.insert(volume.id, gib(record.size_bytes));
            disks.records.push(DiskRecord { volume: volume.id, ..*disk });
            transaction.add_volume_as(volume.id, record).await?;
        }
        Ok(disks)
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

    fn devices(&self, saved: &InstanceRecord) -> BTreeMap<Uuid, String> {
        saved.devices.iter().filter_map(|(id, name)| Some((self.volumes.get(id)?.id, name.clone()))).collect()
    }
}

/// Returns the current disks that those of a backup replace. After an earlier restore, only their serial
/// numbers match.
fn replaced_volumes(current: &InstanceRecord, saved: &InstanceRecord) -> BTreeSet<Uuid> {
    let mut replaced = BTreeSet::from_iter(current.firmware_volume());
    for disk in &saved.disks {
        let ids = current.disks.iter().map(|disk| disk.volume);
        let matches =
            ids.filter(|id| serial_number(*id) == serial_number(disk.volume) && !replaced.contains(id));
        let closest = matches.min_by_key(|id| *id != disk.volume);
        replaced.extend(closest);
    }
    replaced
}
