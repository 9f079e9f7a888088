//! Volumes by themselves.

use std::collections::BTreeSet;

use metadata_store::Version;
use plasmavmc_proto::v1::{CreateVolumeRequest, UpdateVolumeRequest};
use uuid::Uuid;

use super::{Change, EditError, transaction::Transaction};
use crate::{
    metadata::{
        keys::Kind,
        records::{ReservedRecord, VolumeRecord},
    },
    quota::{Quota, gib},
    spec,
};

/// Creates a volume that nobody has. It takes room at a machine when an instance gets it.
#[derive(Debug)]
pub(crate) struct CreateVolume<'a> {
    pub(crate) request: &'a CreateVolumeRequest,
}

impl Change for CreateVolume<'_> {
    type Made = (Uuid, VolumeRecord);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
        let image = match self.request.image.as_str() {
            "" => None,
            named => {
                let id = transaction.id(Kind::Image, named).await?;
                Some((id, transaction.image(id).await?))
            }
        };
        let record = spec::new_volume(self.request, image.as_ref().map(|(_, record)| record))?;
        transaction.add_volume(VolumeRecord { image: image.map(|(id, _)| id), ..record }).await
    }
}

/// Gives a volume another name, other tags, or more room.
#[derive(Debug)]
pub(crate) struct UpdateVolume<'a> {
    pub(crate) id: Uuid,
    pub(crate) request: &'a UpdateVolumeRequest,
}

impl Change for UpdateVolume<'_> {
    type Made = VolumeRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<VolumeRecord, EditError> {
        let Self { id, request } = *self;
        let expected = Version(request.expected_version);
        let (version, before): (_, VolumeRecord) = transaction.expected(Kind::Volume, id, expected).await?;
        let record = spec::volume(request, before.clone())?;
        if record.size_bytes != before.size_bytes {
            transaction.exchange(Quota::VolumeGib, gib(before.size_bytes), gib(record.size_bytes))?;
            transaction.grow(id, &record).await?;
        }
        transaction.rename(Kind::Volume, id, &before.name, &record.name).await?;
        let record = VolumeRecord { stamp: transaction.restamp(&before.stamp), ..record };
        transaction.replace((Kind::Volume, id), version, &record)?;
        Ok(record)
    }
}

/// Deletes a volume that no instance has.
#[derive(Debug)]
pub(crate) struct DeleteVolume {
    pub(crate) id: Uuid,
    pub(crate) expected: Version,
}

impl Change for DeleteVolume {
    type Made = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let id = self.id;
        let (version, record): (_, VolumeRecord) =
            transaction.expected(Kind::Volume, id, self.expected).await?;
        if let Some(instance) = record.instance {
            return Err(EditError::in_use(Kind::Volume, "instance", instance));
        }
        if let Some(machine) = &record.machine {
            let give_back = |reserved: &mut ReservedRecord| {
                reserved.volumes.remove(&id);
            };
            transaction.reserve(machine, give_back).await?;
        }
        if let Some(twin) = &record.twin {
            transaction.free([(twin.clone(), vec![id])].into(), None).await?;
        }
        transaction.remove_volume(id, (version, &record)).await
    }
}

impl Transaction<'_, '_> {
    /// Finds more room for a volume wherever it is and will be, and has the machine of its instance tell the guest.
    async fn grow(&mut self, id: Uuid, record: &VolumeRecord) -> Result<(), EditError> {
        let mut machines: BTreeSet<String> = record.machine.iter().chain(&record.twin).cloned().collect();
        if let Some(instance) = record.instance {
            let (version, found) = self.instance(instance).await?;
            if found.firmware_volume() == Some(id) {
                return Err(EditError::Precondition("the volume of UEFI variables has a fixed size"));
            }
            machines.insert(found.machine.clone());
            machines.extend(found.destination.clone());
            self.order(instance, version, found, "grow")?;
        }
        for machine in machines {
            let take = |reserved: &mut ReservedRecord| {
                reserved.volumes.insert(id, gib(record.size_bytes));
            };
            self.reserve(&machine, take).await?;
        }
        Ok(())
    }
}
