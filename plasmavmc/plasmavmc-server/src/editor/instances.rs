//! New instances, and what they are changed to.

use std::collections::BTreeMap;

use metadata_store::Version;
use photon_records::unix_ms;
use plasmavmc_placement::{PlacementRequest, Resources};
use plasmavmc_proto::v1::{CreateInstanceRequest, UpdateInstanceRequest, create_instance_request::Source};
use uuid::Uuid;

use super::{
    Change, EditError,
    disks::Disks,
    hardware::{check_devices, check_node},
    requests::made_before,
    templates::Origin,
    transaction::{Transaction, expect},
};
use crate::{
    backups::Manifest,
    hardware::Hardware,
    metadata::{
        keys::{self, Kind},
        records::{
            FirstBootRecord, Format, GroupRecord, GuestRecord, GuestState, ImageRecord, InstanceRecord,
            KeyPairRecord, NicRecord, ReservedRecord, TemplateRecord,
        },
    },
    quota::Quota,
    spec::{self, Invalid},
};

/// Creates an instance with the disk that it boots from, at a machine that has room for both.
#[derive(Debug)]
pub(crate) struct CreateInstance<'a> {
    /// New; its ports know it already.
    pub(crate) id: Uuid,
    pub(crate) request: &'a CreateInstanceRequest,
    /// What it is called, as [`Editor::prospect`](super::Editor::prospect) says.
    pub(crate) host_name: &'a str,
    pub(crate) nics: Vec<NicRecord>,
    /// The backup that the request names.
    pub(crate) backup: Option<&'a Manifest>,
}

/// What a request for an instance has made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Created {
    pub(crate) instance: Uuid,
    pub(crate) record: InstanceRecord,
    /// No earlier request with the same token has made it. If one has, nobody needs the ports that were made for this one.
    pub(crate) is_new: bool,
}

impl Change for CreateInstance<'_> {
    type Made = Created;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Created, EditError> {
        let Self { id, request, backup, .. } = *self;
        if let Some(made) = made_before(transaction.records.store(), transaction.project, request).await? {
            return Ok(made);
        }
        let Origin { mut new, image, template } = transaction.origin(request).await?;
        let name = spec::host_name(self.host_name)?;
        let mut keys = transaction.keys(&request.key_pairs).await?;
        keys.extend(new.first_boot.keys.clone());
        let mut disks = transaction.disks(id, request, image.as_ref(), backup).await?;
        if template.is_none() {
            let before =
                backup.map(|manifest| Hardware { firmware_volume: None, ..manifest.hardware.clone() });
            let mut hardware = transaction
                .with_cpu_features(spec::hardware(request.hardware.as_ref(), before.unwrap_or_default())?)
                .await?;
            transaction.add_firmware_volume(id, &mut hardware, &mut disks).await?;
            new.hardware = Some(hardware);
        }
        let cdrom = match image.as_ref().filter(|(_, record)| record.format == Format::Iso) {
            Some(_) if !request.cdrom.is_empty() => {
                return Err(
                    Invalid::new("cdrom", "a second ISO image", "one; it can be changed later").into()
                );
            }
            Some((image, _)) => image.to_string(),
            None => request.cdrom.clone(),
        };
        transaction.insert_cdrom(id, &mut new, &cdrom).await?;
        transaction.held.gain(Quota::Instances, 1)?;
        transaction.held.gain(Quota::Cpus, new.cpus.into())?;
        transaction.held.gain(Quota::MemoryMib, new.memory_mib.into())?;
        transaction.rename(Kind::Instance, id, "", &name).await?;
        let (machine, group) = transaction.place((id, &new), request, &disks, template.as_ref()).await?;
        if let Some((image, _)) = image.as_ref().filter(|(_, record)| record.disk_bytes == 0) {
            transaction.bind(*image, id)?;
        }
        let record = InstanceRecord {
            first_boot: FirstBootRecord { host_name: name.clone(), keys, ..new.first_boot },
            name,
            image: image.map(|(image, _)| image),
            disks: disks.records,
            nics: self.nics.clone(),
            machine,
            group,
            generation: 1,
            change: "create".to_owned(),
            changed_unix_ms: unix_ms(),
            token: transaction.note_request(id, request)?,
            stamp: transaction.stamp(),
            ..new
        };
        check_devices(&record)?;
        if (backup.is_some() || record.cdrom.is_some()) && !transaction.is_upgraded(&record.machine) {
            return Err(EditError::Unsupported {
                machine: record.machine,
                why: "it runs an older release".to_owned(),
            });
        }
        transaction.add(Kind::Instance, id, &record)?;
        Ok(Created { instance: id, record, is_new: true })
    }
}

/// Changes what an instance is. Its machine gives it other processors and other memory when it starts it the next time. So it gets less only while
/// it is off: until then, its guest has what others would be given.
#[derive(Debug)]
pub(crate) struct UpdateInstance<'a> {
    pub(crate) id: Uuid,
    pub(crate) request: &'a UpdateInstanceRequest,
}

