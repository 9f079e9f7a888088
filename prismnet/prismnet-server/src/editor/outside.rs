//! The ports that reserve external addresses for routers and floating IPs.

use std::net::IpAddr;

use ipnet::IpNet;
use prismnet_proto::v1::RouterSpec;
use uuid::Uuid;

use super::{
    EditError, Stored, addresses::Offer, read::open_networks, subnets::ensure_apart, transaction::Transaction,
};
use crate::{
    ipam,
    metadata::{
        keys::Kind,
        owners,
        records::{AddressOfPort, NetworkRecord, OutsideRecord, PortRecord, RouterRecord, SubnetRecord},
    },
    spec::{self, AddressRequest, Invalid, called, quoted},
};

impl Transaction<'_, '_> {
    /// An external network that is given by id or name. An empty name stands for the only one that there is.
    pub(super) async fn external(&mut self, named: &str) -> Result<Stored<NetworkRecord>, EditError> {
        let id = match named {
            "" => self.only_external().await?,
            named => self.id(Kind::Network, named).await?,
        };
        let network = self.network(id, |network| network.is_external).await?;
        match network.record.is_external {
            true => Ok(network),
            false => {
                Err(Invalid::new("external_network", quoted(named), "a network that is external").into())
            }
        }
    }

    async fn only_external(&self) -> Result<Uuid, EditError> {
        let mut networks = open_networks(self.records.store()).await?;
        networks.retain(|network| network.record.is_external);
        networks.retain(|network| network.project == self.project || network.record.admits(self.project));
        let accepted = match &networks[..] {
            [only] => return Ok(only.id),
            [] => "an external network; there is none yet, and operators create them".to_owned(),
            several => {
                let names = several.iter().map(|network| called(&network.record.name, network.id));
                format!("one of {}", names.collect::<Vec<_>>().join(", "))
            }
        };
        Err(Invalid::new("external_network", "nothing", accepted).into())
    }

    /// Makes a port in an external network for a router or a floating IP, with the address that is wanted, or one that is free.
    pub(super) async fn enter(
        &mut self,
        network: &Stored<NetworkRecord>,
        (owner, device): (&str, Uuid),
        wanted: Option<IpAddr>,
    ) -> Result<(Uuid, IpAddr), EditError> {
        let subnets = self.subnets_of(network).await?;
        self.ensure_may_choose(&network.record, wanted)?;
        let mut port = spec::new_port(network.id, ipam::mac(rand::random()), false);
        let offer = Offer { subnets: &subnets, mac: port.mac, before: &[], may_be_gateway: false };
        let own = self.grant(AddressRequest { subnet: None, address: wanted }, offer, &[]).await?;
        port.addresses = vec![own];
        port.device_owner = owner.to_owned();
        port.device_id = device.to_string();
        port.stamp = self.stamp();
        self.keep(Kind::Network, network);
        self.keep_subnets(&subnets, &port.addresses);
        let id = Uuid::now_v7();
        self.add_port(id, &port).await?;
        Ok((id, own.address))
    }

    /// Takes away such a port.
    pub(super) async fn leave(&mut self, port: Uuid) -> Result<(), EditError> {
        let (version, record): (_, PortRecord) = self.object(Kind::Port, port).await?;
        self.remove_port(port, (version, &record)).await
    }

