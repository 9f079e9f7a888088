//! Changes of floating IPs.

use metadata_store::Version;
use prismnet_proto::v1::FloatingIpSpec;
use uuid::Uuid;

use super::{Change, EditError, transaction::Transaction};
use crate::{
    metadata::{
        keys::{self, Kind},
        owners,
        records::{FloatingIpRecord, Notes},
    },
    spec,
};

/// Takes an address of an external network for the project, and for a port if one is named.
#[derive(Debug)]
pub(crate) struct CreateFloatingIp<'a> {
    pub(crate) spec: &'a FloatingIpSpec,
}

impl Change for CreateFloatingIp<'_> {
    type Made = (Uuid, FloatingIpRecord);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
        let wanted = spec::given_address("address", &self.spec.address)?;
        let network = transaction.external(&self.spec.external_network).await?;
        let id = Uuid::now_v7();
        transaction.held.gain(Kind::FloatingIp, 1)?;
        let (holder, address) = transaction.enter(&network, (owners::FLOATING_IP, id), wanted).await?;
        let new = FloatingIpRecord {
            network: network.id,
            holder,
            address,
            target: None,
            dns_name: String::new(),
            description: String::new(),
            stamp: transaction.stamp(),
            notes: Notes::default(),
        };
        let mut record = spec::floating_ip(self.spec, new)?;
        transaction.aim(id, self.spec, &mut record).await?;
        transaction.add(Kind::FloatingIp, id, &record)?;
        Ok((id, record))
    }
}

/// Gives a floating IP to another port, or to none.
#[derive(Debug)]
pub(crate) struct UpdateFloatingIp<'a> {
    pub(crate) id: Uuid,
    pub(crate) spec: &'a FloatingIpSpec,
    pub(crate) expected: Version,
}

impl Change for UpdateFloatingIp<'_> {
    type Made = FloatingIpRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
        let (version, before): (_, FloatingIpRecord) =
            transaction.expected(Kind::FloatingIp, self.id, self.expected).await?;
        spec::ensure_same_address(self.spec, &before)?;
        let stamp = transaction.restamp(&before.stamp);
        let mut record = FloatingIpRecord { stamp, ..spec::floating_ip(self.spec, before)? };
        transaction.aim(self.id, self.spec, &mut record).await?;
        transaction.records.replace(
            keys::object(Kind::FloatingIp, transaction.project, self.id),
            version,
            &record,
        )?;
        Ok(record)
    }
}

/// Gives a floating IP back.
#[derive(Debug)]
pub(crate) struct DeleteFloatingIp {
    pub(crate) id: Uuid,
    pub(crate) expected: Version,
}

impl Change for DeleteFloatingIp {
    type Made = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, record): (_, FloatingIpRecord) =
            transaction.expected(Kind::FloatingIp, self.id, self.expected).await?;
        transaction.retarget(self.id, record.target, None)?;
        transaction.leave(record.holder).await?;
        transaction.held.lose(Kind::FloatingIp, 1);
        transaction.remove(Kind::FloatingIp, self.id, version);
        Ok(())
    }
}
