//! Changes of groups of addresses.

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

/// Creates a group of addresses.
#[derive(Debug)]
pub(crate) struct CreateAddressGroup<'a> {
    pub(crate) spec: &'a AddressGroupSpec,
}

impl Change for CreateAddressGroup<'_> {
    type Made = (Uuid, AddressGroupRecord);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
        let record =
            AddressGroupRecord { stamp: transaction.stamp(), ..spec::address_group(self.spec, None)? };
        let id = Uuid::now_v7();
        transaction.held.gain(Kind::AddressGroup, 1)?;
        transaction.rename(Kind::AddressGroup, id, "", &record.name).await?;
        transaction.add(Kind::AddressGroup, id, &record)?;
        Ok((id, record))
    }
}

/// Changes a group of addresses.
#[derive(Debug)]
pub(crate) struct UpdateAddressGroup<'a> {
    pub(crate) id: Uuid,
    pub(crate) spec: &'a AddressGroupSpec,
    pub(crate) expected: Version,
}

impl Change for UpdateAddressGroup<'_> {
    type Made = AddressGroupRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
        let (version, before): (_, AddressGroupRecord) =
            transaction.expected(Kind::AddressGroup, self.id, self.expected).await?;
        let (name, stamp) = (before.name.clone(), transaction.restamp(&before.stamp));
        let record = AddressGroupRecord { stamp, ..spec::address_group(self.spec, Some(before))? };
        transaction.rename(Kind::AddressGroup, self.id, &name, &record.name).await?;
        transaction.records.replace(
            keys::object(Kind::AddressGroup, transaction.project, self.id),
            version,
            &record,
        )?;
        Ok(record)
    }
}

/// Deletes a group of addresses that no rule names.
#[derive(Debug)]
pub(crate) struct DeleteAddressGroup {
    pub(crate) id: Uuid,
    pub(crate) expected: Version,
}

impl Change for DeleteAddressGroup {
    type Made = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, record): (_, AddressGroupRecord) =
            transaction.expected(Kind::AddressGroup, self.id, self.expected).await?;
        transaction.ensure_unused(Kind::AddressGroup, self.id).await?;
        transaction.remove_address_group(self.id, (version, &record)).await
    }
}

impl Transaction<'_, '_> {
    /// Takes away a group of addresses that no rule names any more.
    pub(super) async fn remove_address_group(
        &mut self,
        id: Uuid,
        (version, record): (Version, &AddressGroupRecord),
    ) -> Result<(), EditError> {
        self.held.lose(Kind::AddressGroup, 1);
        self.rename(Kind::AddressGroup, id, &record.name, "").await?;
        self.remove(Kind::AddressGroup, id, version);
        Ok(())
    }
}
