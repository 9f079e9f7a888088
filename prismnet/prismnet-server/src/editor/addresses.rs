//! Assigns addresses to ports.
//!
//! Whose an address is, a key decides that the commit creates. So this only has to choose one that is likely to be free, and to tell whoever
//! asks for one that is not.

use std::{collections::BTreeSet, net::IpAddr};

use photon_records::read;
use prismnet_fabric::Mac;
use prismnet_proto::v1::FixedIpSpecs;
use uuid::Uuid;

use super::{EditError, Stored, read::keyed, transaction::Transaction};
use crate::{
    ipam,
    metadata::{
        ServiceStore,
        keys::{self, Kind},
        records::{AddressOfPort, OwnerRecord, SubnetRecord},
    },
    spec::{self, AddressRequest, Invalid},
};

/// What a port may have addresses of.
#[derive(Debug, Clone, Copy)]
pub(super) struct Offer<'a> {
    /// Those of its network.
    pub(super) subnets: &'a [Stored<SubnetRecord>],
    pub(super) mac: Mac,
    /// What it has already.
    pub(super) before: &'a [AddressOfPort],
    /// It may have a gateway's address, and then gets what is for others.
    pub(super) may_be_gateway: bool,
}

impl Transaction<'_, '_> {
    /// The subnets stay of which a port has addresses now.
    pub(super) fn keep_subnets(&mut self, subnets: &[Stored<SubnetRecord>], addresses: &[AddressOfPort]) {
        let is_used = |subnet: &&Stored<SubnetRecord>| addresses.iter().any(|own| own.subnet == subnet.id);
        subnets.iter().filter(is_used).for_each(|subnet| self.keep(Kind::Subnet, subnet));
    }

    /// The addresses that are asked for.
    pub(super) async fn wished(
        &self,
        wanted: &FixedIpSpecs,
        offer: Offer<'_>,
    ) -> Result<Vec<AddressOfPort>, EditError> {
        let wishes = spec::wishes(wanted)?;
        // What is asked for by itself is not given for another wish.
        let mut taken: Vec<IpAddr> = wishes.iter().filter_map(|wish| wish.address).collect();
        let mut addresses = Vec::new();
        for (index, wish) in wishes.into_iter().enumerate() {
            let granted = self.grant(wish, offer, &taken).await;
            let granted = granted.map_err(|error| error.within("fixed_ips", index))?;
            taken.push(granted.address);
            addresses.push(granted);
        }
        Ok(addresses)
    }

    /// For a new port of which nothing is said: one of each family, and those that its guest makes itself, of each subnet where guests do.
    pub(super) async fn usual_addresses(&self, offer: Offer<'_>) -> Result<Vec<AddressOfPort>, EditError> {
        let is_made = |subnet: &&Stored<SubnetRecord>| ipam::self_made(&subnet.record, offer.mac).is_some();
        let (made, told): (Vec<_>, Vec<_>) = offer.subnets.iter().partition(is_made);
        let (ipv4, ipv6): (Vec<_>, Vec<_>) = told.into_iter().partition(|subnet| is_of(subnet, true));
        let mut choices = vec![ipv4, ipv6];
        choices.extend(made.into_iter().map(|subnet| vec![subnet]));
        choices.retain(|subnets| !subnets.is_empty());
        let mut addresses = Vec::new();
        for subnets in &choices {
            addresses.push(self.any(subnets, offer.mac, &[]).await?);
        }
        Ok(addresses)
    }

    /// What the port has, but for addresses that the guest makes of its MAC address, which may be another one now.
    pub(super) async fn remade(&self, offer: Offer<'_>) -> Result<Vec<AddressOfPort>, EditError> {
        let mut addresses = Vec::new();
        for own in offer.before {
            let subnet = offer.subnets.iter().find(|subnet| subnet.id == own.subnet);
            let made = subnet.and_then(|subnet| ipam::self_made(&subnet.record, offer.mac));
            let after = AddressOfPort { address: made.unwrap_or(own.address), ..*own };
            self.ensure_free(after, offer.before).await?;
            addresses.push(after);
        }
        Ok(addresses)
    }

