//! Changes of subnets.

use futures::future::try_join_all;
use ipnet::IpNet;
use metadata_store::{StoreError, Version};
use photon_records::read;
use prismnet_proto::v1::SubnetSpec;
use uuid::Uuid;

use super::{Change, EditError, Stored, transaction::Transaction};
use crate::{
    ipam,
    metadata::{
        keys::{self, Kind},
        owners,
        records::{NetworkRecord, OwnerRecord, PortRecord, SubnetRecord},
    },
    spec::{self, Invalid},
};

/// Most subnets of a network: with them, it is deleted in one commit.
pub(super) const SUBNETS_MAX: usize = 100;

/// Creates a subnet in a network of the project.
#[derive(Debug)]
pub(crate) struct CreateSubnet<'a> {
    pub(crate) network: Uuid,
    pub(crate) spec: &'a SubnetSpec,
}

impl Change for CreateSubnet<'_> {
    type Made = (Uuid, SubnetRecord);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
        let (version, record): (_, NetworkRecord) = transaction.object(Kind::Network, self.network).await?;
        let network = Stored { project: transaction.project.to_owned(), id: self.network, version, record };
        transaction.touch::<NetworkRecord>(Kind::Network, self.network).await?;
        transaction.keep(Kind::Network, &network);
        let others = transaction.subnets_of(&network).await?;
        if others.len() >= SUBNETS_MAX {
            let found = format!("one with {} subnets", others.len());
            let accepted = format!("a network with fewer than {SUBNETS_MAX}");
            return Err(Invalid::new("network", found, accepted).into());
        }
        let cidrs: Vec<IpNet> = others.iter().map(|other| other.record.cidr).collect();
        transaction.add_subnet((self.network, network.record.mtu), self.spec, &cidrs).await
    }
}

/// Changes a subnet.
#[derive(Debug)]
pub(crate) struct UpdateSubnet<'a> {
    pub(crate) id: Uuid,
    pub(crate) spec: &'a SubnetSpec,
    pub(crate) expected: Version,
}

impl Change for UpdateSubnet<'_> {
    type Made = SubnetRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
        let (version, before): (_, SubnetRecord) =
            transaction.expected(Kind::Subnet, self.id, self.expected).await?;
        let record = spec::subnet(self.spec, Some(before.clone()))?;
        let record = SubnetRecord { stamp: transaction.restamp(&before.stamp), ..record };
        if record.gateway != before.gateway {
            transaction.ensure_gateway_moves(self.id, &before, &record).await?;
        }
        transaction.rename(Kind::Subnet, self.id, &before.name, &record.name).await?;
        transaction.records.replace(
            keys::object(Kind::Subnet, transaction.project, self.id),
            version,
            &record,
        )?;
        Ok(record)
    }
}

/// Deletes a subnet. No port may have one of its addresses.
#[derive(Debug)]
pub(crate) struct DeleteSubnet {
    pub(crate) id: Uuid,
    pub(crate) expected: Version,
}

impl Change for DeleteSubnet {
    type Made = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let subnet: (Version, SubnetRecord) =
            transaction.expected(Kind::Subnet, self.id, self.expected).await?;
        transaction.ensure_unused(Kind::Subnet, self.id).await?;
        transaction.touch::<NetworkRecord>(Kind::Network, subnet.1.network).await?;
        transaction.remove_subnet(self.id, subnet).await
    }
}

impl Transaction<'_, '_> {
    /// Adds a subnet to a network that stays, or is new, and has these already.
    pub(super) async fn add_subnet(
        &mut self,
        (network, mtu): (Uuid, u16),
        spec: &SubnetSpec,
        others: &[IpNet],
    ) -> Result<(Uuid, SubnetRecord), EditError> {
        let record = SubnetRecord { network, stamp: self.stamp(), ..spec::subnet(spec, None)? };
        ensure_apart(record.cidr, others)?;
        if !spec::carries(mtu, record.cidr) {
            let needed = spec::MTU_OF_IPV6;
            let accepted =
                format!("a subnet of IPv4, as the network's mtu is {mtu}, and IPv6 needs {needed}");
            return Err(Invalid::new("cidr", record.cidr, accepted).into());
        }
        let id = Uuid::now_v7();
        self.held.gain(Kind::Subnet, 1)?;
        self.rename(Kind::Subnet, id, "", &record.name).await?;
        self.add(Kind::Subnet, id, &record)?;
        self.bind(network, (Kind::Subnet, id))?;
        Ok((id, record))
    }

    /// Takes away a subnet of which nobody has an address.
    pub(super) async fn remove_subnet(
        &mut self,
        id: Uuid,
        (version, record): (Version, SubnetRecord),
    ) -> Result<(), EditError> {
        self.held.lose(Kind::Subnet, 1);
        self.rename(Kind::Subnet, id, &record.name, "").await?;
        self.remove(Kind::Subnet, id, version);
        self.unbind(record.network, (Kind::Subnet, id));
        Ok(())
    }

    /// The subnets of a network, the oldest first.
    pub(super) async fn subnets_of(
        &self,
        network: &Stored<NetworkRecord>,
    ) -> Result<Vec<Stored<SubnetRecord>>, EditError> {
        let listed = self.records.keys_under(&keys::uses_by(network.id, Kind::Subnet)).await?;
        let ids = listed.iter().filter_map(|key| keys::id_of(key));
        let reads: Vec<_> = ids.map(|id| self.subnet(&network.project, id)).collect();
        Ok(try_join_all(reads).await?.into_iter().flatten().collect())
    }

    /// A subnet, unless somebody has just deleted it.
    async fn subnet(&self, project: &str, id: Uuid) -> Result<Option<Stored<SubnetRecord>>, StoreError> {
        let found = self.records.look(&keys::object(Kind::Subnet, project, id)).await?;
        Ok(found.map(|(version, record)| Stored { project: project.to_owned(), id, version, record }))
    }

    /// Makes sure that no router has the gateway's address before it moves, and no other project the one that it gets. A port of the project's
    /// own can be the gateway.
    async fn ensure_gateway_moves(
        &mut self,
        id: Uuid,
        before: &SubnetRecord,
        after: &SubnetRecord,
    ) -> Result<(), EditError> {
        let store = self.records.store();
        for address in [before.gateway, after.gateway].into_iter().flatten() {
            let key = keys::address(id, address);
            let Some((version, owner)) = read::<OwnerRecord>(store, &key).await? else {
                self.records.keep(key, Version::ABSENT);
                continue;
            };
            let port = read::<PortRecord>(store, &keys::object(Kind::Port, &owner.project, owner.id)).await?;
            let is_router = port.is_some_and(|(_, port)| port.device_owner == owners::INTERFACE);
            if before.gateway == Some(address) && is_router {
                return Err(EditError::in_use(Kind::Subnet, "a router's port", owner.id));
            }
            if after.gateway == Some(address) && owner.project != self.project {
                return Err(EditError::AddressTaken { address });
            }
            self.records.keep(key, version);
        }
        Ok(())
    }
}

/// Refuses a subnet that has addresses in common with another one.
pub(super) fn ensure_apart(cidr: IpNet, others: &[IpNet]) -> Result<(), EditError> {
    match others.iter().find(|other| ipam::overlap(**other, cidr)) {
        Some(other) => Err(EditError::Overlaps { cidr, other: *other }),
        None => Ok(()),
    }
}
