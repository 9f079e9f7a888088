//! Gives an instance a new boot disk.
//!
//! The request only notes what is wanted. One commit of the node swaps the disks once the new file exists, so a
//! failure before that leaves the instance as it was.

use metadata_store::{MetadataStore as _, Version};
use photon_records::declarations::Mark;
use plasmavmc_proto::v1::RebuildInstanceRequest;
use uuid::Uuid;

use super::{
    Change, EditError, Stored,
    attachments::ensure_disks_settled,
    transaction::{Transaction, check_version},
};
use crate::{
    backups::restored_volume_id,
    metadata::{
        keys::{self, Kind},
        records::{
            FirstBootRecord, Format, ImageRecord, InstanceRecord, RebuildRecord, ReservedRecord,
            SnapshotState, VolumeRecord,
        },
    },
    quota::{Quota, gib},
    spec::{self, InvalidField, quoted},
};

/// Asks an instance's node for a new boot disk.
#[derive(Debug)]
pub(crate) struct RebuildInstance<'a> {
    pub(crate) id: Uuid,
    pub(crate) request: &'a RebuildInstanceRequest,
    /// The declaration of the call.
    pub(crate) mark: Option<Mark>,
}

impl Change for RebuildInstance<'_> {
    type Output = InstanceRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<InstanceRecord, EditError> {
        let Self { id, request, .. } = *self;
        transaction.require_restore_feature("rebuilding an instance").await?;
        let (version, mut record) = transaction.instance(id).await?;
        check_version(Version(request.expected_version), version)?;
        ensure_disks_settled(&record)?;
        let (disk, disk_version, volume) = transaction.replaceable_disk(id, &record).await?;
        let (image_id, image) = self.image(transaction, &record).await?;
        transaction.fit_disk((disk, disk_version, volume), &record.machine, image.disk_bytes).await?;

        let mut first_boot = FirstBootRecord {
            cloud_init_id: Some(Uuid::now_v7()),
            is_copy: false,
            ..record.first_boot.clone()
        };
        if let Some(user_data) = &request.user_data {
            first_boot.user_data = spec::encode_user_data(user_data)?;
        }
        if let Some(keys) = &request.keys {
            first_boot.keys = transaction.requested_keys(keys, &record.first_boot.keys).await?;
        }
        // The guest sees the same serial number, by which a restore finds the disk too.
        let new_disk = restored_volume_id(disk);
        transaction.add_image_reference(image_id, new_disk)?;
        record.rebuild =
            Some(Box::new(RebuildRecord::new(image_id, new_disk, first_boot, self.mark.clone())));
        record.patience_s = record.lifecycle.shutdown_timeout_s;
        transaction.bump_generation(id, version, record, "rebuild")
    }
}

impl RebuildInstance<'_> {
    async fn image(
        &self,
        transaction: &mut Transaction<'_, '_>,
        record: &InstanceRecord,
    ) -> Result<(Uuid, ImageRecord), EditError> {
        let unknown =
            || EditError::Precondition("the instance's image no longer exists, or it had none; name one");
        let name = &self.request.image;
        let id = match name.as_str() {
            "" => record.image.ok_or_else(unknown)?,
            name => transaction.resolve_id(Kind::Image, name).await?,
        };
        let image = match transaction.image(id).await {
            Err(EditError::Missing { .. }) if name.is_empty() => return Err(unknown()),
            result => result?,
        };
        let invalid = |accepted: String| InvalidField::new("image", quoted(&image.name), accepted).into();
        if matches!(image.format, Format::Iso | Format::Kernel) {
            return Err(invalid("a disk image, as an ISO image or a kernel makes no boot disk".to_owned()));
        }
        if image.memory_mib_min > record.memory_mib {
            return Err(invalid(format!("one that needs at most the instance's {} MiB", record.memory_mib)));
        }
        Ok((id, image))
    }
}

/// Swaps the disks, once the guest has stopped and the new file exists. Idempotent.
#[derive(Debug)]
pub(crate) struct FinishRebuild {
    pub(crate) id: Uuid,
    pub(crate) epoch: u64,
    pub(crate) volume: Uuid,
}

impl Change for FinishRebuild {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let id = self.id;
        let (version, mut record) = transaction.instance(id).await?;
        let is_current = record.epoch == self.epoch;
        let Some(rebuild) = record.rebuild.take_if(|rebuild| is_current && rebuild.volume == self.volume)
        else {
            return Ok(());
        };
        let (old_id, old_version, old) = transaction.replaceable_disk(id, &record).await?;
        transaction.remove_volume(old_id, (old_version, &old)).await?;
        if let Some(node) = &old.twin {
            transaction.release_reservations([(node.clone(), vec![old_id])].into(), None).await?;
        }
        let volume = VolumeRecord {
            image: Some(rebuild.image),
            backup: None,
            machine: Some(record.machine.clone()),
            former_replicas: [].into(),
            ..old.with_empty_replica(None)
        };
        let (_, volume) = transaction.add_volume_as(self.volume, volume).await?;
        let swap = |reserved: &mut ReservedRecord| {
            reserved.volumes.remove(&old_id);
            let pool = reserved.pools.remove(&old_id);
            reserved.pools.extend(pool.map(|pool| (self.volume, pool)));
            reserved.volumes.insert(self.volume, gib(volume.size_bytes));
        };
        transaction.reserve(&record.machine, swap).await?;
        transaction.drop_snapshots(id, old_id).await?;

