//! Changes of networks.

use std::ops::RangeInclusive;

use metadata_store::{MetadataStore as _, Version};
use photon_records::read;
use prismnet_fabric::Vni;
use prismnet_proto::v1::{NetworkSpec, SubnetSpec};
use uuid::Uuid;

use super::{Change, CloseNewCloud, EditError, Stored, subnets::SUBNETS_MAX, transaction::Transaction};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{NetworkRecord, OwnerRecord, PhysicalRecord, SubnetRecord},
    },
    spec::{self, Invalid},
};

/// What VXLAN has, but for the first ones, which people like to use for their own.
const VNIS: RangeInclusive<Vni> = 4_096..=16_777_215;

/// Creates a network with its subnets.
#[derive(Debug)]
pub(crate) struct CreateNetwork<'a> {
    pub(crate) spec: &'a NetworkSpec,
    pub(crate) subnets: &'a [SubnetSpec],
}

impl Change for CreateNetwork<'_> {
    type Made = (Uuid, NetworkRecord, Vec<(Uuid, SubnetRecord)>);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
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
        transaction.held.gain(Kind::Network, 1)?;
        CloseNewCloud.decide(transaction).await?;
        transaction.rename(Kind::Network, id, "", &record.name).await?;
        let owner = OwnerRecord { project: transaction.project.to_owned(), id };
        // If another network has the number, the commit fails, and the next attempt takes another one.
        transaction.records.create(keys::vni(record.vni), &owner)?;
        if let Some(physical) = &record.physical {
            transaction.take_segment(physical, &owner).await?;
        }
        transaction.add(Kind::Network, id, &record)?;
        transaction.open(id, None, Some(&record))?;
        let (mut subnets, mut cidrs) = (Vec::new(), Vec::new());
        for (index, spec) in spec::at_most("subnets", self.subnets, SUBNETS_MAX)?.iter().enumerate() {
            let made = transaction.add_subnet((id, record.mtu), spec, &cidrs).await;
            let made = made.map_err(|error| error.within("subnets", index))?;
            cidrs.push(made.1.cidr);
            subnets.push(made);
        }
        Ok((id, record, subnets))
    }
}

/// Changes a network.
#[derive(Debug)]
pub(crate) struct UpdateNetwork<'a> {
    pub(crate) id: Uuid,
    pub(crate) spec: &'a NetworkSpec,
    pub(crate) expected: Version,
}

impl Change for UpdateNetwork<'_> {
    type Made = NetworkRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
        let (version, before): (_, NetworkRecord) =
            transaction.expected(Kind::Network, self.id, self.expected).await?;
        let record = spec::network(self.spec, Some(before.clone()), transaction.author.is_operator)?;
        let record = NetworkRecord { stamp: transaction.restamp(&before.stamp), ..record };
        if record.has_nat && !before.has_nat {
            transaction.ensure_nat_allowed().await?;
        }
        if record.mtu < before.mtu {
            let network = Stored {
                project: transaction.project.to_owned(),
                id: self.id,
                version,
                record: before.clone(),
            };
            // Subnets come and go with the project's record.
            transaction.depend_on_held();
            let mut subnets = transaction.subnets_of(&network).await?.into_iter();
            if let Some(subnet) = subnets.find(|subnet| !spec::carries(record.mtu, subnet.record.cidr)) {
                let (mtu, cidr) = (spec::MTU_OF_IPV6, subnet.record.cidr);
                let accepted = format!("{mtu} and more, as the network has the subnet {cidr}");
                return Err(Invalid::new("mtu", record.mtu, accepted).into());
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
            transaction.ensure_no_guests(self.id).await?;
        }
        transaction.rename(Kind::Network, self.id, &before.name, &record.name).await?;
        transaction.open(self.id, Some(&before), Some(&record))?;
        transaction.records.replace(
            keys::object(Kind::Network, transaction.project, self.id),
            version,
            &record,
        )?;
        Ok(record)
    }
}

/// Deletes a network with its subnets. It may have no ports.
#[derive(Debug)]
pub(crate) struct DeleteNetwork {
    pub(crate) id: Uuid,
    pub(crate) expected: Version,
}

impl Change for DeleteNetwork {
    type Made = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, record): (_, NetworkRecord) =
            transaction.expected(Kind::Network, self.id, self.expected).await?;
        let subnets = transaction.users(Kind::Network, self.id, Kind::Subnet).await?;
        for by in [Kind::Port, Kind::Router, Kind::FloatingIp] {
            transaction.records.keep_empty(keys::uses_by(self.id, by));
        }
        for id in subnets {
            // What is not there any more, somebody else has just deleted. So the commit is refused, and decided again.
            let found =
                transaction.records.read(&keys::object(Kind::Subnet, transaction.project, id)).await?;
            let Some(subnet) = found else { continue };
            transaction.remove_subnet(id, subnet).await?;
        }
        transaction.held.lose(Kind::Network, 1);
        transaction.rename(Kind::Network, self.id, &record.name, "").await?;
        transaction.open(self.id, Some(&record), None)?;
        transaction.records.delete_along(keys::vni(record.vni));
        if let Some(PhysicalRecord { name, vlan }) = &record.physical {
            transaction.records.delete_along(keys::segment(name, *vlan));
        }
        transaction.remove(Kind::Network, self.id, version);
        Ok(())
    }
}

impl Transaction<'_, '_> {
    /// Notes by which name other projects find a network after the change, if they do. It changes with the network's own record.
    fn open(
        &mut self,
        id: Uuid,
        before: Option<&NetworkRecord>,
        after: Option<&NetworkRecord>,
    ) -> Result<(), EditError> {
        let key = |network: &NetworkRecord| keys::open(&network.name, id);
        let had = before.filter(|network| network.is_open()).map(key);
        let has = after.filter(|network| network.is_open()).map(key);
        if had == has {
            return Ok(());
        }
        if let Some(key) = had {
            self.records.delete_along(key);
        }
        if let Some(key) = has {
            let owner = OwnerRecord { project: self.project.to_owned(), id };
            self.records.put_along(key, &owner)?;
        }
        Ok(())
    }

    /// Takes a part of a physical network, which is one network at most here: machines could not tell two apart.
    async fn take_segment(
        &mut self,
        physical: &PhysicalRecord,
        owner: &OwnerRecord,
    ) -> Result<(), EditError> {
        let PhysicalRecord { name, vlan } = physical;
        let key = keys::segment(name, *vlan);
        if let Some((_, other)) = read::<OwnerRecord>(self.records.store(), &key).await? {
            let found = vlan.map_or_else(|| format!("{name:?}"), |vlan| format!("{name:?}, VLAN {vlan}"));
            let accepted = format!("an unused segment; {} uses this one", other.id);
            return Err(Invalid::new("physical_network", found, accepted).into());
        }
        Ok(self.records.create(key, owner)?)
    }

    /// Makes sure that no other project has a port in a network. One that comes at this very moment compares the network's record, which is
    /// another one then.
    async fn ensure_no_guests(&mut self, network: Uuid) -> Result<(), EditError> {
        let prefix = keys::guests(network);
        let found = self.records.store().scan(&prefix, 1, None).await?;
        if !found.records.is_empty() {
            return Err(EditError::in_use(Kind::Network, "another project's port", ""));
        }
        self.records.keep_empty(prefix);
        Ok(())
    }
}
