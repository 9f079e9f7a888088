//! The exclusive claims and dependencies of ports. It comes and goes with them, in the same commit.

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
    /// Adds a port.
    pub(super) async fn add_port(&mut self, id: Uuid, record: &PortRecord) -> Result<(), EditError> {
        self.held.gain(Kind::Port, 1)?;
        self.hand_over(id, None, Some(record)).await?;
        self.add(Kind::Port, id, record)
    }

    /// Makes another record of the one that was read.
    pub(super) async fn change_port(
        &mut self,
        id: Uuid,
        (version, before): (Version, &PortRecord),
        after: &PortRecord,
    ) -> Result<(), EditError> {
        self.hand_over(id, Some(before), Some(after)).await?;
        Ok(self.records.replace(keys::object(Kind::Port, self.project, id), version, after)?)
    }

    /// Takes away a port that nothing needs any more.
    pub(super) async fn remove_port(
        &mut self,
        id: Uuid,
        (version, record): (Version, &PortRecord),
    ) -> Result<(), EditError> {
        self.held.lose(Kind::Port, 1);
        self.hand_over(id, Some(record), None).await?;
        self.remove(Kind::Port, id, version);
        // It is there if the network is another project's.
        self.records.delete_along(keys::guest(record.network, id));
        Ok(())
    }

    /// Gives back what the port had before and has no more, and takes what it has after the change. If somebody else takes that first, the
    /// commit fails.
    async fn hand_over(
        &mut self,
        id: Uuid,
        before: Option<&PortRecord>,
        after: Option<&PortRecord>,
    ) -> Result<(), EditError> {
        Box::pin(self.charge_external(before, after)).await?;
        self.rename(Kind::Port, id, name(before), name(after)).await?;
        let (had, has) = (belongings(before), belongings(after));
        had.difference(&has).for_each(|key| self.records.delete_along(key.clone()));
        let owner = OwnerRecord { project: self.project.to_owned(), id };
        has.difference(&had).try_for_each(|key| self.records.create(key.clone(), &owner))?;
        match after.or(before) {
            Some(record) => self.rebind(user(id, record), &needs(before), &needs(after)),
            None => Ok(()),
        }
    }

    /// Refuses a MAC address that another port of the network has.
    pub(super) async fn ensure_mac_free(&self, record: &PortRecord) -> Result<(), EditError> {
        let key = keys::mac(record.network, record.mac);
        match read::<OwnerRecord>(self.records.store(), &key).await? {
            Some(_other) => Err(EditError::MacTaken { mac: record.mac }),
            None => Ok(()),
        }
    }
}

/// Refuses to change a port that a router or a floating IP has made for itself.
pub(super) fn ensure_free_hand(record: &PortRecord) -> Result<(), EditError> {
    let by = match record.device_owner.as_str() {
        owners::INTERFACE | owners::GATEWAY => Kind::Router,
        owners::FLOATING_IP => Kind::FloatingIp,
        _ => return Ok(()),
    };
    Err(EditError::in_use(Kind::Port, by.word(), &record.device_id))
}

fn name(record: Option<&PortRecord>) -> &str {
    record.map_or("", |record| record.name.as_str())
}

/// The keys of what nobody else can have: the MAC address in the network, and the addresses.
fn belongings(record: Option<&PortRecord>) -> BTreeSet<String> {
    let Some(record) = record else { return BTreeSet::new() };
    let addresses = record.addresses.iter().map(|own| keys::address(own.subnet, own.address));
    addresses.chain([keys::mac(record.network, record.mac)]).chain(record.alias.map(keys::alias)).collect()
}

/// What the port cannot be without.
fn needs(record: Option<&PortRecord>) -> BTreeSet<Uuid> {
    let Some(record) = record else { return BTreeSet::new() };
    let subnets = record.addresses.iter().map(|own| own.subnet);
    subnets.chain(record.groups.iter().copied()).chain([record.network]).collect()
}

/// Who is named as the user of what the port needs: in an external network, what the port is for.
fn user(id: Uuid, record: &PortRecord) -> (Kind, Uuid) {
    match (record.device_owner.as_str(), record.device_id.parse()) {
        (owners::GATEWAY, Ok(router)) => (Kind::Router, router),
        (owners::FLOATING_IP, Ok(floating_ip)) => (Kind::FloatingIp, floating_ip),
        _ => (Kind::Port, id),
    }
}
