//! Disks on their way to an instance, and back.

use std::collections::{BTreeMap, BTreeSet};

use metadata_store::Version;
use plasmavmc_proto::v1::{CreateInstanceRequest, create_instance_request::Source};
use uuid::Uuid;

use super::{EditError, transaction::Transaction};
use crate::{
    backups::Manifest,
    metadata::{
        backups::BackupDisk,
        keys::{self, Kind},
        records::{DeletionRecord, DiskRecord, Format, HostRecord, ImageRecord, VolumeRecord},
    },
    quota::{Quota, gib},
    spec::{self, Invalid, quoted},
};

/// The disks of a new instance.
#[derive(Debug, Default)]
pub(super) struct Disks {
    pub(super) records: Vec<DiskRecord>,
    /// The sizes of those that have no room anywhere yet.
    pub(super) new_gib: BTreeMap<Uuid, u64>,
    /// Where the data of the others is, by one of them.
    data: Option<(Uuid, String)>,
    /// Where the UEFI variables are restored from.
    pub(super) firmware_backup: Option<BackupDisk>,
}

impl Disks {
    pub(super) fn push(
        &mut self,
        volume: Uuid,
        record: &VolumeRecord,
        ends_with_instance: bool,
    ) -> Result<(), EditError> {
        self.records.push(DiskRecord { volume, ends_with_instance });
        match (&record.machine, &self.data) {
            (None, _) => {
                self.new_gib.insert(volume, gib(record.size_bytes));
            }
            (Some(machine), Some((_, other))) if machine != other => {
                return Err(apart(volume, machine, other));
            }
            (Some(machine), _) => self.data = Some((volume, machine.clone())),
        }
        Ok(())
    }

    /// The only machine that will do, if there is one.
    pub(super) fn machine<'a>(&'a self, wanted: Option<&'a str>) -> Result<Option<&'a str>, EditError> {
        match (&self.data, wanted) {
            (Some((volume, machine)), Some(wanted)) if machine != wanted => {
                Err(apart(*volume, machine, wanted))
            }
            (Some((_, machine)), _) => Ok(Some(machine)),
            (None, wanted) => Ok(wanted),
        }
    }
}

/// An instance cannot be at two machines.
pub(super) fn apart(volume: Uuid, machine: &str, other: &str) -> EditError {
    EditError::Apart { volume, machine: machine.to_owned(), other: other.to_owned() }
}

impl Transaction<'_, '_> {
    /// Puts the disks of a new instance together: the one that it boots from is made of its image, the others are there.
    pub(super) async fn disks(
        &mut self,
        instance: Uuid,
        request: &CreateInstanceRequest,
        image: Option<&(Uuid, ImageRecord)>,
        backup: Option<&Manifest>,
    ) -> Result<Disks, EditError> {
        let mut disks = Disks::default();
        if let Some(size_bytes) = spec::disk(request.disk_bytes, image.map(|(_, record)| record))? {
            let image = image.filter(|(_, record)| record.format != Format::Iso).map(|(id, _)| *id);
            let volume =
                VolumeRecord { size_bytes, image, instance: Some(instance), ..VolumeRecord::default() };
            let (id, volume) = self.add_volume(volume).await?;
            disks.push(id, &volume, true)?;
        }
        if let Some(manifest) = backup {
            for (index, disk) in manifest.disks.iter().enumerate() {
                let backup = Some(BackupDisk {
                    target: request.backup_target.clone(),
                    manifest: manifest.key(),
                    index,
                });
                if manifest.hardware.firmware_volume == Some(disk.volume) {
                    disks.firmware_backup = backup;
                    continue;
                }
                let volume = VolumeRecord {
                    size_bytes: disk.size_bytes,
                    instance: Some(instance),
                    backup,
                    ..VolumeRecord::default()
                };
                let (id, volume) = self.add_volume(volume).await?;
                disks.push(id, &volume, disk.ends_with_instance)?;
            }
        }
        let boots_from = match &request.source {
            Some(Source::Volume(named)) => Some(named),
            _ => None,
        };
        for named in boots_from.into_iter().chain(&request.volumes) {
            let id = self.id(Kind::Volume, named).await?;
            if disks.records.iter().any(|disk| disk.volume == id) {
                return Err(Invalid::new("volumes", quoted(named), "each volume once").into());
            }
            let volume = self.give(id, instance).await?;
            disks.push(id, &volume, false)?;
        }
        Ok(disks)
    }

