//! Router interfaces on subnets.

use std::{collections::BTreeSet, slice};

use metadata_store::Version;
use uuid::Uuid;

use super::{
    Change, EditError, Stored, addresses::AllocationContext, port_claims::ensure_unmanaged,
    subnets::ensure_no_overlap, transaction::Transaction,
};
use crate::{
    ipam,
    metadata::{
        keys::{self, Kind},
        owners,
        records::{FixedAddress, NetworkRecord, PortRecord, RouterRecord, SubnetRecord},
    },
    spec::{self, AddressRequest, InvalidField},
};

/// Connects a subnet to a router.
#[derive(Debug)]
pub(crate) struct ConnectSubnet {
    pub(crate) router: Uuid,
    pub(crate) subnet: Uuid,
    /// An existing port for the router to adopt. With `None`, a new port gets the subnet's gateway address,
    /// or any free address in a physical network.
    pub(crate) port: Option<Uuid>,
}

impl Change for ConnectSubnet {
    type Output = RouterRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let (version, mut record): (_, RouterRecord) = transaction.object(Kind::Router, self.router).await?;
        transaction.connect(self.router, &mut record, self.subnet, self.port).await?;
        record.stamp = transaction.restamp(&record.stamp);
        let key = keys::object(Kind::Router, transaction.project, self.router);
        transaction.records.replace(key, version, &record)?;
        Ok(record)
    }
}

/// Disconnects a subnet from a router and deletes the router's port in it.
#[derive(Debug)]
pub(crate) struct DisconnectSubnet {
    pub(crate) router: Uuid,
    pub(crate) subnet: Uuid,
}

impl Change for DisconnectSubnet {
    type Output = RouterRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let (version, mut record): (_, RouterRecord) = transaction.object(Kind::Router, self.router).await?;
        let missing = || EditError::Missing { kind: Kind::Subnet, name_or_id: self.subnet.to_string() };
        let port = record.interfaces.remove(&self.subnet).ok_or_else(missing)?;
        let (_, SubnetRecord { cidr, network, .. }) = transaction.object(Kind::Subnet, self.subnet).await?;
        transaction.ensure_only_own_traffic(network).await?;
        if let Some(route) = record.routes.iter().find(|route| cidr.contains(&route.next_hop)) {
            return Err(EditError::in_use(Kind::Subnet, "route", route.destination));
        }
        transaction.ensure_no_floating_ips_via(self.router, cidr).await?;
        transaction.remove_managed_port(port).await?;
        record.stamp = transaction.restamp(&record.stamp);
        let key = keys::object(Kind::Router, transaction.project, self.router);
        transaction.records.replace(key, version, &record)?;
        Ok(record)
    }
}

impl Transaction<'_, '_> {
    /// Adds an interface on a subnet to a router's record, and creates or adopts its port. The subnet must
    /// belong to the project, because a router controls the traffic of all its guests.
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
        let (version, subnet_record): (_, SubnetRecord) = self.object(Kind::Subnet, subnet).await?;
        let subnet = Stored { project: self.project.to_owned(), id: subnet, version, record: subnet_record };
        ensure_no_overlap(subnet.record.cidr, &self.connected_cidrs(record).await?)?;
        self.guard(Kind::Subnet, &subnet);
        let port = match port {
            Some(port) => self.adopt_port(router, &subnet, port).await?,
            None => self.add_interface(router, &subnet).await?,
        };
        record.interfaces.insert(subnet.id, port);
        if let Some(gateway) = record.outside.as_mut().filter(|_| self.author.is_operator) {
            gateway.routed.insert(subnet.id);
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
        let initial = spec::new_port(id, ipam::port_mac(rand::random()), false);
        let fixed_ip = match (network.physical, subnet.record.gateway) {
            // In a physical network, the gateway address belongs to an external router.
            (Some(_), _) => {
                let subnets = slice::from_ref(subnet);
                let mac = initial.mac;
                let context = AllocationContext { subnets, mac, current: &[], may_be_gateway: false };
                self.allocate(AddressRequest { subnet: None, address: None }, context, &[]).await?
            }
            (None, Some(address)) => {
                let fixed_ip = FixedAddress { subnet: subnet.id, address };
                self.ensure_free(fixed_ip, &[]).await?;
                fixed_ip
            }
            (None, None) => {
                let accepted = "a subnet with a gateway, or a port in it that the router takes over";
                return Err(InvalidField::new("subnet", subnet.record.cidr, accepted).into());
            }
        };
        let port = PortRecord {
            addresses: vec![fixed_ip],
            stamp: self.stamp(),
            ..into_router_port(router, initial)
        };
        let id = Uuid::now_v7();
        self.add_port(id, &port).await?;
        Ok(id)
    }

    /// Converts one of the project's ports into a router interface.
    async fn adopt_port(
        &mut self,
        router: Uuid,
        subnet: &Stored<SubnetRecord>,
        id: Uuid,
    ) -> Result<Uuid, EditError> {
        let (version, before): (Version, PortRecord) = self.object(Kind::Port, id).await?;
        ensure_unmanaged(&before)?;
        if let Some(binding) = &before.binding {
            return Err(EditError::in_use(Kind::Port, "node", &binding.machine));
        }
        self.ensure_unused(Kind::Port, id).await?;
        if !matches!(before.addresses[..], [fixed_ip] if fixed_ip.subnet == subnet.id) {
            let accepted = format!("a port with one address, of the subnet {}", subnet.record.cidr);
            return Err(InvalidField::new("port", id, accepted).into());
        }
        let after =
            PortRecord { stamp: self.restamp(&before.stamp), ..into_router_port(router, before.clone()) };
        self.change_port(id, (version, &before), &after).await?;
        Ok(id)
    }
}

/// Marks a port as a router interface. It forwards other ports' packets, so port security is off.
fn into_router_port(router: Uuid, port: PortRecord) -> PortRecord {
    PortRecord {
        is_guarded: false,
        groups: BTreeSet::new(),
        pairs: Vec::new(),
        device_owner: owners::INTERFACE.to_owned(),
        device_id: router.to_string(),
        ..port
    }
}
