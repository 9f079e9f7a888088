//! The ports that reserve external addresses for routers and floating IPs.

use std::net::IpAddr;

use ipnet::IpNet;
use prismnet_proto::v1::RouterSpec;
use uuid::Uuid;

use super::{
    EditError, Stored, addresses::AllocationContext, read::public_networks, subnets::ensure_no_overlap,
    transaction::Transaction,
};
use crate::{
    ipam,
    metadata::{
        keys::Kind,
        owners,
        records::{
            ExternalGatewayRecord, FixedAddress, NetworkRecord, PortRecord, RouterRecord, SubnetRecord,
        },
    },
    spec::{self, AddressRequest, InvalidField, name_or_id, quoted},
};

impl Transaction<'_, '_> {
    /// Resolves an external network by ID or name. An empty name selects the only one available to the
    /// project.
    pub(super) async fn external_network(
        &mut self,
        name_or_id: &str,
    ) -> Result<Stored<NetworkRecord>, EditError> {
        let id = match name_or_id {
            "" => self.sole_external_network().await?,
            name_or_id => self.resolve_id(Kind::Network, name_or_id).await?,
        };
        let network = self.network(id, |network| network.is_external).await?;
        match network.record.is_external {
            true => Ok(network),
            false => {
                Err(InvalidField::new("external_network", quoted(name_or_id), "a network that is external")
                    .into())
            }
        }
    }

    async fn sole_external_network(&self) -> Result<Uuid, EditError> {
        let mut networks = public_networks(self.records.store()).await?;
        networks.retain(|network| network.record.is_external);
        networks.retain(|network| network.project == self.project || network.record.admits(self.project));
        let accepted = match &networks[..] {
            [only] => return Ok(only.id),
            [] => "an external network; there is none yet, and operators create them".to_owned(),
            candidates => {
                let names = candidates.iter().map(|network| name_or_id(&network.record.name, network.id));
                format!("one of {}", names.collect::<Vec<_>>().join(", "))
            }
        };
        Err(InvalidField::new("external_network", "nothing", accepted).into())
    }

    /// Creates a port in an external network for a router or floating IP, with the requested address or a
    /// free one.
    pub(super) async fn add_external_port(
        &mut self,
        network: &Stored<NetworkRecord>,
        (owner, device): (&str, Uuid),
        requested: Option<IpAddr>,
    ) -> Result<(Uuid, IpAddr), EditError> {
        let subnets = self.subnets_of(network).await?;
        self.ensure_may_choose_address(&network.record, requested)?;
        let mut port = spec::new_port(network.id, ipam::port_mac(rand::random()), false);
        let context =
            AllocationContext { subnets: &subnets, mac: port.mac, current: &[], may_be_gateway: false };
        let fixed_ip =
            self.allocate(AddressRequest { subnet: None, address: requested }, context, &[]).await?;
        port.addresses = vec![fixed_ip];
        port.device_owner = owner.to_owned();
        port.device_id = device.to_string();
        port.stamp = self.stamp();
        self.guard(Kind::Network, network);
        self.guard_subnets(&subnets, &port.addresses);
        let id = Uuid::now_v7();
        self.add_port(id, &port).await?;
        Ok((id, fixed_ip.address))
    }

    /// Deletes a port that belongs to a router or floating IP.
    pub(super) async fn remove_managed_port(&mut self, port: Uuid) -> Result<(), EditError> {
        let (version, record): (_, PortRecord) = self.object(Kind::Port, port).await?;
        self.remove_port(port, (version, &record)).await
    }

