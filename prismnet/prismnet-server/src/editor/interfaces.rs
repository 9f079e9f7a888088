//! Router interfaces on subnets.

use std::{collections::BTreeSet, slice};

use metadata_store::Version;
use uuid::Uuid;

use super::{
    Change, EditError, Stored, addresses::Offer, port_claims::ensure_free_hand, subnets::ensure_apart,
    transaction::Transaction,
};
use crate::{
    ipam,
    metadata::{
        keys::{self, Kind},
        owners,
        records::{AddressOfPort, NetworkRecord, PortRecord, RouterRecord, SubnetRecord},
    },
    spec::{self, AddressRequest, Invalid},
};

/// Connects a subnet to a router.
#[derive(Debug)]
pub(crate) struct ConnectSubnet {
    pub(crate) router: Uuid,
    pub(crate) subnet: Uuid,
    /// The router takes over this port; `None`: it gets a new one with the address of the subnet's gateway, if that is not somebody outside.
    pub(crate) port: Option<Uuid>,
}

impl Change for ConnectSubnet {
    type Made = RouterRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
        let (version, mut record): (_, RouterRecord) = transaction.object(Kind::Router, self.router).await?;
        transaction.connect(self.router, &mut record, self.subnet, self.port).await?;
        record.stamp = transaction.restamp(&record.stamp);
        transaction.records.replace(
            keys::object(Kind::Router, transaction.project, self.router),
            version,
            &record,
        )?;
        Ok(record)
    }
}

/// Takes a subnet away from a router, with the router's port in it.
#[derive(Debug)]
pub(crate) struct DisconnectSubnet {
    pub(crate) router: Uuid,
    pub(crate) subnet: Uuid,
}

impl Change for DisconnectSubnet {
    type Made = RouterRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
        let (version, mut record): (_, RouterRecord) = transaction.object(Kind::Router, self.router).await?;
        let missing = || EditError::Missing { kind: Kind::Subnet, named: self.subnet.to_string() };
        let port = record.interfaces.remove(&self.subnet).ok_or_else(missing)?;
        let (_, SubnetRecord { cidr, .. }) = transaction.object(Kind::Subnet, self.subnet).await?;
        if let Some(route) = record.routes.iter().find(|route| cidr.contains(&route.next_hop)) {
            return Err(EditError::in_use(Kind::Subnet, "route", route.destination));
        }
        transaction.ensure_no_floats_by(self.router, cidr).await?;
        transaction.leave(port).await?;
        record.stamp = transaction.restamp(&record.stamp);
        transaction.records.replace(
            keys::object(Kind::Router, transaction.project, self.router),
            version,
            &record,
        )?;
        Ok(record)
    }
}

impl Transaction<'_, '_> {
    /// Notes in the record of a router that it connects a subnet, and gives it a port there. The subnet is the project's own: a router says where
    /// the packets of all guests go.
    pub(super) async fn connect(
        &mut self,
        router: Uuid,
        record: &mut RouterRecord,
        subnet: Uuid,
        port: Option<Uuid>,
    ) -> Result<(), EditError> {
        if record.interfaces.contains_key(&subnet) {
            return Err(EditError::in_use(Kind::Subnet, "router", router));
        }
        let (version, found): (_, SubnetRecord) = self.object(Kind::Subnet, subnet).await?;
        let subnet = Stored { project: self.project.to_owned(), id: subnet, version, record: found };
        ensure_apart(subnet.record.cidr, &self.connected(record).await?)?;
        self.keep(Kind::Subnet, &subnet);
        let port = match port {
            Some(port) => self.take_over(router, &subnet, port).await?,
            None => self.add_interface(router, &subnet).await?,
        };
        record.interfaces.insert(subnet.id, port);
        if let Some(outside) = record.outside.as_mut().filter(|_| self.author.is_operator) {
            outside.routed.insert(subnet.id);
        }
        Ok(())
    }

    async fn add_interface(
        &mut self,
        router: Uuid,
        subnet: &Stored<SubnetRecord>,
    ) -> Result<Uuid, EditError> {
        let id = subnet.record.network;
        let (_, network): (_, NetworkRecord) = self.object(Kind::Network, id).await?;
        let new = spec::new_port(id, ipam::mac(rand::random()), false);
        let own = match (network.physical, subnet.record.gateway) {
            // There, the gateway is somebody outside.
            (Some(_), _) => {
                let (subnets, mac) = (slice::from_ref(subnet), new.mac);
                let offer = Offer { subnets, mac, before: &[], may_be_gateway: false };
                self.grant(AddressRequest { subnet: None, address: None }, offer, &[]).await?
            }
            (None, Some(address)) => {
                let own = AddressOfPort { subnet: subnet.id, address };
                self.ensure_free(own, &[]).await?;
                own
            }
            (None, None) => {
                let accepted = "a subnet with a gateway, or a port in it that the router takes over";
                return Err(Invalid::new("subnet", subnet.record.cidr, accepted).into());
            }
        };
        let port = PortRecord { addresses: vec![own], stamp: self.stamp(), ..forwarding(router, new) };
        let id = Uuid::now_v7();
        self.add_port(id, &port).await?;
        Ok(id)
    }

    /// Makes a port of the project one of the router's.
    async fn take_over(
        &mut self,
        router: Uuid,
        subnet: &Stored<SubnetRecord>,
        id: Uuid,
    ) -> Result<Uuid, EditError> {
        let (version, before): (Version, PortRecord) = self.object(Kind::Port, id).await?;
        ensure_free_hand(&before)?;
        if let Some(binding) = &before.binding {
            return Err(EditError::in_use(Kind::Port, "machine", &binding.machine));
        }
        self.ensure_unused(Kind::Port, id).await?;
        if !matches!(before.addresses[..], [own] if own.subnet == subnet.id) {
            let accepted = format!("a port with one address, of the subnet {}", subnet.record.cidr);
            return Err(Invalid::new("port", id, accepted).into());
        }
        let after = PortRecord { stamp: self.restamp(&before.stamp), ..forwarding(router, before.clone()) };
        self.change_port(id, (version, &before), &after).await?;
        Ok(id)
    }
}

/// A port as a router has it: it forwards what others send, and nobody's rules are about that.
fn forwarding(router: Uuid, port: PortRecord) -> PortRecord {
    PortRecord {
        is_guarded: false,
        groups: BTreeSet::new(),
        pairs: Vec::new(),
        device_owner: owners::INTERFACE.to_owned(),
        device_id: router.to_string(),
        ..port
    }
}
