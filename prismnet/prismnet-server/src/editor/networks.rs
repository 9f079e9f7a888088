//! Creates, updates and deletes networks.

use std::ops::RangeInclusive;

use metadata_store::{MetadataStore as _, Version};
use photon_records::read;
use prismnet_fabric::Vni;
use prismnet_proto::v1::{NetworkSpec, SubnetSpec};
use uuid::Uuid;

use super::{
    Change, CloseNewCloud, EditError, Stored, lans::ensure_may_have_subnets, subnets::SUBNETS_MAX,
    transaction::Transaction,
};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{NetworkRecord, OwnerRecord, PhysicalRecord, SubnetRecord},
    },
    spec::{self, InvalidField},
};

/// The VNIs to allocate from. Low values are excluded, because operators often use them for their own VXLANs.
const VNIS: RangeInclusive<Vni> = 4_096..=16_777_215;

/// Creates a network with its subnets.
#[derive(Debug)]
pub(crate) struct CreateNetwork<'a> {
    pub(crate) spec: &'a NetworkSpec,
    pub(crate) subnets: &'a [SubnetSpec],
}

impl Change for CreateNetwork<'_> {
    type Output = (Uuid, NetworkRecord, Vec<(Uuid, SubnetRecord)>);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let record = spec::network(self.spec, None, transaction.author.is_operator)?;
        if record.has_nat {
            transaction.ensure_nat_allowed().await?;
        }
        let mtu = if self.spec.mtu.is_some() {
            record.mtu
        } else {
            let mut hosts = transaction.hosts().await?;
            crate::encryption::subtract_overhead(transaction.records.store(), &mut hosts).await?;
            spec::fitting_mtu(&record, &hosts)
        };
        let record =
            NetworkRecord { mtu, vni: rand::random_range(VNIS), stamp: transaction.stamp(), ..record };
        let id = Uuid::now_v7();
        transaction.usage.allocate(Kind::Network, 1)?;
        CloseNewCloud.decide(transaction).await?;
        transaction.rename(Kind::Network, id, "", &record.name).await?;
        let owner = OwnerRecord { project: transaction.project.to_owned(), id };
        // If another network has this VNI, the commit fails and the retry picks another.
        transaction.records.create(keys::vni(record.vni), &owner)?;
        if let Some(physical) = &record.physical {
            transaction.claim_segment(physical, &owner).await?;
        }
        if let Some(lan) = &record.lan {
            transaction.ensure_lan_unused(id, lan).await?;
        }
        transaction.add(Kind::Network, id, &record)?;
        transaction.update_public_index(id, None, Some(&record))?;
        let mut subnets = Vec::new();
        let mut cidrs = Vec::new();
        for (index, spec) in spec::validate_len("subnets", self.subnets, SUBNETS_MAX)?.iter().enumerate() {
            ensure_may_have_subnets(&record)?;
            let created = transaction.add_subnet((id, record.mtu), spec, &cidrs).await;
            let created = created.map_err(|error| error.within("subnets", index))?;
            cidrs.push(created.1.cidr);
            subnets.push(created);
        }
        Ok((id, record, subnets))
    }
}

/// Updates a network.
#[derive(Debug)]
pub(crate) struct UpdateNetwork<'a> {
    pub(crate) id: Uuid,
    pub(crate) spec: &'a NetworkSpec,
    pub(crate) expected: Version,
}

impl Change for UpdateNetwork<'_> {
    type Output = NetworkRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let (version, before): (_, NetworkRecord) =
            transaction.object_at_version(Kind::Network, self.id, self.expected).await?;
        let record = spec::network(self.spec, Some(before.clone()), transaction.author.is_operator)?;
        let record = NetworkRecord { stamp: transaction.restamp(&before.stamp), ..record };
        if (before.is_enabled && !record.is_enabled)
            || (before.has_nat && !record.has_nat)
            || record.mtu < before.mtu
        {
            transaction.ensure_only_own_traffic(self.id).await?;
        }
        if record.has_nat && !before.has_nat {
            transaction.ensure_nat_allowed().await?;
        }
        if let Some(lan) = record.lan.as_ref().filter(|_| record.lan != before.lan) {
            transaction.ensure_lan_unused(self.id, lan).await?;
        }
        if record.mtu < before.mtu {
            let network = Stored {
                project: transaction.project.to_owned(),
                id: self.id,
                version,
                record: before.clone(),
            };
            // Creating or deleting a subnet rewrites the project's record, so this guards the subnet list.
            transaction.guard_usage();
            let mut subnets = transaction.subnets_of(&network).await?.into_iter();
            if let Some(subnet) = subnets.find(|subnet| !spec::mtu_supports(record.mtu, subnet.record.cidr)) {
                let mtu = spec::IPV6_MTU_MIN;
                let cidr = subnet.record.cidr;
                let accepted = format!("at least {mtu}, because the network has the subnet {cidr}");
                return Err(InvalidField::new("mtu", record.mtu, accepted).into());
            }
        }
        if before.is_external && !record.is_external {
            transaction.ensure_unused_by(Kind::Network, self.id, Kind::Router).await?;
            transaction.ensure_unused_by(Kind::Network, self.id, Kind::FloatingIp).await?;
        }
        if record.allowed_projects != before.allowed_projects {
            transaction.ensure_users_admitted(self.id, &record).await?;
        }
        if before.is_shared && !record.is_shared {
            transaction.ensure_no_foreign_ports(self.id).await?;
        }
        transaction.rename(Kind::Network, self.id, &before.name, &record.name).await?;
        transaction.update_public_index(self.id, Some(&before), Some(&record))?;
        let key = keys::object(Kind::Network, transaction.project, self.id);
        transaction.records.replace(key, version, &record)?;
        Ok(record)
    }
}

