//! Creating, updating and deleting volumes.

use std::collections::BTreeSet;

use metadata_store::Version;
use plasmavmc_proto::v1::{CreateVolumeRequest, UpdateVolumeRequest};
use uuid::Uuid;

use super::{Change, EditError, transaction::Transaction};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{ReservedRecord, VolumeRecord},
    },
    quota::{Quota, gib},
    spec,
};

/// Creates an unattached volume. Space on a node is reserved only when it is attached.
#[derive(Debug)]
pub(crate) struct CreateVolume<'a> {
    pub(crate) request: &'a CreateVolumeRequest,
}

impl Change for CreateVolume<'_> {
    type Output = (Uuid, VolumeRecord);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let image = match self.request.image.as_str() {
            "" => None,
            id_or_name => {
                let id = transaction.resolve_id(Kind::Image, id_or_name).await?;
                Some((id, transaction.image(id).await?))
            }
        };
        let record = spec::new_volume(self.request, image.as_ref().map(|(_, record)| record))?;
        if record.deletion_protection {
            transaction.require_lifecycle_feature("deletion protection").await?;
        }
        transaction.add_volume(VolumeRecord { image: image.map(|(id, _)| id), ..record }).await
    }
}

/// Changes a volume's name or tags, or grows it.
#[derive(Debug)]
pub(crate) struct UpdateVolume<'a> {
    pub(crate) id: Uuid,
    pub(crate) request: &'a UpdateVolumeRequest,
}

impl Change for UpdateVolume<'_> {
    type Output = VolumeRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<VolumeRecord, EditError> {
        let Self { id, request } = *self;
        let expected = Version(request.expected_version);
        let (version, before): (_, VolumeRecord) =
            transaction.object_at_version(Kind::Volume, id, expected).await?;
        let record = spec::update_volume(request, before.clone())?;
        if record.deletion_protection && !before.deletion_protection {
            transaction.protect_volume(&record).await?;
        } else if before.deletion_protection && !record.deletion_protection {
            transaction.use_disk_reserve();
        }
        if record.size_bytes != before.size_bytes {
            transaction.adjust_usage(Quota::VolumeGib, gib(before.size_bytes), gib(record.size_bytes))?;
            transaction.grow(id, &record).await?;
        }
        transaction.rename(Kind::Volume, id, &before.name, &record.name).await?;
        let record = VolumeRecord { stamp: transaction.restamp(&before.stamp), ..record };
        transaction.replace((Kind::Volume, id), version, &record)?;
        Ok(record)
    }
}

/// Deletes an unattached volume.
#[derive(Debug)]
pub(crate) struct DeleteVolume {
    pub(crate) id: Uuid,
    pub(crate) expected: Version,
}

impl Change for DeleteVolume {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let id = self.id;
        let (version, record): (_, VolumeRecord) =
            transaction.object_at_version(Kind::Volume, id, self.expected).await?;
        if record.deletion_protection {
            return Err(EditError::protected(Kind::Volume, id, &record.name));
        }
        if let Some(instance) = record.instance {
            return Err(EditError::in_use(Kind::Volume, "instance", instance));
        }
        if let Some(node) = &record.machine {
            let release = |reserved: &mut ReservedRecord| {
                reserved.volumes.remove(&id);
            };
            transaction.reserve(node, release).await?;
        }
        if let Some(replica_node) = &record.twin {
            transaction.release_reservations([(replica_node.clone(), vec![id])].into(), None).await?;
        }
        transaction.remove_volume(id, (version, &record)).await
    }
}

impl Transaction<'_, '_> {
    /// Checks that a volume can get deletion protection: its instance's deletion has not begun.
    async fn protect_volume(&mut self, record: &VolumeRecord) -> Result<(), EditError> {
        self.require_lifecycle_feature("deletion protection").await?;
        if let Some(instance) = record.instance {
            let (version, _) = self.instance(instance).await?;
            self.records.require_unchanged(keys::object(Kind::Instance, self.project, instance), version);
        }
        Ok(())
    }

    /// Increases a volume's reservation on all of its current and future nodes, and triggers the resize in
    /// its guest.
    async fn grow(&mut self, id: Uuid, record: &VolumeRecord) -> Result<(), EditError> {
        let mut nodes: BTreeSet<String> = record.machine.iter().chain(&record.twin).cloned().collect();
        if let Some(instance) = record.instance {
            let (version, owner) = self.instance(instance).await?;
            if owner.firmware_volume() == Some(id) {
                return Err(EditError::Precondition("the volume of UEFI variables has a fixed size"));
            }
            nodes.insert(owner.machine.clone());
            nodes.extend(owner.destination.clone());
            self.bump_generation(instance, version, owner, "grow")?;
        }
        for node in nodes {
            let add_reservation = |reserved: &mut ReservedRecord| {
                reserved.volumes.insert(id, gib(record.size_bytes));
            };
            self.reserve(&node, add_reservation).await?;
        }
        Ok(())
    }
}