impl Change for UpdateInstance<'_> {
    type Made = InstanceRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<InstanceRecord, EditError> {
        let Self { id, request } = *self;
        let (version, before) = transaction.instance(id).await?;
        expect(Version(request.expected_version), version)?;
        let image = match before.image.filter(|_| request.memory_mib.is_some()) {
            Some(image) => match transaction.image(image).await {
                // Its instances go on without it.
                Err(EditError::Missing { .. }) => None,
                found => Some(found?),
            },
            None => None,
        };
        let mut record = spec::instance(request, before.clone(), image.as_ref())?;
        transaction.update_hardware(id, &mut record, request).await?;
        if (record.cpus < before.cpus || record.memory_mib < before.memory_mib)
            && !transaction.is_off(id, &before).await?
        {
            return Err(EditError::Runs);
        }
        transaction.exchange(Quota::Cpus, before.cpus.into(), record.cpus.into())?;
        transaction.exchange(Quota::MemoryMib, before.memory_mib.into(), record.memory_mib.into())?;
        let own = size(&record);
        if own != size(&before) {
            let take = |reserved: &mut ReservedRecord| {
                reserved.instances.insert(id, own);
            };
            transaction.reserve(&record.machine, take).await?;
            if let Some(destination) = &record.destination {
                transaction.reserve(destination, take).await?;
            }
        }
        transaction.rename(Kind::Instance, id, &before.name, &record.name).await?;
        if record.cdrom != before.cdrom {
            return transaction.order(id, version, record, "change the CD");
        }
        let record = InstanceRecord { stamp: transaction.restamp(&before.stamp), ..record };
        transaction.replace((Kind::Instance, id), version, &record)?;
        Ok(record)
    }
}

/// What an instance takes of its machine, without its disks.
pub(super) fn size(record: &InstanceRecord) -> Resources {
    Resources { cpus: record.cpus, memory_mib: record.memory_mib.into(), disk_gib: 0 }
}

/// An optional text of a request.
fn given(text: &str) -> Option<&str> {
    Some(text).filter(|text| !text.is_empty())
}

impl Transaction<'_, '_> {
    /// The image that an instance boots; `None`: it boots from a volume, or goes on from a template.
    pub(super) async fn source(
        &mut self,
        request: &CreateInstanceRequest,
    ) -> Result<Option<(Uuid, ImageRecord)>, EditError> {
        match &request.source {
            Some(Source::Image(named)) => {
                let id = self.id(Kind::Image, named).await?;
                Ok(Some((id, self.image(id).await?)))
            }
            Some(Source::Volume(_) | Source::Template(_)) => Ok(None),
            None if !request.backup.is_empty() => Ok(None),
            None => Err(Invalid::new("image", "nothing", "an image, or a volume that it boots from").into()),
        }
    }

    /// Whether an instance has no guest, as its machine says. It gets none without an order, which is a change of the instance.
    pub(super) async fn is_off(&self, id: Uuid, record: &InstanceRecord) -> Result<bool, EditError> {
        let found = self.records.look::<GuestRecord>(&keys::guest(&record.machine, id)).await?;
        let is_off =
            |guest: &GuestRecord| guest.state == GuestState::Off && guest.generation == record.generation;
        Ok(found.is_some_and(|(_, guest)| is_off(&guest)))
    }

    /// Public keys by the names of their key pairs.
    async fn keys(&mut self, named: &[String]) -> Result<BTreeMap<String, String>, EditError> {
        let mut keys = BTreeMap::new();
        for named in named {
            let id = self.id(Kind::KeyPair, named).await?;
            let (_, KeyPairRecord { name, public_key, .. }) = self.object(Kind::KeyPair, id).await?;
            keys.insert(name, public_key);
        }
        Ok(keys)
    }

    /// Puts a new instance at a machine, and into its group.
    async fn place(
        &mut self,
        (id, record): (Uuid, &InstanceRecord),
        request: &CreateInstanceRequest,
        disks: &Disks,
        template: Option<&TemplateRecord>,
    ) -> Result<(String, Option<Uuid>), EditError> {
        let mut group = match given(&request.group) {
            Some(named) => {
                let id = self.id(Kind::Group, named).await?;
                Some((id, self.object::<GroupRecord>(Kind::Group, id).await?))
            }
            None => None,
        };
        let (own, disk_gib) = (size(record), disks.new_gib.values().sum());
        let machine = disks.machine(given(&request.machine))?;
        let suitable = self.suitable_nodes(machine, |host| check_node(record, host)).await?;
        let wish = PlacementRequest {
            resources: Resources { disk_gib, ..own },
            machine,
            among: suitable.as_ref(),
            zone: given(&request.zone),
            group: group.as_ref().map(|(_, (_, group))| group.as_rule(&group.members)),
        };
        let take = |reserved: &mut ReservedRecord| {
            reserved.instances.insert(id, own);
            reserved.volumes.extend(&disks.new_gib);
        };
        let machine = self.settle_near(&wish, template, take).await?;
        self.watch_if(record.is_leased, &machine).await?;
        if let Some((group, (version, record))) = &mut group {
            record.members.insert(id, machine.clone());
            self.replace((Kind::Group, *group), *version, record)?;
        }
        Ok((machine, group.map(|(group, _)| group)))
    }
}
