//! Creates, updates and deletes subnets.

use futures::future::try_join_all;
use ipnet::IpNet;
use metadata_store::{StoreError, Version};
use photon_records::read;
use prismnet_proto::v1::SubnetSpec;
use uuid::Uuid;

use super::{Change, EditError, Stored, lans::ensure_may_have_subnets, transaction::Transaction};
use crate::{
    ipam,
    metadata::{
        keys::{self, Kind},
        owners,
        records::{NetworkRecord, OwnerRecord, PortRecord, SubnetRecord},
    },
    spec::{self, InvalidField},
};

/// The maximum number of subnets per network, so that a network can be deleted in one commit.
pub(super) const SUBNETS_MAX: usize = 100;

/// Creates a subnet in a network of the project.
#[derive(Debug)]
pub(crate) struct CreateSubnet<'a> {
    pub(crate) network: Uuid,
    pub(crate) spec: &'a SubnetSpec,
}

impl Change for CreateSubnet<'_> {
    type Output = (Uuid, SubnetRecord);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let (version, record): (_, NetworkRecord) = transaction.object(Kind::Network, self.network).await?;
        ensure_may_have_subnets(&record)?;
        let network = Stored { project: transaction.project.to_owned(), id: self.network, version, record };
        transaction.touch::<NetworkRecord>(Kind::Network, self.network).await?;
        transaction.guard(Kind::Network, &network);
        let existing = transaction.subnets_of(&network).await?;
        if existing.len() >= SUBNETS_MAX {
            let description = format!("one with {} subnets", existing.len());
            let accepted = format!("a network with fewer than {SUBNETS_MAX}");
            return Err(InvalidField::new("network", description, accepted).into());
        }
        let cidrs: Vec<IpNet> = existing.iter().map(|other| other.record.cidr).collect();
        transaction.add_subnet((self.network, network.record.mtu), self.spec, &cidrs).await
    }
}

/// Updates a subnet.
#[derive(Debug)]
pub(crate) struct UpdateSubnet<'a> {
    pub(crate) id: Uuid,
    pub(crate) spec: &'a SubnetSpec,
    pub(crate) expected: Version,
}

impl Change for UpdateSubnet<'_> {
    type Output = SubnetRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let (version, before): (_, SubnetRecord) =
            transaction.object_at_version(Kind::Subnet, self.id, self.expected).await?;
        let record = spec::subnet(self.spec, Some(before.clone()))?;
        let record = SubnetRecord { stamp: transaction.restamp(&before.stamp), ..record };
        let served = |subnet: &SubnetRecord| {
            (
                subnet.gateway,
                subnet.has_dhcp,
                subnet.is_routed,
                subnet.dns_servers.clone(),
                subnet.routes.clone(),
            )
        };
        if served(&record) != served(&before) {
            transaction.ensure_only_own_traffic(record.network).await?;
        }
        if record.is_routed && !before.is_routed {
            transaction.check_routed(self.id, &record).await?;
        }
        if record.gateway != before.gateway {
            transaction.validate_gateway_change(self.id, &before, &record).await?;
        }
        transaction.rename(Kind::Subnet, self.id, &before.name, &record.name).await?;
        let key = keys::object(Kind::Subnet, transaction.project, self.id);
        transaction.records.replace(key, version, &record)?;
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
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let subnet: (Version, SubnetRecord) =
            transaction.object_at_version(Kind::Subnet, self.id, self.expected).await?;
        transaction.ensure_unused(Kind::Subnet, self.id).await?;
        transaction.touch::<NetworkRecord>(Kind::Network, subnet.1.network).await?;
        transaction.remove_subnet(self.id, subnet).await
    }
}

impl Transaction<'_, '_> {
    /// Adds a subnet to a network that is new or guarded. `existing` lists the network's other CIDRs.
    pub(super) async fn add_subnet(
        &mut self,
        (network, mtu): (Uuid, u16),
        spec: &SubnetSpec,
        existing: &[IpNet],
    ) -> Result<(Uuid, SubnetRecord), EditError> {
        let record = SubnetRecord { network, stamp: self.stamp(), ..spec::subnet(spec, None)? };
        ensure_no_overlap(record.cidr, existing)?;
        if record.is_routed {
            self.check_routed(Uuid::nil(), &record).await?;
        }
        if !spec::mtu_supports(mtu, record.cidr) {
            let mtu_min = spec::IPV6_MTU_MIN;
            let accepted =
                format!("an IPv4 subnet, because the network's mtu is {mtu}, and IPv6 needs {mtu_min}");
            return Err(InvalidField::new("cidr", record.cidr, accepted).into());
        }
        let id = Uuid::now_v7();
        self.usage.allocate(Kind::Subnet, 1)?;
        self.rename(Kind::Subnet, id, "", &record.name).await?;
        self.add(Kind::Subnet, id, &record)?;
        self.add_dependency(network, (Kind::Subnet, id))?;
        Ok((id, record))
    }

    /// Deletes a subnet that has no allocated addresses.
    pub(super) async fn remove_subnet(
        &mut self,
        id: Uuid,
        (version, record): (Version, SubnetRecord),
    ) -> Result<(), EditError> {
        self.usage.release(Kind::Subnet, 1);
        self.rename(Kind::Subnet, id, &record.name, "").await?;
        self.remove(Kind::Subnet, id, version);
        self.remove_dependency(record.network, (Kind::Subnet, id));
        Ok(())
    }

    /// Reads a network's subnets, oldest first.
    pub(super) async fn subnets_of(
        &self,
        network: &Stored<NetworkRecord>,
    ) -> Result<Vec<Stored<SubnetRecord>>, EditError> {
        let subnet_keys = self.records.keys_under(&keys::uses_by_kind(network.id, Kind::Subnet)).await?;
        let ids = subnet_keys.iter().filter_map(|key| keys::id_of(key));
        let reads: Vec<_> = ids.map(|id| self.subnet(&network.project, id)).collect();
        Ok(try_join_all(reads).await?.into_iter().flatten().collect())
    }

    /// Reads a subnet. Returns `None` if it was deleted concurrently.
    async fn subnet(&self, project: &str, id: Uuid) -> Result<Option<Stored<SubnetRecord>>, StoreError> {
        let stored = self.records.peek(&keys::object(Kind::Subnet, project, id)).await?;
        Ok(stored.map(|(version, record)| Stored { project: project.to_owned(), id, version, record }))
    }

    /// Fails if a router has the old gateway address, or another project has the new one. A port of the same
    /// project may be the gateway.
    async fn validate_gateway_change(
        &mut self,
        id: Uuid,
        before: &SubnetRecord,
        after: &SubnetRecord,
    ) -> Result<(), EditError> {
        let store = self.records.store();
        for address in [before.gateway, after.gateway].into_iter().flatten() {
            let key = keys::address(id, address);
            let Some((version, owner)) = read::<OwnerRecord>(store, &key).await? else {
                self.records.require_unchanged(key, Version::ABSENT);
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
            self.records.require_unchanged(key, version);
        }
        Ok(())
    }
}

pub(super) fn ensure_no_overlap(cidr: IpNet, existing: &[IpNet]) -> Result<(), EditError> {
    match existing.iter().find(|other| ipam::overlap(**other, cidr)) {
        Some(other) => Err(EditError::Overlaps { cidr, other: *other }),
        None => Ok(()),
    }
}