/// Deletes a network with its subnets. Fails if it has ports.
#[derive(Debug)]
pub(crate) struct DeleteNetwork {
    pub(crate) id: Uuid,
    pub(crate) expected: Version,
}

impl Change for DeleteNetwork {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, record): (_, NetworkRecord) =
            transaction.object_at_version(Kind::Network, self.id, self.expected).await?;
        let subnets = transaction.dependents(Kind::Network, self.id, Kind::Subnet).await?;
        for kind in [Kind::Port, Kind::Router, Kind::FloatingIp] {
            transaction.records.require_empty_prefix(keys::uses_by_kind(self.id, kind));
        }
        for id in subnets {
            // A missing subnet was deleted concurrently, so this commit will conflict and be retried.
            let stored =
                transaction.records.read(&keys::object(Kind::Subnet, transaction.project, id)).await?;
            let Some(subnet) = stored else { continue };
            transaction.remove_subnet(id, subnet).await?;
        }
        transaction.usage.release(Kind::Network, 1);
        transaction.rename(Kind::Network, self.id, &record.name, "").await?;
        transaction.update_public_index(self.id, Some(&record), None)?;
        transaction.records.delete_unchecked(keys::vni(record.vni));
        if let Some(PhysicalRecord { name, vlan }) = &record.physical {
            transaction.records.delete_unchecked(keys::segment(name, *vlan));
        }
        transaction.remove(Kind::Network, self.id, version);
        Ok(())
    }
}

impl Transaction<'_, '_> {
    /// Updates the name index through which other projects find shared and external networks. The network's
    /// own record guards these writes.
    fn update_public_index(
        &mut self,
        id: Uuid,
        before: Option<&NetworkRecord>,
        after: Option<&NetworkRecord>,
    ) -> Result<(), EditError> {
        let key = |network: &NetworkRecord| keys::open_network(&network.name, id);
        let old_key = before.filter(|network| network.is_open()).map(key);
        let new_key = after.filter(|network| network.is_open()).map(key);
        if old_key == new_key {
            return Ok(());
        }
        if let Some(key) = old_key {
            self.records.delete_unchecked(key);
        }
        if let Some(key) = new_key {
            let owner = OwnerRecord { project: self.project.to_owned(), id };
            self.records.put_unchecked(key, &owner)?;
        }
        Ok(())
    }

    /// Claims a physical segment. Only one network may use it, because nodes could not tell two apart.
    async fn claim_segment(
        &mut self,
        physical: &PhysicalRecord,
        owner: &OwnerRecord,
    ) -> Result<(), EditError> {
        let PhysicalRecord { name, vlan } = physical;
        let key = keys::segment(name, *vlan);
        if let Some((_, other)) = read::<OwnerRecord>(self.records.store(), &key).await? {
            let segment = vlan.map_or_else(|| format!("{name:?}"), |vlan| format!("{name:?}, VLAN {vlan}"));
            let accepted = format!("an unused segment; {} uses this one", other.id);
            return Err(InvalidField::new("physical_network", segment, accepted).into());
        }
        Ok(self.records.create(key, owner)?)
    }

    /// Keeps a member from a change that would interrupt the ports, routers or floating IPs of another project.
    pub(super) async fn ensure_only_own_traffic(&mut self, network: Uuid) -> Result<(), EditError> {
        if self.author.is_operator {
            return Ok(());
        }
        let (_, record): (_, NetworkRecord) = self.object(Kind::Network, network).await?;
        let refusal = "other projects use the network, so only an operator may make this change";
        if record.is_external {
            return Err(EditError::Conflict(refusal));
        }
        match self.ensure_no_foreign_ports(network).await {
            Err(EditError::InUse { .. }) => Err(EditError::Conflict(refusal)),
            result => result,
        }
    }

    /// Fails if another project has a port in the network. A concurrent port creation guards the network's
    /// record, and so conflicts with this update.
    async fn ensure_no_foreign_ports(&mut self, network: Uuid) -> Result<(), EditError> {
        let prefix = keys::guest_ports(network);
        let page = self.records.store().scan(&prefix, 1, None).await?;
        if !page.records.is_empty() {
            return Err(EditError::in_use(Kind::Network, "another project's port", ""));
        }
        self.records.require_empty_prefix(prefix);
        Ok(())
    }
}