    /// Sets, changes or clears a router's external gateway according to `spec`.
    pub(super) async fn set_external_gateway(
        &mut self,
        router: Uuid,
        spec: &RouterSpec,
        record: &mut RouterRecord,
    ) -> Result<(), EditError> {
        let requested = spec::parse_optional_address(
            "external_address",
            spec.external_address.as_deref().unwrap_or_default(),
        )?;
        let before = record.outside.take();
        let network = match (spec.external_network.as_deref(), &before) {
            (None, Some(before)) => Some(self.external_network(&before.network.to_string()).await?),
            (None | Some(""), _) => None,
            (Some(name_or_id), _) => Some(self.external_network(name_or_id).await?),
        };
        let Some(network) = network else {
            let accepted = "nothing without external_network";
            if let Some(address) = requested {
                return Err(InvalidField::new("external_address", address, accepted).into());
            }
            if spec.snat == Some(false) {
                return Err(InvalidField::new("snat", false, accepted).into());
            }
            return match before {
                Some(before) => self.remove_external_gateway(router, &before).await,
                None => Ok(()),
            };
        };
        let snat = spec.snat.unwrap_or_else(|| before.as_ref().is_none_or(|before| before.translates));
        self.may_share_node_address =
            requested.is_some() && self.author.is_operator && self.hosts().await?.len() == 1;
        let retained = before.as_ref().filter(|before| before.network == network.id);
        let (port, address) = match (retained, &before) {
            (Some(retained), _) => {
                let address = self
                    .change_external_address(retained, &network, requested)
                    .await
                    .map_err(external_address_error)?;
                (retained.port, address)
            }
            (None, before) => {
                if let Some(before) = before {
                    self.remove_external_gateway(router, before).await?;
                }
                self.ensure_no_external_overlap(&network, record).await?;
                self.add_external_port(&network, (owners::GATEWAY, router), requested)
                    .await
                    .map_err(external_address_error)?
            }
        };
        self.may_share_node_address = false;
        // An operator approves routing of the connected subnets only by setting the external network or SNAT
        // explicitly.
        let routed = match self.author.is_operator && (spec.snat.is_some() || spec.external_network.is_some())
        {
            true => record.interfaces.keys().copied().collect(),
            false => retained
                .filter(|retained| retained.translates == snat)
                .map(|retained| retained.routed.clone())
                .unwrap_or_default(),
        };
        record.outside =
            Some(ExternalGatewayRecord { network: network.id, port, address, translates: snat, routed });
        Ok(())
    }

    /// Changes a router's address within the same external network, if a different one is requested.
    async fn change_external_address(
        &mut self,
        current: &ExternalGatewayRecord,
        network: &Stored<NetworkRecord>,
        requested: Option<IpAddr>,
    ) -> Result<IpAddr, EditError> {
        if requested.is_none_or(|requested| requested == current.address) {
            return Ok(current.address);
        }
        self.ensure_may_choose_address(&network.record, requested)?;
        let (version, before): (_, PortRecord) = self.object(Kind::Port, current.port).await?;
        let subnets = self.subnets_of(network).await?;
        let context = AllocationContext {
            subnets: &subnets,
            mac: before.mac,
            current: &before.addresses,
            may_be_gateway: false,
        };
        let fixed_ip: FixedAddress =
            self.allocate(AddressRequest { subnet: None, address: requested }, context, &[]).await?;
        let after =
            PortRecord { addresses: vec![fixed_ip], stamp: self.restamp(&before.stamp), ..before.clone() };
        self.guard_subnets(&subnets, &after.addresses);
        self.change_port(current.port, (version, &before), &after).await?;
        Ok(fixed_ip.address)
    }

    /// Removes a router's external gateway. Fails if a floating IP uses the router.
    pub(super) async fn remove_external_gateway(
        &mut self,
        router: Uuid,
        gateway: &ExternalGatewayRecord,
    ) -> Result<(), EditError> {
        self.ensure_unused_by(Kind::Router, router, Kind::FloatingIp).await?;
        self.remove_managed_port(gateway.port).await
    }

    /// Fails if an external network overlaps a subnet that the router connects.
    async fn ensure_no_external_overlap(
        &mut self,
        network: &Stored<NetworkRecord>,
        record: &RouterRecord,
    ) -> Result<(), EditError> {
        let connected = self.connected_cidrs(record).await?;
        let subnets = self.subnets_of(network).await?;
        subnets.iter().try_for_each(|subnet| ensure_no_overlap(subnet.record.cidr, &connected))
    }

    /// Returns the CIDRs of all of a router's subnets, internal and external.
    pub(super) async fn connected_cidrs(&mut self, record: &RouterRecord) -> Result<Vec<IpNet>, EditError> {
        let mut cidrs = Vec::new();
        for subnet in record.interfaces.keys() {
            let (_, SubnetRecord { cidr, .. }) = self.object(Kind::Subnet, *subnet).await?;
            cidrs.push(cidr);
        }
        if let Some(gateway) = &record.outside {
            let network = self.network(gateway.network, |network| network.is_external).await?;
            cidrs.extend(self.subnets_of(&network).await?.iter().map(|subnet| subnet.record.cidr));
        }
        Ok(cidrs)
    }
}

/// Attributes a port's address error to the router's `external_address` field.
fn external_address_error(error: EditError) -> EditError {
    match error {
        EditError::Invalid(invalid) => invalid.with_field("external_address").into(),
        other => other,
    }
}