    /// Notes where a router leads outside after the change.
    pub(super) async fn lead_outside(
        &mut self,
        router: Uuid,
        spec: &RouterSpec,
        record: &mut RouterRecord,
    ) -> Result<(), EditError> {
        let wanted =
            spec::given_address("external_address", spec.external_address.as_deref().unwrap_or_default())?;
        let before = record.outside.take();
        let network = match (spec.external_network.as_deref(), &before) {
            (None, Some(before)) => Some(self.external(&before.network.to_string()).await?),
            (None | Some(""), _) => None,
            (Some(named), _) => Some(self.external(named).await?),
        };
        let Some(network) = network else {
            let accepted = "nothing without external_network";
            if let Some(address) = wanted {
                return Err(Invalid::new("external_address", address, accepted).into());
            }
            if spec.snat == Some(false) {
                return Err(Invalid::new("snat", false, accepted).into());
            }
            return match before {
                Some(before) => self.close_outside(router, &before).await,
                None => Ok(()),
            };
        };
        let translates = spec.snat.unwrap_or_else(|| before.as_ref().is_none_or(|before| before.translates));
        self.may_share_node_address =
            wanted.is_some() && self.author.is_operator && self.hosts().await?.len() == 1;
        let stays = before.as_ref().filter(|before| before.network == network.id);
        let (port, address) = match (stays, &before) {
            (Some(stays), _) => {
                (stays.port, self.move_outside(stays, &network, wanted).await.map_err(of_router)?)
            }
            (None, before) => {
                if let Some(before) = before {
                    self.close_outside(router, before).await?;
                }
                self.ensure_apart_from(&network, record).await?;
                self.enter(&network, (owners::GATEWAY, router), wanted).await.map_err(of_router)?
            }
        };
        self.may_share_node_address = false;
        // Only who names the external network or NAT has looked at what is routed.
        let routed = match self.author.is_operator && (spec.snat.is_some() || spec.external_network.is_some())
        {
            true => record.interfaces.keys().copied().collect(),
            false => stays
                .filter(|stays| stays.translates == translates)
                .map(|stays| stays.routed.clone())
                .unwrap_or_default(),
        };
        record.outside = Some(OutsideRecord { network: network.id, port, address, translates, routed });
        Ok(())
    }

    /// Gives a router another address in the same external network, if another one is wanted.
    async fn move_outside(
        &mut self,
        now: &OutsideRecord,
        network: &Stored<NetworkRecord>,
        wanted: Option<IpAddr>,
    ) -> Result<IpAddr, EditError> {
        if wanted.is_none_or(|wanted| wanted == now.address) {
            return Ok(now.address);
        }
        self.ensure_may_choose(&network.record, wanted)?;
        let (version, before): (_, PortRecord) = self.object(Kind::Port, now.port).await?;
        let subnets = self.subnets_of(network).await?;
        let offer =
            Offer { subnets: &subnets, mac: before.mac, before: &before.addresses, may_be_gateway: false };
        let own: AddressOfPort =
            self.grant(AddressRequest { subnet: None, address: wanted }, offer, &[]).await?;
        let after = PortRecord { addresses: vec![own], stamp: self.restamp(&before.stamp), ..before.clone() };
        self.keep_subnets(&subnets, &after.addresses);
        self.change_port(now.port, (version, &before), &after).await?;
        Ok(own.address)
    }

    /// Takes a router out of its external network, which no floating IP may need.
    pub(super) async fn close_outside(
        &mut self,
        router: Uuid,
        outside: &OutsideRecord,
    ) -> Result<(), EditError> {
        self.ensure_unused_by(Kind::Router, router, Kind::FloatingIp).await?;
        self.leave(outside.port).await
    }

    /// Makes sure that an external network has no addresses in common with what a router connects.
    async fn ensure_apart_from(
        &mut self,
        network: &Stored<NetworkRecord>,
        record: &RouterRecord,
    ) -> Result<(), EditError> {
        let connected = self.connected(record).await?;
        let subnets = self.subnets_of(network).await?;
        subnets.iter().try_for_each(|subnet| ensure_apart(subnet.record.cidr, &connected))
    }

    /// The addresses of all subnets that a router connects, inside and outside.
    pub(super) async fn connected(&mut self, record: &RouterRecord) -> Result<Vec<IpNet>, EditError> {
        let mut cidrs = Vec::new();
        for subnet in record.interfaces.keys() {
            let (_, SubnetRecord { cidr, .. }) = self.object(Kind::Subnet, *subnet).await?;
            cidrs.push(cidr);
        }
        if let Some(outside) = &record.outside {
            let network = self.network(outside.network, |network| network.is_external).await?;
            cidrs.extend(self.subnets_of(&network).await?.iter().map(|subnet| subnet.record.cidr));
        }
        Ok(cidrs)
    }
}

/// What is an address of a port to everybody else is the router's external one.
fn of_router(error: EditError) -> EditError {
    match error {
        EditError::Invalid(invalid) => invalid.called("external_address").into(),
        other => other,
    }
}
