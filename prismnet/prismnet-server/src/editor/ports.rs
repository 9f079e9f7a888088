//! Creates, updates, binds and deletes ports.

use std::collections::BTreeSet;

use metadata_store::Version;
use photon_records::declarations::dry_run;
use prismnet_proto::v1::PortSpec;
use uuid::Uuid;

use super::{
    Change, EditError, Stored,
    addresses::AllocationContext,
    port_claims::ensure_unmanaged,
    transaction::{DEFAULT_GROUP, Transaction},
};
use crate::{
    ipam,
    metadata::{
        keys::{self, Kind},
        records::{BindingRecord, FixedAddress, NetworkRecord, PortRecord, UseRecord},
    },
    spec::{self, InvalidField},
};

/// Creates a port in a network of the project, or in one that is shared.
#[derive(Debug)]
pub(crate) struct CreatePort<'a> {
    pub(crate) network: Uuid,
    pub(crate) spec: &'a PortSpec,
    /// A binding to set in the same commit.
    pub(crate) binding: Option<BindingRecord>,
}

impl Change for CreatePort<'_> {
    type Output = (Uuid, PortRecord);

    fn prefetch_keys(&self, project: &str) -> Vec<String> {
        let network = keys::object(Kind::Network, project, self.network);
        let names = group_names(self.spec).map(|name| keys::name(Kind::Group, project, name));
        names.chain([network, keys::uses_by_kind(self.network, Kind::Subnet)]).collect()
    }

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let network = transaction.network(self.network, |network| network.is_shared).await?;
        transaction.guard(Kind::Network, &network);
        transaction.prefetch_for_port(&network, self.spec).await?;
        let initial = spec::new_port(network.id, ipam::port_mac(rand::random()), network.record.guards_ports);
        let mut record = spec::port(self.spec, initial.clone())?;
        spec::check_lan_port(
            self.spec,
            (&initial, &record),
            &network.record,
            transaction.author.is_operator,
        )?;
        transaction.ensure_no_spoofing(&initial, &record).await?;
        if self.spec.mac_address.is_some() {
            transaction.ensure_mac_free(&record).await?;
        }
        record.groups = transaction.resolve_groups(self.spec, &record, None).await?;
        let subnets = transaction.subnets_of(&network).await?;
        let may_be_gateway = transaction.controls_routing(&network);
        let context = AllocationContext { subnets: &subnets, mac: record.mac, current: &[], may_be_gateway };
        record.addresses = match &self.spec.fixed_ips {
            Some(requested) => transaction.allocate_requested(requested, context).await?,
            None => transaction.allocate_defaults(context).await?,
        };
        transaction.guard_subnets(&subnets, &record.addresses);
        record.binding.clone_from(&self.binding);
        record.hold = transaction.hold_for(&record);
        record.stamp = transaction.stamp();
        let id = Uuid::now_v7();
        transaction.check_forwards(id, (&initial, &record), &network.record).await?;
        transaction.add_port(id, &record).await?;
        if network.project != transaction.project {
            transaction.records.put_unchecked(keys::guest_port(network.id, id), &UseRecord::default())?;
        }
        Ok((id, record))
    }
}

/// Updates a port.
#[derive(Debug)]
pub(crate) struct UpdatePort<'a> {
    pub(crate) id: Uuid,
    pub(crate) spec: &'a PortSpec,
    pub(crate) expected: Version,
}

