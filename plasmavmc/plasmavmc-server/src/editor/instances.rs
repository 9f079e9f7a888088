//! Creating and updating instances.

use std::{borrow::Cow, collections::BTreeMap};

use metadata_store::Version;
use photon_records::{declarations::dry_run, unix_ms};
use plasmavmc_placement::{PlacementRequest, Resources};
use plasmavmc_proto::v1::{CreateInstanceRequest, UpdateInstanceRequest, create_instance_request::Source};
use uuid::Uuid;

use super::{
    Change, EditError,
    disks::Disks,
    hardware::check_devices,
    requests::find_by_client_token,
    templates::Origin,
    transaction::{Transaction, check_version},
};
use crate::{
    backups::BackupSource,
    hardware::Hardware,
    hosts::{check_cpus, check_node},
    metadata::{
        cleanups::Cleanup,
        keys::{self, Kind},
        records::{
            Format, GroupRecord, GuestRecord, GuestState, ImageRecord, InstanceRecord, NicRecord, Power,
            ReservedRecord, TemplateRecord,
        },
    },
    quota::Quota,
    spec::{self, ImportedVolume, InvalidField},
};

/// Creates an instance and its boot disk on a node with capacity for both.
#[derive(Debug)]
pub(crate) struct CreateInstance<'a> {
    /// The new ID, which the instance's ports already refer to.
    pub(crate) id: Uuid,
    pub(crate) request: &'a CreateInstanceRequest,
    /// The name chosen by [`Editor::plan_launch`](super::Editor::plan_launch).
    pub(crate) host_name: &'a str,
    pub(crate) nics: Vec<NicRecord>,
    /// The backup that the request names.
    pub(crate) backup: Option<&'a BackupSource>,
    /// Uploaded disks, which take the place of a source. Their data is on the node that the request names.
    pub(crate) imported: &'a [ImportedVolume],
}

/// The result of a launch request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Created {
    pub(crate) instance: Uuid,
    pub(crate) record: InstanceRecord,
    /// False if an earlier request with the same token created the instance, in which case this request's
    /// ports are unused.
    pub(crate) is_new: bool,
}