    /// The address that is wished for, or one that the port has, or a free one. `taken` is spoken for by the rest of the request.
    pub(super) async fn grant(
        &self,
        wish: AddressRequest<'_>,
        offer: Offer<'_>,
        taken: &[IpAddr],
    ) -> Result<AddressOfPort, EditError> {
        let mut subnets: Vec<&Stored<SubnetRecord>> = offer.subnets.iter().collect();
        if let Some(named) = wish.subnet {
            let id = named.parse::<Uuid>().ok();
            subnets.retain(|subnet| id.map_or(subnet.record.name == named, |id| subnet.id == id));
            if subnets.is_empty() {
                return Err(EditError::Missing { kind: Kind::Subnet, named: named.to_owned() });
            }
        }
        let Some(address) = wish.address else {
            let is_kept = |own: &&AddressOfPort| {
                let subnet = subnets.iter().find(|subnet| subnet.id == own.subnet);
                let may_stay = subnet.is_some_and(|subnet| {
                    ipam::self_made(&subnet.record, offer.mac).is_none_or(|made| made == own.address)
                });
                may_stay && !taken.contains(&own.address)
            };
            let kept = offer.before.iter().find(is_kept);
            return match kept {
                Some(kept) => Ok(*kept),
                None => self.any(&subnets, offer.mac, taken).await,
            };
        };
        let Some(subnet) = subnets.iter().find(|subnet| subnet.record.cidr.contains(&address)) else {
            let cidrs = subnets.iter().map(|subnet| subnet.record.cidr.to_string()).collect::<Vec<_>>();
            return Err(Invalid::new("address", address, format!("one of {}", cidrs.join(", "))).into());
        };
        ensure_fits(&subnet.record, address, offer)?;
        if offer.before.iter().all(|own| own.address != address)
            && self.reserved_in(subnet).await?.contains(&address)
        {
            return Err(Invalid::new(
                "address",
                address,
                "another address; a node of the cloud has this one",
            )
            .into());
        }
        let granted = AddressOfPort { subnet: subnet.id, address };
        self.ensure_free(granted, offer.before).await?;
        Ok(granted)
    }

    /// A free address of one of these subnets, if possible of IPv4.
    async fn any(
        &self,
        subnets: &[&Stored<SubnetRecord>],
        mac: Mac,
        taken: &[IpAddr],
    ) -> Result<AddressOfPort, EditError> {
        let mut subnets = subnets.to_vec();
        subnets.sort_by_key(|subnet| !is_of(subnet, true));
        let mut full = None;
        for subnet in subnets {
            if let Some(address) = self.free(subnet, mac, taken).await? {
                return Ok(AddressOfPort { subnet: subnet.id, address });
            }
            full = Some(subnet.record.cidr);
        }
        let without = || Invalid::new("address", "any", "none, as the network has no subnet");
        Err(full.map_or_else(|| without().into(), |subnet| EditError::NoneLeft { subnet }))
    }

    /// A free address of a subnet, if there is one.
    async fn free(
        &self,
        subnet: &Stored<SubnetRecord>,
        mac: Mac,
        taken: &[IpAddr],
    ) -> Result<Option<IpAddr>, EditError> {
        let (id, record, store) = (subnet.id, &subnet.record, self.records.store());
        let of_nodes = self.reserved_in(subnet).await?;
        let is_reserved = |address: IpAddr| {
            record.gateway == Some(address) || of_nodes.contains(&address) || taken.contains(&address)
        };
        if let Some(address) = ipam::self_made(record, mac) {
            // Only who has the same MAC address has it, and the commit finds that out.
            return Ok(Some(address).filter(|address| !is_reserved(*address)));
        }
        if let Some(address) = self.known.free(id, &record.ranges, is_reserved)
            // Whether somebody has it all the same, the commit finds out.
            && (self.records.is_first()
                || read::<OwnerRecord>(store, &keys::address(id, address)).await?.is_none())
        {
            return Ok(Some(address));
        }
        // What is known here may be old. Nobody is told that a subnet is full before the store itself says so.
        let given = given(store, id).await?;
        let is_taken = |address: IpAddr| is_reserved(address) || given.contains(&address);
        Ok(ipam::free(&record.ranges, rand::random(), is_taken))
    }

    /// Refuses an address that somebody else has.
    pub(super) async fn ensure_free(
        &self,
        wanted: AddressOfPort,
        own: &[AddressOfPort],
    ) -> Result<(), EditError> {
        let AddressOfPort { subnet, address } = wanted;
        if own.contains(&wanted) {
            return Ok(());
        }
        match read::<OwnerRecord>(self.records.store(), &keys::address(subnet, address)).await? {
            Some(_other) => Err(EditError::AddressTaken { address }),
            None => Ok(()),
        }
    }
}

fn is_of(subnet: &Stored<SubnetRecord>, is_ipv4: bool) -> bool {
    subnet.record.cidr.addr().is_ipv4() == is_ipv4
}

/// Refuses an address that the guest could not have.
fn ensure_fits(subnet: &SubnetRecord, address: IpAddr, offer: Offer<'_>) -> Result<(), Invalid> {
    let (first, last) = ipam::usable(subnet.cidr);
    if !(first..=last).contains(&address) {
        return Err(Invalid::new("address", address, format!("{first} to {last}")));
    }
    if subnet.gateway == Some(address) && !offer.may_be_gateway {
        let accepted = "another address: this is the gateway's, and the network is not the project's own";
        return Err(Invalid::new("address", address, accepted));
    }
    match ipam::self_made(subnet, offer.mac) {
        Some(made) if made != address => {
            Err(Invalid::new("address", address, format!("{made}, which guests derive from the MAC address")))
        }
        _ => Ok(()),
    }
}

/// The addresses of a subnet that ports have.
async fn given(store: &ServiceStore, subnet: Uuid) -> Result<BTreeSet<IpAddr>, EditError> {
    Ok(keyed(store, &keys::addresses(subnet), keys::address_of).await?.into_iter().collect())
}
