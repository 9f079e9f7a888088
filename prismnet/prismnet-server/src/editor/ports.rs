//! Changes of ports.

use std::collections::BTreeSet;

use metadata_store::Version;
use prismnet_proto::v1::PortSpec;
use uuid::Uuid;

use super::{
    Change, EditError, Stored,
    addresses::Offer,
    port_claims::ensure_free_hand,
    transaction::{Transaction, USUAL_GROUP},
};
use crate::{
    ipam,
    metadata::{
        keys::{self, Kind},
        records::{AddressOfPort, BindingRecord, NetworkRecord, PortRecord, UseRecord},
    },
    spec::{self, Invalid},
};

/// Creates a port in a network of the project, or in one that is shared.
#[derive(Debug)]
pub(crate) struct CreatePort<'a> {
    pub(crate) network: Uuid,
    pub(crate) spec: &'a PortSpec,
    /// Plugs it in at once.
    pub(crate) binding: Option<BindingRecord>,
}

impl Change for CreatePort<'_> {
    type Made = (Uuid, PortRecord);

    fn wants(&self, project: &str) -> Vec<String> {
        let network = keys::object(Kind::Network, project, self.network);
        let names = named(self.spec).map(|named| keys::name(Kind::Group, project, named));
        names.chain([network, keys::uses_by(self.network, Kind::Subnet)]).collect()
    }

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
        let network = transaction.network(self.network, |network| network.is_shared).await?;
        transaction.keep(Kind::Network, &network);
        transaction.look_ahead(&network, self.spec).await?;
        let new = spec::new_port(network.id, ipam::mac(rand::random()), network.record.guards_ports);
        let mut record = spec::port(self.spec, new.clone())?;
        transaction.ensure_honest(&new, &record).await?;
        if self.spec.mac_address.is_some() {
            transaction.ensure_mac_free(&record).await?;
        }
        record.groups = transaction.groups_of(self.spec, &record, None).await?;
        let subnets = transaction.subnets_of(&network).await?;
        let may_be_gateway = transaction.owns(&network);
        let offer = Offer { subnets: &subnets, mac: record.mac, before: &[], may_be_gateway };
        record.addresses = match &self.spec.fixed_ips {
            Some(wanted) => transaction.wished(wanted, offer).await?,
            None => transaction.usual_addresses(offer).await?,
        };
        transaction.keep_subnets(&subnets, &record.addresses);
        record.binding.clone_from(&self.binding);
        record.stamp = transaction.stamp();
        let id = Uuid::now_v7();
        transaction.add_port(id, &record).await?;
        if network.project != transaction.project {
            transaction.records.put_along(keys::guest(network.id, id), &UseRecord {})?;
        }
        Ok((id, record))
    }
}

/// Changes a port.
#[derive(Debug)]
pub(crate) struct UpdatePort<'a> {
    pub(crate) id: Uuid,
    pub(crate) spec: &'a PortSpec,
    pub(crate) expected: Version,
}

impl Change for UpdatePort<'_> {
    type Made = PortRecord;

    fn wants(&self, project: &str) -> Vec<String> {
        let names = named(self.spec).map(|named| keys::name(Kind::Group, project, named));
        names.chain([keys::object(Kind::Port, project, self.id)]).collect()
    }

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
        let (version, before): (_, PortRecord) =
            transaction.expected(Kind::Port, self.id, self.expected).await?;
        ensure_free_hand(&before)?;
        let mut record = spec::port(self.spec, before.clone())?;
        transaction.ensure_honest(&before, &record).await?;
        record.groups = transaction.groups_of(self.spec, &record, Some(&before.groups)).await?;
        let has_another_mac = record.mac != before.mac;
        if before.alias.is_some() && (has_another_mac || self.spec.fixed_ips.is_some()) {
            return Err(EditError::in_use(Kind::Port, "load balancer", self.id));
        }
        if transaction.is_neutrons
            && !record.is_guarded
            && !before.groups.is_empty()
            && self.spec.security_groups.is_none()
        {
            return Err(EditError::Conflict(
                "the port is in security groups; remove them before you turn off port security",
            ));
        }
        if has_another_mac {
            transaction.ensure_mac_free(&record).await?;
        }
        if has_another_mac || self.spec.fixed_ips.is_some() {
            record.addresses = self.addresses(transaction, &record).await?;
            let is_gone = |own: &&AddressOfPort| !record.addresses.contains(own);
            let gone: Vec<_> = before.addresses.iter().filter(is_gone).map(|own| own.address).collect();
            transaction.ensure_no_floats(self.id, &gone).await?;
        }
        record.stamp = transaction.restamp(&before.stamp);
        transaction.change_port(self.id, (version, &before), &record).await?;
        Ok(record)
    }
}

impl UpdatePort<'_> {
    /// The addresses after the change, of a record that still has those from before.
    async fn addresses(
        &self,
        transaction: &mut Transaction<'_, '_>,
        record: &PortRecord,
    ) -> Result<Vec<AddressOfPort>, EditError> {
        // The port is in it, so it is open to the project.
        let network = transaction.network(record.network, |_network| true).await?;
        let subnets = transaction.subnets_of(&network).await?;
        let may_be_gateway = transaction.owns(&network);
        let offer = Offer { subnets: &subnets, mac: record.mac, before: &record.addresses, may_be_gateway };
        let addresses = match &self.spec.fixed_ips {
            Some(wanted) => transaction.wished(wanted, offer).await?,
            None => transaction.remade(offer).await?,
        };
        transaction.keep_subnets(&subnets, &addresses);
        Ok(addresses)
    }
}