    /// Adds a volume to the project.
    pub(super) async fn add_volume(
        &mut self,
        record: VolumeRecord,
    ) -> Result<(Uuid, VolumeRecord), EditError> {
        self.add_volume_as(Uuid::now_v7(), record).await
    }

    pub(super) async fn add_volume_as(
        &mut self,
        id: Uuid,
        record: VolumeRecord,
    ) -> Result<(Uuid, VolumeRecord), EditError> {
        let record = VolumeRecord { stamp: self.stamp(), ..record };
        self.held.gain(Quota::Volumes, 1)?;
        self.held.gain(Quota::VolumeGib, gib(record.size_bytes))?;
        self.rename(Kind::Volume, id, "", &record.name).await?;
        if let Some(image) = record.image {
            self.bind(image, id)?;
        }
        self.add(Kind::Volume, id, &record)?;
        Ok((id, record))
    }

    /// Gives a volume that nobody has to an instance. Only the machine that has run its last guest knew whether a copy has all of it, so none counts.
    pub(super) async fn give(&mut self, id: Uuid, instance: Uuid) -> Result<VolumeRecord, EditError> {
        let (version, before): (_, VolumeRecord) = self.object(Kind::Volume, id).await?;
        if let Some(other) = before.instance {
            return Err(EditError::in_use(Kind::Volume, "instance", other));
        }
        let stamp = self.restamp(&before.stamp);
        let record = VolumeRecord { instance: Some(instance), copies: BTreeSet::new(), stamp, ..before };
        self.replace((Kind::Volume, id), version, &record)?;
        Ok(record)
    }

    /// Takes a volume back from the instance that has it; returns whether there is data of it somewhere.
    pub(super) async fn take_back(&mut self, id: Uuid) -> Result<bool, EditError> {
        let (version, before): (_, VolumeRecord) = self.object(Kind::Volume, id).await?;
        let stamp = self.restamp(&before.stamp);
        let record = VolumeRecord { instance: None, stamp, ..before };
        self.replace((Kind::Volume, id), version, &record)?;
        Ok(record.machine.is_some())
    }

    /// Has a machine delete the files of a volume, unless that is there again by then. No machine does so by itself.
    pub(super) async fn order_deletion(&mut self, id: Uuid, machine: &str) -> Result<(), EditError> {
        self.put_deletion(id, machine, &DeletionRecord { copied_since: None }).await
    }

    pub(super) async fn put_deletion(
        &mut self,
        id: Uuid,
        machine: &str,
        order: &DeletionRecord,
    ) -> Result<(), EditError> {
        // The orders of a machine that was removed have gone with it.
        if self.records.look::<HostRecord>(&keys::host(machine)).await?.is_some() {
            self.records.put_along(keys::deletion(machine, id), order)?;
        }
        Ok(())
    }

    /// Takes a volume away for good, with its files wherever there are any.
    pub(super) async fn remove_volume(
        &mut self,
        id: Uuid,
        (version, record): (Version, &VolumeRecord),
    ) -> Result<(), EditError> {
        self.held.lose(Quota::Volumes, 1);
        self.held.lose(Quota::VolumeGib, gib(record.size_bytes));
        self.rename(Kind::Volume, id, &record.name, "").await?;
        if let Some(image) = record.image {
            self.release(image, id);
        }
        let machines: BTreeSet<&String> =
            record.machine.iter().chain(&record.twin).chain(&record.copies).collect();
        for machine in machines {
            self.order_deletion(id, machine).await?;
        }
        self.remove(Kind::Volume, id, version);
        Ok(())
    }
}