        let mark = transaction.mark_after_rebuild(id, &record, &rebuild).await?;
        for disk in record.disks.iter_mut().filter(|disk| disk.volume == old_id) {
            disk.volume = self.volume;
        }
        let device = record.devices.remove(&old_id);
        record.devices.extend(device.map(|device| (self.volume, device)));
        // An instance refers to its kernel or its installer itself.
        if let Some(image) =
            record.image.filter(|image| record.cd_images().all(|inserted| inserted != *image))
        {
            transaction.release_image_reference(image, id);
        }
        record.image = Some(rebuild.image);
        record.template = None;
        record.first_boot = rebuild.first_boot;
        transaction.replace((Kind::Instance, id), version, &record)?;
        transaction.restore_mark(Kind::Instance, id, mark.as_ref())
    }
}

impl Transaction<'_, '_> {
    /// Returns the boot disk, if a rebuild may delete it.
    async fn replaceable_disk(
        &mut self,
        id: Uuid,
        record: &InstanceRecord,
    ) -> Result<(Uuid, Version, VolumeRecord), EditError> {
        if record.lifecycle.deletion_protection {
            return Err(EditError::protected(Kind::Instance, id, &record.name));
        }
        let disk = record.own_boot_disk().ok_or(EditError::Precondition(
            "the instance boots from a volume or a kernel, so it has no boot disk of its own to replace",
        ))?;
        let (version, volume): (_, VolumeRecord) = self.object(Kind::Volume, disk).await?;
        if volume.deletion_protection {
            return Err(EditError::protected(Kind::Volume, disk, &volume.name));
        }
        Ok((disk, version, volume))
    }

    /// Grows the old disk to the size that the new one needs, so that quota and space are certain before the guest
    /// stops.
    async fn fit_disk(
        &mut self,
        (id, version, volume): (Uuid, Version, VolumeRecord),
        node: &str,
        size_bytes: u64,
    ) -> Result<(), EditError> {
        if volume.size_bytes >= size_bytes {
            return Ok(());
        }
        self.adjust_usage(Quota::VolumeGib, gib(volume.size_bytes), gib(size_bytes))?;
        for node in volume.twin.as_deref().into_iter().chain([node]) {
            let grow = |reserved: &mut ReservedRecord| {
                reserved.volumes.insert(id, gib(size_bytes));
            };
            self.reserve(node, grow).await?;
        }
        self.replace((Kind::Volume, id), version, &VolumeRecord { size_bytes, ..volume })
    }

    /// Has the node delete an instance's snapshots from the disks that stay.
    async fn drop_snapshots(&mut self, instance: Uuid, deleted_disk: Uuid) -> Result<(), EditError> {
        self.require_project_unchanged();
        for Stored { id, version, mut record, .. } in self.snapshots_of(instance).await? {
            record.volumes.remove(&deleted_disk);
            record.state = SnapshotState::Going;
            self.replace((Kind::Snapshot, id), version, &record)?;
        }
        Ok(())
    }

    /// Returns the mark of a resource of the project.
    pub(super) async fn mark(&self, kind: Kind, id: Uuid) -> Result<Option<Mark>, EditError> {
        let stored = self.records.store().get(&keys::object(kind, self.project, id), Version::ABSENT).await?;
        Ok(stored.as_ref().map(Mark::of).transpose()?.flatten())
    }

    /// A rebuild by a command keeps the instance in its file, which must then see the difference.
    async fn mark_after_rebuild(
        &self,
        id: Uuid,
        before: &InstanceRecord,
        rebuild: &RebuildRecord,
    ) -> Result<Option<Mark>, EditError> {
        let current = self.mark(Kind::Instance, id).await?;
        let is_own = |mark: &&Mark| {
            current.as_ref().map_or(mark.file.is_empty(), |current| current.is_same_entry(mark))
        };
        if let Some(mark) = rebuild.mark.as_ref().filter(is_own) {
            return Ok(Some(mark.clone()));
        }
        Ok(current.map(|mark| outdate(mark, before, rebuild.image.into(), &rebuild.first_boot)))
    }

    /// Reverts a pending rebuild. The node may have created the new file.
    pub(super) async fn abandon_rebuild(&mut self, record: &mut InstanceRecord) -> Result<(), EditError> {
        let Some(rebuild) = record.rebuild.take() else { return Ok(()) };
        self.release_image_reference(rebuild.image, rebuild.volume);
        self.request_file_deletion(rebuild.volume, &record.machine).await
    }
}

/// Notes which of a file's values a new boot disk does not have.
pub(super) fn outdate(
    mut mark: Mark,
    before: &InstanceRecord,
    image: Option<Uuid>,
    first_boot: &FirstBootRecord,
) -> Mark {
    if before.image != image {
        mark.outdate("image");
    }
    if before.first_boot.user_data != first_boot.user_data {
        mark.outdate("user_data");
    }
    mark
}