/// Deletes a port. A floating IP that was for it is for nobody then.
#[derive(Debug)]
pub(crate) struct DeletePort {
    pub(crate) id: Uuid,
    pub(crate) expected: Version,
}

impl Change for DeletePort {
    type Made = ();

    fn wants(&self, project: &str) -> Vec<String> {
        vec![keys::object(Kind::Port, project, self.id)]
    }

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, record): (_, PortRecord) =
            transaction.expected(Kind::Port, self.id, self.expected).await?;
        ensure_free_hand(&record)?;
        transaction.release_floats(self.id).await?;
        transaction.remove_port(self.id, (version, &record)).await
    }
}

/// Plugs a port in, or takes it out of where it is (`None`). One that is plugged in already is not moved.
#[derive(Debug)]
pub(crate) struct PlugPort {
    pub(crate) id: Uuid,
    pub(crate) binding: Option<BindingRecord>,
}

impl Change for PlugPort {
    type Made = PortRecord;

    fn wants(&self, project: &str) -> Vec<String> {
        vec![keys::object(Kind::Port, project, self.id)]
    }

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
        let (version, before): (_, PortRecord) = transaction.object(Kind::Port, self.id).await?;
        ensure_free_hand(&before)?;
        if before.alias.is_some() {
            return Err(EditError::in_use(Kind::Port, "load balancer", self.id));
        }
        if before.binding == self.binding {
            return Ok(before);
        }
        if let (Some(now), Some(_elsewhere)) = (&before.binding, &self.binding) {
            return Err(EditError::in_use(Kind::Port, "machine", &now.machine));
        }
        let stamp = transaction.restamp(&before.stamp);
        let record = PortRecord { binding: self.binding.clone(), stamp, ..before };
        transaction.records.replace(
            keys::object(Kind::Port, transaction.project, self.id),
            version,
            &record,
        )?;
        Ok(record)
    }
}

/// The names of the security groups that a new port comes into, and of no more than it may have.
fn named(spec: &PortSpec) -> impl Iterator<Item = &str> {
    let wanted = spec.security_groups.as_ref().map(|groups| groups.texts.as_slice());
    let usual = wanted.is_none().then_some(USUAL_GROUP);
    let wanted = wanted.unwrap_or_default().iter().take(spec::GROUPS_MAX).map(String::as_str);
    usual.into_iter().chain(wanted.filter(|named| named.parse::<Uuid>().is_err()))
}

impl Transaction<'_, '_> {
    /// Reads at once what groups and addresses of a new port are decided by.
    async fn look_ahead(
        &mut self,
        network: &Stored<NetworkRecord>,
        spec: &PortSpec,
    ) -> Result<(), EditError> {
        let subnets = self.records.keys_under(&keys::uses_by(network.id, Kind::Subnet)).await?;
        let subnets = subnets.iter().filter_map(|key| keys::id_of(key));
        let mut wanted: Vec<String> =
            subnets.map(|id| keys::object(Kind::Subnet, &network.project, id)).collect();
        for named in named(spec) {
            let groups = self.records.named(&keys::name(Kind::Group, self.project, named)).await?;
            wanted.extend(groups.first().map(|id| keys::object(Kind::Group, self.project, *id)));
        }
        Ok(self.records.fetch(wanted).await?)
    }

    /// Whether the project says where the packets of a network go: those of others, and of the office's LAN, are not its business.
    fn owns(&self, network: &Stored<NetworkRecord>) -> bool {
        network.project == self.project && network.record.physical.is_none()
    }

    /// Refuses that a port may send as somebody else from now on, in a network of another project: rules know the ports of all projects there by their
    /// addresses.
    async fn ensure_honest(&mut self, before: &PortRecord, after: &PortRecord) -> Result<(), EditError> {
        let other = after.pairs.iter().find(|pair| !before.pairs.contains(pair));
        let is_let_loose = before.is_guarded && !after.is_guarded;
        if self.author.is_operator || !(is_let_loose || other.is_some()) {
            return Ok(());
        }
        if self.network(after.network, |_network| true).await?.project == self.project {
            return Ok(());
        }
        let rest = "the network belongs to another project, so only operators may set this";
        let invalid = match other {
            Some(pair) => Invalid::new("allowed_addresses", pair.prefix, format!("no others; {rest}")),
            None => Invalid::new("port_security_enabled", false, format!("true; {rest}")),
        };
        Err(invalid.into())
    }

    /// The security groups of a port: those that are named, or else those in which it is. A new one comes into the usual one.
    async fn groups_of(
        &mut self,
        spec: &PortSpec,
        record: &PortRecord,
        before: Option<&BTreeSet<Uuid>>,
    ) -> Result<BTreeSet<Uuid>, EditError> {
        let mut groups = BTreeSet::new();
        match (spec::groups(spec, record.is_guarded)?, before) {
            (Some(named), _) => {
                for named in named {
                    groups.insert(self.id(Kind::Group, named).await?);
                }
            }
            (None, _) if !record.is_guarded => {}
            (None, Some(before)) => groups.clone_from(before),
            (None, None) => {
                groups.insert(self.usual_group().await?);
            }
        }
        for group in &groups {
            if before.is_none_or(|before| !before.contains(group)) {
                self.keep_group(*group).await?;
            }
        }
        Ok(groups)
    }
}
