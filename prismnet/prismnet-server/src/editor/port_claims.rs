//! The exclusive claims and dependencies of ports, which change in the same commit as the port.

use std::collections::BTreeSet;

use metadata_store::Version;
use photon_records::read;
use uuid::Uuid;

use super::{EditError, transaction::Transaction};
use crate::metadata::{
    keys::{self, Kind},
    owners,
    records::{OwnerRecord, PortRecord},
};

impl Transaction<'_, '_> {
    pub(super) async fn add_port(&mut self, id: Uuid, record: &PortRecord) -> Result<(), EditError> {
        self.usage.allocate(Kind::Port, 1)?;
        self.update_claims(id, None, Some(record)).await?;
        self.add(Kind::Port, id, record)
    }

    /// Replaces a port's record and updates its claims.
    pub(super) async fn change_port(
        &mut self,
        id: Uuid,
        (version, before): (Version, &PortRecord),
        after: &PortRecord,
    ) -> Result<(), EditError> {
        self.update_claims(id, Some(before), Some(after)).await?;
        Ok(self.records.replace(keys::object(Kind::Port, self.project, id), version, after)?)
    }

    /// Deletes a port that has no dependents, and releases its claims.
    pub(super) async fn remove_port(
        &mut self,
        id: Uuid,
        (version, record): (Version, &PortRecord),
    ) -> Result<(), EditError> {
        self.usage.release(Kind::Port, 1);
        self.update_claims(id, Some(record), None).await?;
        self.remove(Kind::Port, id, version);
        // This key exists only if the network belongs to another project.
        self.records.delete_unchecked(keys::guest_port(record.network, id));
        Ok(())
    }

    /// Releases the claims that the port no longer needs and creates its new ones. The commit fails if
    /// another port claims one of them first.
    async fn update_claims(
        &mut self,
        id: Uuid,
        before: Option<&PortRecord>,
        after: Option<&PortRecord>,
    ) -> Result<(), EditError> {
        Box::pin(self.charge_external(before, after)).await?;
        self.rename(Kind::Port, id, name(before), name(after)).await?;
        let old_claims = claim_keys(before);
        let new_claims = claim_keys(after);
        old_claims.difference(&new_claims).for_each(|key| self.records.delete_unchecked(key.clone()));
        let owner = OwnerRecord { project: self.project.to_owned(), id };
        new_claims.difference(&old_claims).try_for_each(|key| self.records.create(key.clone(), &owner))?;
        match after.or(before) {
            Some(record) => {
                self.update_dependencies(dependent(id, record), &dependencies(before), &dependencies(after))
            }
            None => Ok(()),
        }
    }

    /// Fails if another port in the network has the MAC address.
    pub(super) async fn ensure_mac_free(&self, record: &PortRecord) -> Result<(), EditError> {
        let key = keys::mac(record.network, record.mac);
        match read::<OwnerRecord>(self.records.store(), &key).await? {
            Some(_other) => Err(EditError::MacTaken { mac: record.mac }),
            None => Ok(()),
        }
    }
}

/// Fails if the port belongs to a router or floating IP, and so may not be changed directly.
pub(super) fn ensure_unmanaged(record: &PortRecord) -> Result<(), EditError> {
    let owner_kind = match record.device_owner.as_str() {
        owners::INTERFACE | owners::GATEWAY => Kind::Router,
        owners::FLOATING_IP => Kind::FloatingIp,
        _ => return Ok(()),
    };
    Err(EditError::in_use(Kind::Port, owner_kind.display_name(), &record.device_id))
}

fn name(record: Option<&PortRecord>) -> &str {
    record.map_or("", |record| record.name.as_str())
}

/// Returns the keys of the port's unique values: its IP addresses, MAC address and alias.
fn claim_keys(record: Option<&PortRecord>) -> BTreeSet<String> {
    let Some(record) = record else { return BTreeSet::new() };
    let addresses = record.addresses.iter().map(|fixed_ip| keys::address(fixed_ip.subnet, fixed_ip.address));
    addresses.chain([keys::mac(record.network, record.mac)]).chain(record.alias.map(keys::alias)).collect()
}

/// Returns the IDs of the port's network, subnets and security groups.
fn dependencies(record: Option<&PortRecord>) -> BTreeSet<Uuid> {
    let Some(record) = record else { return BTreeSet::new() };
    let subnets = record.addresses.iter().map(|fixed_ip| fixed_ip.subnet);
    subnets.chain(record.groups.iter().copied()).chain([record.network]).collect()
}

/// Returns the resource to record as the dependent. For an external port, that is its router or floating IP.
fn dependent(id: Uuid, record: &PortRecord) -> (Kind, Uuid) {
    match (record.device_owner.as_str(), record.device_id.parse()) {
        (owners::GATEWAY, Ok(router)) => (Kind::Router, router),
        (owners::FLOATING_IP, Ok(floating_ip)) => (Kind::FloatingIp, floating_ip),
        _ => (Kind::Port, id),
    }
}
