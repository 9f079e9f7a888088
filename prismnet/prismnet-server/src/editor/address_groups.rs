//! Creates, updates and deletes address groups.

use metadata_store::Version;
use prismnet_proto::v1::AddressGroupSpec;
use uuid::Uuid;

use super::{Change, EditError, transaction::Transaction};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::AddressGroupRecord,
    },
    spec,
};

/// Creates an address group.
#[derive(Debug)]
pub(crate) struct CreateAddressGroup<'a> {
    pub(crate) spec: &'a AddressGroupSpec,
}

impl Change for CreateAddressGroup<'_> {
    type Output = (Uuid, AddressGroupRecord);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let record =
            AddressGroupRecord { stamp: transaction.stamp(), ..spec::address_group(self.spec, None)? };
        let id = Uuid::now_v7();
        transaction.usage.allocate(Kind::AddressGroup, 1)?;
        transaction.rename(Kind::AddressGroup, id, "", &record.name).await?;
        transaction.add(Kind::AddressGroup, id, &record)?;
        Ok((id, record))
    }
}

/// Updates an address group.
#[derive(Debug)]
pub(crate) struct UpdateAddressGroup<'a> {
    pub(crate) id: Uuid,
    pub(crate) spec: &'a AddressGroupSpec,
    pub(crate) expected: Version,
}

impl Change for UpdateAddressGroup<'_> {
    type Output = AddressGroupRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let (version, before): (_, AddressGroupRecord) =
            transaction.object_at_version(Kind::AddressGroup, self.id, self.expected).await?;
        let name = before.name.clone();
        let stamp = transaction.restamp(&before.stamp);
        let record = AddressGroupRecord { stamp, ..spec::address_group(self.spec, Some(before))? };
        transaction.rename(Kind::AddressGroup, self.id, &name, &record.name).await?;
        let key = keys::object(Kind::AddressGroup, transaction.project, self.id);
        transaction.records.replace(key, version, &record)?;
        Ok(record)
    }
}

/// Deletes an address group that no rule references.
#[derive(Debug)]
pub(crate) struct DeleteAddressGroup {
    pub(crate) id: Uuid,
    pub(crate) expected: Version,
}

impl Change for DeleteAddressGroup {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, record): (_, AddressGroupRecord) =
            transaction.object_at_version(Kind::AddressGroup, self.id, self.expected).await?;
        transaction.ensure_unused(Kind::AddressGroup, self.id).await?;
        transaction.remove_address_group(self.id, (version, &record)).await
    }
}

impl Transaction<'_, '_> {
    /// Deletes an address group's records. The caller ensures that no rule references it.
    pub(super) async fn remove_address_group(
        &mut self,
        id: Uuid,
        (version, record): (Version, &AddressGroupRecord),
    ) -> Result<(), EditError> {
        self.usage.release(Kind::AddressGroup, 1);
        self.rename(Kind::AddressGroup, id, &record.name, "").await?;
        self.remove(Kind::AddressGroup, id, version);
        Ok(())
    }
}