impl Change for CreateInstance<'_> {
    type Output = Created;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Created, EditError> {
        let Self { id, request, backup, .. } = *self;
        if let Some(existing) =
            find_by_client_token(transaction.records.store(), transaction.project, request).await?
        {
            transaction.pending = None;
            return Ok(existing);
        }
        let Origin { mut new, image, template } = match self.imported {
            [] => transaction.origin(request).await?,
            _ => Origin { new: spec::new_instance(request, None)?, image: None, template: None },
        };
        let name = spec::validate_host_name(self.host_name)?;
        new.first_boot.host_name.clone_from(&name);
        new.first_boot.keys.extend(transaction.public_keys(&request.key_pairs, &BTreeMap::new()).await?);
        let is_copy = backup.is_some() || self.imported.iter().any(|volume| volume.is_copy);
        new.first_boot.is_copy = is_copy && request.user_data.is_empty();
        new.image = image.as_ref().map(|(image, _)| *image);
        let mut disks = transaction.prepare_disks(id, &name, request, image.as_ref(), backup).await?;
        if template.is_none() {
            let backup_hardware =
                backup.map(|backup| Hardware { firmware_volume: None, ..backup.manifest.hardware.clone() });
            let requested =
                spec::merge_hardware(request.hardware.as_ref(), backup_hardware.unwrap_or_default())?;
            let mut hardware = transaction.with_cpu_features(requested).await?;
            transaction.add_imported_volumes(id, self.imported, &mut hardware, &mut disks).await?;
            transaction.add_firmware_volume(id, &mut hardware, &mut disks).await?;
            new.hardware = Some(hardware);
        }
        let installer = image.as_ref().filter(|(_, record)| record.format == Format::Iso);
        transaction.insert_cdroms(id, &mut new, request, installer.map(|(image, _)| *image)).await?;
        let saved_limits = backup.map(|backup| backup.manifest.io_limits).unwrap_or_default();
        new.io_limits = spec::merge_io_limits(request.disk_iops, request.disk_mibps, saved_limits)?;
        let mut placement = Cow::Borrowed(request);
        if let Some(backup) = backup {
            Box::pin(transaction.apply_saved_settings((id, &mut new), request, backup, &disks)).await?;
        }
        if let Some(group) = new.group.filter(|_| request.group.is_empty()) {
            placement.to_mut().group = group.to_string();
        }
        transaction.require_new_settings(None, &new).await?;
        transaction.usage.allocate(Quota::Instances, 1)?;
        transaction.usage.allocate(Quota::Cpus, new.cpus.into())?;
        transaction.usage.allocate(Quota::MemoryMib, new.memory_mib.into())?;
        transaction.rename(Kind::Instance, id, "", &name).await?;
        let (node, group) = transaction.place((id, &new), &placement, &disks, template.as_ref()).await?;
        if let Some((image, _)) = image.as_ref().filter(|(_, record)| record.disk_bytes == 0) {
            transaction.add_image_reference(*image, id)?;
        }
        let record = InstanceRecord {
            name,
            disks: disks.records,
            nics: self.nics.clone(),
            machine: node,
            group,
            generation: 1,
            change: "create".to_owned(),
            changed_unix_ms: unix_ms(),
            token: transaction.record_client_token(id, request)?,
            stamp: transaction.stamp(),
            ..new
        };
        check_devices(&record)?;
        if (backup.is_some() || record.cdrom.is_some()) && !transaction.is_upgraded(&record.machine) {
            return Err(EditError::Unsupported {
                node: record.machine,
                reason: "it runs an older release".to_owned(),
            });
        }
        transaction.add(Kind::Instance, id, &record)?;
        let mark =
            backup.filter(|backup| backup.is_original).and_then(|backup| backup.saved.declared.get(&id));
        transaction.restore_mark(Kind::Instance, id, mark)?;
        Ok(Created { instance: id, record, is_new: true })
    }
}

/// Updates an instance's settings. CPU and memory changes take effect at the next start, so an instance can
/// shrink only while it is off. Otherwise, resources that its guest still uses would be allocated to others.
#[derive(Debug)]
pub(crate) struct UpdateInstance<'a> {
    pub(crate) id: Uuid,
    pub(crate) request: &'a UpdateInstanceRequest,
}

impl Change for UpdateInstance<'_> {
    type Output = InstanceRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<InstanceRecord, EditError> {
        let Self { id, request } = *self;
        let (version, before) = transaction.instance(id).await?;
        check_version(Version(request.expected_version), version)?;
        let image = match before.image.filter(|_| request.memory_mib.is_some()) {
            Some(image) => match transaction.image(image).await {
                // Instances outlive their image.
                Err(EditError::Missing { .. }) => None,
                result => Some(result?),
            },
            None => None,
        };
        let mut record = spec::update_instance(request, before.clone(), image.as_ref())?;
        transaction.update_hardware(id, &mut record, request).await?;
        transaction.require_new_settings(Some(&before), &record).await?;
        if before.lifecycle.deletion_protection && !record.lifecycle.deletion_protection {
            transaction.use_disk_reserve();
        }
        if (record.cpus < before.cpus || record.memory_mib < before.memory_mib)
            && !transaction.is_off(id, &before).await?
        {
            return Err(EditError::ShrinkWhileRunning);
        }
        transaction.adjust_usage(Quota::Cpus, before.cpus.into(), record.cpus.into())?;
        transaction.adjust_usage(Quota::MemoryMib, before.memory_mib.into(), record.memory_mib.into())?;
        if record.cpus > before.cpus {
            transaction.suitable_nodes(Some(&record.machine), |host| check_cpus(&record, host)).await?;
        }
        if record.cpus != before.cpus || record.memory_mib != before.memory_mib {
            transaction.reserve_compute(id, &record).await?;
        }
        transaction.rename(Kind::Instance, id, &before.name, &record.name).await?;
        if record.name != before.name {
            transaction.schedule_cleanup("", Cleanup::PortHolders { instance: id })?;
        }
        if record.firmware_volume() != before.firmware_volume() {
            return transaction.bump_generation(id, version, record, "change the firmware");
        }
        if record.cdrom != before.cdrom || record.driver_cdrom != before.driver_cdrom {
            return transaction.bump_generation(id, version, record, "change the CD");
        }
        let record = InstanceRecord { stamp: transaction.restamp(&before.stamp), ..record };
        transaction.replace((Kind::Instance, id), version, &record)?;
        Ok(record)
    }
}

