//! Creates, updates and deletes routers.

use metadata_store::Version;
use prismnet_proto::v1::RouterSpec;
use uuid::Uuid;

use super::{Change, EditError, transaction::Transaction};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{RouterRecord, SubnetRecord},
    },
    spec::{self, InvalidField},
};

/// Creates a router that connects these subnets.
#[derive(Debug)]
pub(crate) struct CreateRouter<'a> {
    pub(crate) spec: &'a RouterSpec,
    /// Subnet names or IDs.
    pub(crate) subnets: &'a [String],
}

impl Change for CreateRouter<'_> {
    type Output = (Uuid, RouterRecord);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let mut record = RouterRecord { stamp: transaction.stamp(), ..spec::router(self.spec, None)? };
        let id = Uuid::now_v7();
        transaction.usage.allocate(Kind::Router, 1)?;
        transaction.rename(Kind::Router, id, "", &record.name).await?;
        transaction.set_external_gateway(id, self.spec, &mut record).await?;
        for name_or_id in self.subnets {
            let subnet = transaction.resolve_id(Kind::Subnet, name_or_id).await?;
            transaction.connect(id, &mut record, subnet, None).await?;
        }
        transaction.validate_next_hops(&record).await?;
        transaction.add(Kind::Router, id, &record)?;
        Ok((id, record))
    }
}

/// Updates a router's attributes, gateway and routes, but not its interfaces.
#[derive(Debug)]
pub(crate) struct UpdateRouter<'a> {
    pub(crate) id: Uuid,
    pub(crate) spec: &'a RouterSpec,
    pub(crate) expected: Version,
}

impl Change for UpdateRouter<'_> {
    type Output = RouterRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let (version, before): (_, RouterRecord) =
            transaction.object_at_version(Kind::Router, self.id, self.expected).await?;
        let record = spec::router(self.spec, Some(before.clone()))?;
        let mut record = RouterRecord { stamp: transaction.restamp(&before.stamp), ..record };
        transaction.set_external_gateway(self.id, self.spec, &mut record).await?;
        let loses_outside = before.outside.is_some() && record.outside != before.outside;
        if (before.is_enabled && !record.is_enabled) || loses_outside || record.routes != before.routes {
            for subnet in before.interfaces.keys() {
                let (_, SubnetRecord { network, .. }) = transaction.object(Kind::Subnet, *subnet).await?;
                transaction.ensure_only_own_traffic(network).await?;
            }
        }
        if record.routes != before.routes || record.outside != before.outside {
            transaction.validate_next_hops(&record).await?;
        }
        transaction.rename(Kind::Router, self.id, &before.name, &record.name).await?;
        let key = keys::object(Kind::Router, transaction.project, self.id);
        transaction.records.replace(key, version, &record)?;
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
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, record): (_, RouterRecord) =
            transaction.object_at_version(Kind::Router, self.id, self.expected).await?;
        if let Some(subnet) = record.interfaces.keys().next() {
            return Err(EditError::in_use(Kind::Router, "subnet", subnet));
        }
        transaction.ensure_unused(Kind::Router, self.id).await?;
        if let Some(gateway) = &record.outside {
            transaction.remove_managed_port(gateway.port).await?;
        }
        transaction.usage.release(Kind::Router, 1);
        transaction.rename(Kind::Router, self.id, &record.name, "").await?;
        transaction.remove(Kind::Router, self.id, version);
        Ok(())
    }
}

impl Transaction<'_, '_> {
    /// Checks that every route's next hop is in a connected subnet.
    async fn validate_next_hops(&mut self, record: &RouterRecord) -> Result<(), EditError> {
        if record.routes.is_empty() {
            return Ok(());
        }
        let connected = self.connected_cidrs(record).await?;
        for (index, route) in record.routes.iter().enumerate() {
            if !connected.iter().any(|cidr| cidr.contains(&route.next_hop)) {
                let accepted = "an address in a subnet that the router connects";
                let invalid = InvalidField::new("next_hop", route.next_hop, accepted);
                return Err(invalid.in_list("routes", index).into());
            }
        }
        Ok(())
    }
}