impl Change for UpdatePort<'_> {
    type Output = PortRecord;

    fn prefetch_keys(&self, project: &str) -> Vec<String> {
        let names = group_names(self.spec).map(|name| keys::name(Kind::Group, project, name));
        names.chain([keys::object(Kind::Port, project, self.id)]).collect()
    }

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let (version, before): (_, PortRecord) =
            transaction.object_at_version(Kind::Port, self.id, self.expected).await?;
        ensure_unmanaged(&before)?;
        let mut record = spec::port(self.spec, before.clone())?;
        // The port is already in the network, so no access check is needed.
        let network = transaction.network(record.network, |_network| true).await?;
        spec::check_lan_port(self.spec, (&before, &record), &network.record, transaction.author.is_operator)?;
        transaction.ensure_no_spoofing(&before, &record).await?;
        record.groups = transaction.resolve_groups(self.spec, &record, Some(&before.groups)).await?;
        let is_mac_changed = record.mac != before.mac;
        let is_device_changed = record.device_id != before.device_id;
        if is_mac_changed || is_device_changed || record.device_owner != before.device_owner {
            transaction.ensure_not_held(&before).await?;
        }
        if is_device_changed {
            record.hold = transaction.hold_for(&record);
        }
        if before.alias.is_some() && (is_mac_changed || self.spec.fixed_ips.is_some()) {
            return Err(EditError::in_use(Kind::Port, "load balancer", self.id));
        }
        if transaction.has_neutron_semantics
            && !record.is_guarded
            && !before.groups.is_empty()
            && self.spec.security_groups.is_none()
        {
            return Err(EditError::Conflict(
                "the port is in security groups; remove them before you turn off port security",
            ));
        }
        if is_mac_changed {
            transaction.ensure_mac_free(&record).await?;
        }
        if is_mac_changed || self.spec.fixed_ips.is_some() {
            record.addresses = self.addresses(transaction, &network, &record).await?;
            let is_removed = |fixed_ip: &&FixedAddress| !record.addresses.contains(fixed_ip);
            let removed: Vec<_> =
                before.addresses.iter().filter(is_removed).map(|fixed_ip| fixed_ip.address).collect();
            transaction.ensure_no_floating_ips(self.id, &removed).await?;
        }
        transaction.check_forwards(self.id, (&before, &record), &network.record).await?;
        record.stamp = transaction.restamp(&before.stamp);
        transaction.change_port(self.id, (version, &before), &record).await?;
        Ok(record)
    }
}

impl UpdatePort<'_> {
    /// Computes the port's new addresses. `record` still holds the old ones.
    async fn addresses(
        &self,
        transaction: &mut Transaction<'_, '_>,
        network: &Stored<NetworkRecord>,
        record: &PortRecord,
    ) -> Result<Vec<FixedAddress>, EditError> {
        // A LAN's router gives another MAC address other addresses.
        if network.record.lan.is_some() {
            return Ok(Vec::new());
        }
        let subnets = transaction.subnets_of(network).await?;
        let may_be_gateway = transaction.controls_routing(network);
        let context = AllocationContext {
            subnets: &subnets,
            mac: record.mac,
            current: &record.addresses,
            may_be_gateway,
        };
        let addresses = match &self.spec.fixed_ips {
            Some(requested) => transaction.allocate_requested(requested, context).await?,
            None => transaction.rederive_slaac_addresses(context).await?,
        };
        transaction.guard_subnets(&subnets, &addresses);
        Ok(addresses)
    }
}

/// Deletes a port and disassociates its floating IPs.
#[derive(Debug)]
pub(crate) struct DeletePort {
    pub(crate) id: Uuid,
    pub(crate) expected: Version,
}

impl Change for DeletePort {
    type Output = ();

    fn prefetch_keys(&self, project: &str) -> Vec<String> {
        vec![keys::object(Kind::Port, project, self.id)]
    }

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, record): (_, PortRecord) =
            transaction.object_at_version(Kind::Port, self.id, self.expected).await?;
        // In a dry run, the client deletes a port in place of the service that holds it.
        if record.holder().is_none() || !dry_run::skips("whether the port's holder has released it") {
            ensure_unmanaged(&record)?;
            transaction.ensure_not_held(&record).await?;
        }
        transaction.disassociate_floating_ips(self.id).await?;
        transaction.remove_port(self.id, (version, &record)).await
    }
}

/// Sets a port's binding, or clears it with `None`. A bound port must be unbound before it can move.
#[derive(Debug)]
pub(crate) struct PlugPort {
    pub(crate) id: Uuid,
    pub(crate) binding: Option<BindingRecord>,
}

impl Change for PlugPort {
    type Output = PortRecord;