fn non_empty(text: &str) -> Option<&str> {
    Some(text).filter(|text| !text.is_empty())
}

impl Transaction<'_, '_> {
    /// Returns the image to boot, or `None` for an instance that starts from a volume, template or backup.
    pub(super) async fn source_image(
        &mut self,
        request: &CreateInstanceRequest,
    ) -> Result<Option<(Uuid, ImageRecord)>, EditError> {
        match &request.source {
            Some(Source::Image(id_or_name)) => {
                let id = self.resolve_id(Kind::Image, id_or_name).await?;
                Ok(Some((id, self.image(id).await?)))
            }
            Some(Source::Volume(_) | Source::Template(_)) => Ok(None),
            None if !request.backup.is_empty() => Ok(None),
            None => {
                Err(InvalidField::new("image", "nothing", "an image, or a volume that it boots from").into())
            }
        }
    }

    /// Whether the node reports the instance as off at its current generation. It cannot start without a
    /// change to its record.
    pub(super) async fn is_off(&self, id: Uuid, record: &InstanceRecord) -> Result<bool, EditError> {
        // No node reports on a stop in a dry run.
        if dry_run::is_active() && record.power == Power::Off {
            return Ok(true);
        }
        let report = self.records.peek::<GuestRecord>(&keys::guest(&record.machine, id)).await?;
        let is_off =
            |guest: &GuestRecord| guest.state == GuestState::Off && guest.generation == record.generation;
        Ok(report.is_some_and(|(_, guest)| is_off(&guest)))
    }

    /// Schedules a new instance and adds it to its group.
    pub(super) async fn place(
        &mut self,
        (id, record): (Uuid, &InstanceRecord),
        request: &CreateInstanceRequest,
        disks: &Disks,
        template: Option<&TemplateRecord>,
    ) -> Result<(String, Option<Uuid>), EditError> {
        let mut group = match non_empty(&request.group) {
            Some(id_or_name) => {
                let id = self.resolve_id(Kind::Group, id_or_name).await?;
                Some((id, self.object::<GroupRecord>(Kind::Group, id).await?))
            }
            None => None,
        };
        let resources = self.compute_resources(record);
        let disk_gib = disks.new_gib.values().sum();
        let node = disks.required_node(non_empty(&request.machine))?;
        let suitable = self.nodes_for_new_work(node, |host| check_node(record, host)).await?;
        let placement = PlacementRequest {
            resources: Resources { disk_gib, ..resources },
            machine: node,
            among: suitable.as_ref(),
            zone: non_empty(&request.zone),
            group: group.as_ref().map(|(_, (_, group))| group.as_rule(&group.members)),
        };
        let add_reservation = |reserved: &mut ReservedRecord| {
            reserved.instances.insert(id, resources);
            reserved.volumes.extend(&disks.new_gib);
        };
        let node = self.schedule_near_template(&placement, template, add_reservation).await?;
        self.ensure_lease_if(record.is_leased, &node).await?;
        if let Some((group, (version, record))) = &mut group {
            record.members.insert(id, node.clone());
            self.replace((Kind::Group, *group), *version, record)?;
        }
        Ok((node, group.map(|(group, _)| group)))
    }
}
