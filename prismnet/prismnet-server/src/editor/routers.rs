//! Changes of routers.

use metadata_store::Version;
use prismnet_proto::v1::RouterSpec;
use uuid::Uuid;

use super::{Change, EditError, transaction::Transaction};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::RouterRecord,
    },
    spec::{self, Invalid},
};

/// Creates a router that connects these subnets.
#[derive(Debug)]
pub(crate) struct CreateRouter<'a> {
    pub(crate) spec: &'a RouterSpec,
    /// By name or id.
    pub(crate) subnets: &'a [String],
}

impl Change for CreateRouter<'_> {
    type Made = (Uuid, RouterRecord);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
        let mut record = RouterRecord { stamp: transaction.stamp(), ..spec::router(self.spec, None)? };
        let id = Uuid::now_v7();
        transaction.held.gain(Kind::Router, 1)?;
        transaction.rename(Kind::Router, id, "", &record.name).await?;
        transaction.lead_outside(id, self.spec, &mut record).await?;
        for named in self.subnets {
            let subnet = transaction.id(Kind::Subnet, named).await?;
            transaction.connect(id, &mut record, subnet, None).await?;
        }
        transaction.ensure_ways(&record).await?;
        transaction.add(Kind::Router, id, &record)?;
        Ok((id, record))
    }
}

/// Changes a router, but not what it connects.
#[derive(Debug)]
pub(crate) struct UpdateRouter<'a> {
    pub(crate) id: Uuid,
    pub(crate) spec: &'a RouterSpec,
    pub(crate) expected: Version,
}

impl Change for UpdateRouter<'_> {
    type Made = RouterRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
        let (version, before): (_, RouterRecord) =
            transaction.expected(Kind::Router, self.id, self.expected).await?;
        let record = spec::router(self.spec, Some(before.clone()))?;
        let mut record = RouterRecord { stamp: transaction.restamp(&before.stamp), ..record };
        transaction.lead_outside(self.id, self.spec, &mut record).await?;
        if record.routes != before.routes || record.outside != before.outside {
            transaction.ensure_ways(&record).await?;
        }
        transaction.rename(Kind::Router, self.id, &before.name, &record.name).await?;
        transaction.records.replace(
            keys::object(Kind::Router, transaction.project, self.id),
            version,
            &record,
        )?;
        Ok(record)
    }
}

/// Deletes a router that connects no subnet.
#[derive(Debug)]
pub(crate) struct DeleteRouter {
    pub(crate) id: Uuid,
    pub(crate) expected: Version,
}

impl Change for DeleteRouter {
    type Made = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, record): (_, RouterRecord) =
            transaction.expected(Kind::Router, self.id, self.expected).await?;
        if let Some(subnet) = record.interfaces.keys().next() {
            return Err(EditError::in_use(Kind::Router, "subnet", subnet));
        }
        transaction.ensure_unused(Kind::Router, self.id).await?;
        if let Some(outside) = &record.outside {
            transaction.leave(outside.port).await?;
        }
        transaction.held.lose(Kind::Router, 1);
        transaction.rename(Kind::Router, self.id, &record.name, "").await?;
        transaction.remove(Kind::Router, self.id, version);
        Ok(())
    }
}

impl Transaction<'_, '_> {
    /// Makes sure that a router reaches all to whom its routes lead.
    async fn ensure_ways(&mut self, record: &RouterRecord) -> Result<(), EditError> {
        if record.routes.is_empty() {
            return Ok(());
        }
        let connected = self.connected(record).await?;
        for (index, route) in record.routes.iter().enumerate() {
            if !connected.iter().any(|cidr| cidr.contains(&route.next_hop)) {
                let accepted = "an address in a subnet that the router connects";
                let invalid = Invalid::new("next_hop", route.next_hop, accepted);
                return Err(invalid.within("routes", index).into());
            }
        }
        Ok(())
    }
}
