//! Creating, assigning and releasing the volumes of instances.

use std::collections::{BTreeMap, BTreeSet};

use metadata_store::Version;
use photon_projects::SYSTEM_PROJECT;
use plasmavmc_proto::v1::{CreateInstanceRequest, create_instance_request::Source};
use uuid::Uuid;

use super::{EditError, read::owning_project, transaction::Transaction};
use crate::{
    backups::BackupSource,
    metadata::{
        backups::BackupDisk,
        keys::{self, Kind},
        records::{DeletionRecord, DiskRecord, Format, HostRecord, ImageRecord, VolumeRecord},
    },
    quota::{Quota, gib},
    spec::{self, InvalidField, quoted},
};

/// The default boot disk of an instance from the catalog, whose images leave almost no free space.
const CATALOG_DISK_BYTES: u64 = 10 << 30;

/// The disks of a new instance.
#[derive(Debug, Default)]
pub(super) struct Disks {
    pub(super) records: Vec<DiskRecord>,
    /// The sizes of the volumes that have no reservation yet.
    pub(super) new_gib: BTreeMap<Uuid, u64>,
    /// One volume that already has data, and the node that all such volumes must be on.
    pinned_by: Option<(Uuid, String)>,
    /// The storage pool of new volumes.
    pub(super) pool: String,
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
        match (&record.machine, &self.pinned_by) {
            (None, _) => {
                self.new_gib.insert(volume, gib(record.size_bytes));
            }
            (Some(node), Some((_, other))) if node != other => {
                return Err(node_mismatch(volume, node, other));
            }
            (Some(node), _) => self.pinned_by = Some((volume, node.clone())),
        }
        Ok(())
    }

    /// Returns the node required by the request or by existing data, if any.
    pub(super) fn required_node<'a>(
        &'a self,
        requested: Option<&'a str>,
    ) -> Result<Option<&'a str>, EditError> {
        match (&self.pinned_by, requested) {
            (Some((volume, node)), Some(requested)) if node != requested => {
                Err(node_mismatch(*volume, node, requested))
            }
            (Some((_, node)), _) => Ok(Some(node)),
            (None, requested) => Ok(requested),
        }
    }
}

/// Returns the error for a volume that is on a different node than its instance.
pub(super) fn node_mismatch(volume: Uuid, node: &str, other: &str) -> EditError {
    EditError::VolumeOnOtherNode { volume, node: node.to_owned(), other: other.to_owned() }
}

impl Transaction<'_, '_> {
    /// Returns the requested size of the boot disk, or the catalog's default. 0 selects the image's size.
    async fn requested_disk_bytes(
        &self,
        request: &CreateInstanceRequest,
        image: Option<&(Uuid, ImageRecord)>,
    ) -> Result<u64, EditError> {
        // A template's guest has already seen its disk, and an ISO image or a kernel has none.
        let uses_default = request.disk_bytes == 0 && matches!(request.source, Some(Source::Image(_)));
        let has_disk = |image: &ImageRecord| image.disk_bytes > 0 && image.format != Format::Iso;
        let Some((id, image)) = image.filter(|(_, image)| uses_default && has_disk(image)) else {
            return Ok(request.disk_bytes);
        };
        let owner = owning_project(self.records.store(), *id).await?;
        let is_from_catalog = owner.as_deref() == Some(SYSTEM_PROJECT);
        Ok(if is_from_catalog { image.disk_bytes.max(CATALOG_DISK_BYTES) } else { 0 })
    }

    /// Assembles a new instance's disks: creates volumes from its image or backup, and attaches existing
    /// ones.
    pub(super) async fn prepare_disks(
        &mut self,
        instance: Uuid,
        instance_name: &str,
        request: &CreateInstanceRequest,
        image: Option<&(Uuid, ImageRecord)>,
        backup: Option<&BackupSource>,
    ) -> Result<Disks, EditError> {
        let mut disks = Disks { pool: spec::validate_pool(&request.pool)?, ..Disks::default() };
        self.check_pool(&disks.pool).await?;
        let disk_bytes = self.requested_disk_bytes(request, image).await?;
        if let Some(size_bytes) = spec::boot_disk_size(disk_bytes, image.map(|(_, record)| record))? {
            let image = image.filter(|(_, record)| record.format != Format::Iso).map(|(id, _)| *id);
            let volume = VolumeRecord {
                size_bytes,
                image,
                pool: disks.pool.clone(),
                instance: Some(instance),
                ..VolumeRecord::default()
            };
            let (id, volume) = self.add_volume(volume).await?;
            disks.push(id, &volume, true)?;
        }
        if let Some(backup) = backup {
            Box::pin(self.add_saved_disks((instance, instance_name), request, backup, &mut disks)).await?;
        }
        let boot_volume = match &request.source {
            Some(Source::Volume(id_or_name)) => Some(id_or_name),
            _ => None,
        };
        for id_or_name in boot_volume.into_iter().chain(&request.volumes) {
            let id = self.resolve_id(Kind::Volume, id_or_name).await?;
            if disks.records.iter().any(|disk| disk.volume == id) {
                return Err(InvalidField::new("volumes", quoted(id_or_name), "each volume once").into());
            }
            let volume = self.assign_volume(id, instance).await?;
            disks.push(id, &volume, false)?;
        }
        Ok(disks)
    }