    fn prefetch_keys(&self, project: &str) -> Vec<String> {
        vec![keys::object(Kind::Port, project, self.id)]
    }

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let (version, before): (_, PortRecord) = transaction.object(Kind::Port, self.id).await?;
        ensure_unmanaged(&before)?;
        if before.alias.is_some() {
            return Err(EditError::in_use(Kind::Port, "load balancer", self.id));
        }
        if before.binding == self.binding {
            return Ok(before);
        }
        // Anyone who may attach ports may detach one, to free it from a node that is gone.
        if self.binding.is_some() {
            transaction.ensure_not_held(&before).await?;
        }
        if let (Some(current), Some(_requested)) = (&before.binding, &self.binding) {
            return Err(EditError::in_use(Kind::Port, "node", &current.machine));
        }
        let stamp = transaction.restamp(&before.stamp);
        let record = PortRecord { binding: self.binding.clone(), is_stopped: false, stamp, ..before };
        let key = keys::object(Kind::Port, transaction.project, self.id);
        transaction.records.replace(key, version, &record)?;
        Ok(record)
    }
}

/// Returns the security group names to prefetch for a port, up to the limit per port.
fn group_names(spec: &PortSpec) -> impl Iterator<Item = &str> {
    let requested = spec.security_groups.as_ref().map(|groups| groups.texts.as_slice());
    let default_group = requested.is_none().then_some(DEFAULT_GROUP);
    let requested = requested.unwrap_or_default().iter().take(spec::GROUPS_MAX).map(String::as_str);
    default_group.into_iter().chain(requested.filter(|name| name.parse::<Uuid>().is_err()))
}

impl Transaction<'_, '_> {
    /// Fetches a new port's subnets and security groups in one batch.
    async fn prefetch_for_port(
        &mut self,
        network: &Stored<NetworkRecord>,
        spec: &PortSpec,
    ) -> Result<(), EditError> {
        let subnets = self.records.keys_under(&keys::uses_by_kind(network.id, Kind::Subnet)).await?;
        let subnets = subnets.iter().filter_map(|key| keys::id_of(key));
        let mut prefetch: Vec<String> =
            subnets.map(|id| keys::object(Kind::Subnet, &network.project, id)).collect();
        for name in group_names(spec) {
            let groups = self.records.named(&keys::name(Kind::Group, self.project, name)).await?;
            prefetch.extend(groups.first().map(|id| keys::object(Kind::Group, self.project, *id)));
        }
        Ok(self.records.fetch(prefetch).await?)
    }

    /// Returns whether the project controls the network's routing, which requires its own, non-physical
    /// network.
    fn controls_routing(&self, network: &Stored<NetworkRecord>) -> bool {
        network.project == self.project && network.record.physical.is_none()
    }

    /// In another project's network, only operators may add address pairs or disable port security. Rules
    /// there identify all projects' ports by address, so either would allow impersonation.
    async fn ensure_no_spoofing(&mut self, before: &PortRecord, after: &PortRecord) -> Result<(), EditError> {
        let new_pair = after.pairs.iter().find(|pair| !before.pairs.contains(pair));
        let disables_security = before.is_guarded && !after.is_guarded;
        if self.author.is_operator || !(disables_security || new_pair.is_some()) {
            return Ok(());
        }
        if self.network(after.network, |_network| true).await?.project == self.project {
            return Ok(());
        }
        let reason = "the network belongs to another project, so only operators may set this";
        let invalid = match new_pair {
            Some(pair) => InvalidField::new("allowed_addresses", pair.prefix, format!("no others; {reason}")),
            None => InvalidField::new("port_security_enabled", false, format!("true; {reason}")),
        };
        Err(invalid.into())
    }

    /// Resolves a port's security groups: those in `spec`, or else its current ones. A new port defaults to
    /// the `default` group.
    async fn resolve_groups(
        &mut self,
        spec: &PortSpec,
        record: &PortRecord,
        before: Option<&BTreeSet<Uuid>>,
    ) -> Result<BTreeSet<Uuid>, EditError> {
        let mut groups = BTreeSet::new();
        match (spec::groups(spec, record.is_guarded)?, before) {
            (Some(names), _) => {
                for name in names {
                    groups.insert(self.resolve_id(Kind::Group, name).await?);
                }
            }
            (None, _) if !record.is_guarded => {}
            (None, Some(before)) => groups.clone_from(before),
            (None, None) => {
                groups.insert(self.default_group().await?);
            }
        }
        for group in &groups {
            if before.is_none_or(|before| !before.contains(group)) {
                self.guard_group(*group).await?;
            }
        }
        Ok(groups)
    }
}
