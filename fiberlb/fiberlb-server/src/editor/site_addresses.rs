//! Moves a site to another address.
//!
//! The site keeps its previous address, and is served at both, until the reconciler has published the new one and
//! DNS caches have expired.

use std::net::IpAddr;

use fiberlb_proto::v1::SiteDefinition;
use uuid::Uuid;

use super::{
    AddressError, Change, EditError,
    sites::{Listeners, precondition},
    transaction::Transaction,
};
use crate::metadata::{
    keys::{self, Kind},
    records::BalancerRecord,
};

const PREVIOUS_ADDRESSES_MAX: usize = 8;

impl Transaction<'_, '_> {
    /// Gives `record` the address that `definition` asks for, unless it has such an address.
    pub(super) async fn move_site(
        &mut self,
        id: Uuid,
        record: &mut BalancerRecord,
        listeners: &Listeners,
        definition: &SiteDefinition,
    ) -> Result<(), EditError> {
        let pool = definition.address_pool.as_str();
        if definition.vip_address.is_none() && pool.is_empty() {
            return Ok(());
        }
        let requested = self.privileges.parse_vip(definition.vip_address(), record.client_address())?;
        let (_, pools) = self.editor.address_pools().await?;
        let is_in_pool = |address: &IpAddr| pools.containing(*address).is_some_and(|(name, _)| name == pool);
        let held = match requested {
            None if !pool.is_empty() => record.bound_addresses().find(is_in_pool).map(Some),
            _ if requested == record.client_address() => return Ok(()),
            _ => record.previous_addresses.contains(&requested).then_some(requested),
        };
        if held == Some(record.address) {
            return Ok(());
        }
        if let Some(address) = held.flatten().filter(|address| pools.is_retired(*address)) {
            return Err(AddressError::Retired(address).into());
        }
        self.ensure_movable(id, record, listeners).await?;
        let address = match held {
            Some(address) => address,
            None => self.reserve_address(id, requested, pool, true).await?,
        };
        let previous = &mut record.previous_addresses;
        previous.retain(|other| *other != address);
        previous.push(record.address);
        if previous.len() > PREVIOUS_ADDRESSES_MAX {
            return Err(precondition(format!(
                "the site still serves {PREVIOUS_ADDRESSES_MAX} previous addresses; try again later"
            )));
        }
        self.move_ports(id, listeners, record.address, address).await?;
        record.address = address;
        Ok(())
    }

    async fn ensure_movable(
        &mut self,
        id: Uuid,
        record: &BalancerRecord,
        listeners: &Listeners,
    ) -> Result<(), EditError> {
        Box::pin(self.editor.release_gate.require("changing a site's address")).await?;
        if record.vip.is_some() {
            return Err(precondition(
                "the address of a load balancer in a subnet cannot be changed".to_owned(),
            ));
        }
        let [all, _] = self.dependents(Kind::Balancer, id, [Kind::Listener, Kind::Pool]).await?;
        // This change may delete a listener.
        let mut remaining = all
            .into_iter()
            .filter(|id| !self.records.writes(&keys::object(Kind::Listener, self.project, *id)));
        let has_names = |id: Uuid| {
            listeners
                .iter()
                .any(|listener| listener.id == id && !listener.record.handling.host_names.is_empty())
        };
        match remaining.all(has_names) {
            true => Ok(()),
            false => {
                Err(precondition("the address can change only if all listeners have host names".to_owned()))
            }
        }
    }

    pub(super) async fn move_ports(
        &mut self,
        balancer: Uuid,
        listeners: &Listeners,
        from: Option<IpAddr>,
        to: Option<IpAddr>,
    ) -> Result<(), EditError> {
        self.name_users.push((Kind::Balancer, balancer));
        for listener in listeners {
            self.name_users.push((Kind::Listener, listener.id));
            self.take_port(to, &listener.record, listener.id).await?;
            self.records.delete_unchecked(self.port_key(from, &listener.record, listener.id));
        }
        Ok(())
    }
}

/// Returns a site to the address that it has just left, because no node can bind the new one.
#[derive(Debug)]
pub(crate) struct RevertAddress {
    pub(crate) id: Uuid,
    pub(crate) failed: Option<IpAddr>,
}

impl Change for RevertAddress {
    type Output = ();
    const IS_MAINTENANCE: bool = true;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, mut record): (_, BalancerRecord) = transaction.object(Kind::Balancer, self.id).await?;
        let previous = record.previous_addresses.pop().filter(|_| record.address == self.failed);
        let Some(previous) = previous else { return Ok(()) };
        let listeners = transaction.web_listeners(self.id).await?;
        transaction.move_ports(self.id, &listeners, self.failed, previous).await?;
        if let Some(failed) = self.failed {
            transaction.release_address(self.id, failed).await?;
        }
        record.address = previous;
        transaction.store_balancer(self.id, version, record)
    }
}

/// Stops serving previous addresses of a load balancer, unless it has moved again.
#[derive(Debug)]
pub(crate) struct ReleaseAddresses<'a> {
    pub(crate) id: Uuid,
    /// The address to which it has moved.
    pub(crate) address: Option<IpAddr>,
    pub(crate) previous: &'a [Option<IpAddr>],
}

impl Change for ReleaseAddresses<'_> {
    type Output = ();
    const IS_MAINTENANCE: bool = true;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, mut record): (_, BalancerRecord) = transaction.object(Kind::Balancer, self.id).await?;
        let released: Vec<_> =
            record.previous_addresses.extract_if(.., |old| self.previous.contains(old)).collect();
        if record.address != self.address || released.is_empty() {
            return Ok(());
        }
        for address in released.into_iter().flatten() {
            transaction.release_address(self.id, address).await?;
        }
        transaction.store_balancer(self.id, version, record)
    }
}