    /// Returns the name for a restored volume: its earlier one, else that with the instance's name, else none.
    pub(super) async fn free_volume_name(
        &self,
        name: &str,
        instance_name: &str,
    ) -> Result<String, EditError> {
        for candidate in [name.to_owned(), format!("{name}-{instance_name}")] {
            if name.is_empty() || candidate.len() > spec::TEXT_BYTES_MAX {
                break;
            }
            match self.resolve_id(Kind::Volume, &candidate).await {
                Err(EditError::Missing { .. }) => return Ok(candidate),
                result => result?,
            };
        }
        Ok(String::new())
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
        self.check_pool(&record.pool).await?;
        let record = VolumeRecord { stamp: self.stamp(), ..record };
        self.usage.allocate(Quota::Volumes, 1)?;
        self.usage.allocate(Quota::VolumeGib, gib(record.size_bytes))?;
        self.rename(Kind::Volume, id, "", &record.name).await?;
        if let Some(image) = record.image {
            self.add_image_reference(image, id)?;
        }
        self.add(Kind::Volume, id, &record)?;
        Ok((id, record))
    }

    /// Assigns an unattached volume to an instance. Replicas are marked out of sync, because only the
    /// previous guest's node knew their state.
    pub(super) async fn assign_volume(
        &mut self,
        id: Uuid,
        instance: Uuid,
    ) -> Result<VolumeRecord, EditError> {
        let (version, before): (_, VolumeRecord) = self.object(Kind::Volume, id).await?;
        if let Some(other) = before.instance {
            return Err(EditError::in_use(Kind::Volume, "instance", other));
        }
        let stamp = self.restamp(&before.stamp);
        let record = VolumeRecord { instance: Some(instance), copies: BTreeSet::new(), stamp, ..before };
        self.replace((Kind::Volume, id), version, &record)?;
        Ok(record)
    }

    /// Unassigns a volume from its instance. Returns whether the volume has data on a node.
    pub(super) async fn unassign_volume(&mut self, id: Uuid) -> Result<bool, EditError> {
        let (version, before): (_, VolumeRecord) = self.object(Kind::Volume, id).await?;
        let stamp = self.restamp(&before.stamp);
        let record = VolumeRecord { instance: None, stamp, ..before };
        self.replace((Kind::Volume, id), version, &record)?;
        Ok(record.machine.is_some())
    }

    /// Writes the deletion record without which a node never deletes a volume's files. The node ignores it if
    /// the volume has moved back.
    pub(super) async fn request_file_deletion(&mut self, id: Uuid, node: &str) -> Result<(), EditError> {
        self.put_deletion(id, node, &DeletionRecord { copied_since: None }).await
    }

    pub(super) async fn put_deletion(
        &mut self,
        id: Uuid,
        node: &str,
        deletion: &DeletionRecord,
    ) -> Result<(), EditError> {
        // A removed node would never process the record.
        if self.records.peek::<HostRecord>(&keys::host(node)).await?.is_some() {
            self.records.put_unchecked(keys::deletion(node, id), deletion)?;
        }
        Ok(())
    }

    /// Deletes a volume's record and requests the deletion of its files on all nodes.
    pub(super) async fn remove_volume(
        &mut self,
        id: Uuid,
        (version, record): (Version, &VolumeRecord),
    ) -> Result<(), EditError> {
        self.usage.release(Quota::Volumes, 1);
        self.usage.release(Quota::VolumeGib, gib(record.size_bytes));
        self.rename(Kind::Volume, id, &record.name, "").await?;
        if let Some(image) = record.image {
            self.release_image_reference(image, id);
        }
        let nodes: BTreeSet<&String> = record
            .machine
            .iter()
            .chain(&record.twin)
            .chain(&record.copies)
            .chain(&record.former_replicas)
            .collect();
        for node in nodes {
            self.request_file_deletion(id, node).await?;
        }
        self.remove(Kind::Volume, id, version);
        Ok(())
    }
}
