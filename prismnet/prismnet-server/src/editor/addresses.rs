//! Assigns addresses to ports.
//!
//! The commit claims an address by creating its key, which guarantees uniqueness. This module only picks an
//! address that is probably free, and reports a requested one that is taken.

use std::{collections::BTreeSet, net::IpAddr};

use photon_records::read;
use prismnet_fabric::Mac;
use prismnet_proto::v1::FixedIpSpecs;
use uuid::Uuid;

use super::{EditError, Stored, read::parse_keys, transaction::Transaction};
use crate::{
    ipam,
    metadata::{
        ServiceStore,
        keys::{self, Kind},
        records::{FixedAddress, OwnerRecord, SubnetRecord},
    },
    spec::{self, AddressRequest, InvalidField},
};

/// The inputs for allocating one port's addresses.
#[derive(Debug, Clone, Copy)]
pub(super) struct AllocationContext<'a> {
    /// The subnets of the port's network.
    pub(super) subnets: &'a [Stored<SubnetRecord>],
    pub(super) mac: Mac,
    /// The port's addresses before the change.
    pub(super) current: &'a [FixedAddress],
    /// Whether the port may take a gateway address, and with it the subnet's routed traffic.
    pub(super) may_be_gateway: bool,
}

impl Transaction<'_, '_> {
    /// Makes the commit conditional on the subnets of `addresses` being unchanged.
    pub(super) fn guard_subnets(&mut self, subnets: &[Stored<SubnetRecord>], addresses: &[FixedAddress]) {
        let is_used =
            |subnet: &&Stored<SubnetRecord>| addresses.iter().any(|fixed_ip| fixed_ip.subnet == subnet.id);
        subnets.iter().filter(is_used).for_each(|subnet| self.guard(Kind::Subnet, subnet));
    }

    /// Allocates the addresses in a request's `fixed_ips`.
    pub(super) async fn allocate_requested(
        &self,
        requested: &FixedIpSpecs,
        context: AllocationContext<'_>,
    ) -> Result<Vec<FixedAddress>, EditError> {
        let requests = spec::address_requests(requested)?;
        // Reserve explicit addresses first, so that no other entry of the request gets them.
        let mut taken: Vec<IpAddr> = requests.iter().filter_map(|request| request.address).collect();
        let mut addresses = Vec::new();
        for (index, request) in requests.into_iter().enumerate() {
            let allocation = self.allocate(request, context, &taken).await;
            let allocation = allocation.map_err(|error| error.within("fixed_ips", index))?;
            taken.push(allocation.address);
            addresses.push(allocation);
        }
        Ok(addresses)
    }

    /// Allocates addresses for a new port without `fixed_ips`: one per family, plus one in each SLAAC subnet.
    pub(super) async fn allocate_defaults(
        &self,
        context: AllocationContext<'_>,
    ) -> Result<Vec<FixedAddress>, EditError> {
        let is_slaac =
            |subnet: &&Stored<SubnetRecord>| ipam::slaac_address(&subnet.record, context.mac).is_some();
        let (slaac, managed): (Vec<_>, Vec<_>) = context.subnets.iter().partition(is_slaac);
        let (ipv4, ipv6): (Vec<_>, Vec<_>) = managed.into_iter().partition(|subnet| has_family(subnet, true));
        let mut choices = vec![ipv4, ipv6];
        choices.extend(slaac.into_iter().map(|subnet| vec![subnet]));
        choices.retain(|subnets| !subnets.is_empty());
        let mut addresses = Vec::new();
        for subnets in &choices {
            addresses.push(self.allocate_any(subnets, context.mac, &[]).await?);
        }
        Ok(addresses)
    }

    /// Returns the port's current addresses, with the SLAAC ones derived again from its possibly changed MAC
    /// address.
    pub(super) async fn rederive_slaac_addresses(
        &self,
        context: AllocationContext<'_>,
    ) -> Result<Vec<FixedAddress>, EditError> {
        let mut addresses = Vec::new();
        for fixed_ip in context.current {
            let subnet = context.subnets.iter().find(|subnet| subnet.id == fixed_ip.subnet);
            let slaac_address = subnet.and_then(|subnet| ipam::slaac_address(&subnet.record, context.mac));
            let after = FixedAddress { address: slaac_address.unwrap_or(fixed_ip.address), ..*fixed_ip };
            self.ensure_free(after, context.current).await?;
            addresses.push(after);
        }
        Ok(addresses)
    }

    /// Allocates the requested address. If the request has none, reuses a current address or picks a free
    /// one. `taken` lists the addresses used by the rest of the request.
    pub(super) async fn allocate(
        &self,
        request: AddressRequest<'_>,
        context: AllocationContext<'_>,
        taken: &[IpAddr],
    ) -> Result<FixedAddress, EditError> {
        let mut subnets: Vec<&Stored<SubnetRecord>> = context.subnets.iter().collect();
        if let Some(name_or_id) = request.subnet {
            let id = name_or_id.parse::<Uuid>().ok();
            subnets.retain(|subnet| id.map_or(subnet.record.name == name_or_id, |id| subnet.id == id));
            if subnets.is_empty() {
                return Err(EditError::Missing { kind: Kind::Subnet, name_or_id: name_or_id.to_owned() });
            }
        }
        let Some(address) = request.address else {
            let is_reusable = |fixed_ip: &&FixedAddress| {
                let subnet = subnets.iter().find(|subnet| subnet.id == fixed_ip.subnet);
                let is_valid = subnet.is_some_and(|subnet| {
                    ipam::slaac_address(&subnet.record, context.mac)
                        .is_none_or(|slaac_address| slaac_address == fixed_ip.address)
                });
                is_valid && !taken.contains(&fixed_ip.address)
            };
            let reusable = context.current.iter().find(is_reusable);
            return match reusable {
                Some(reusable) => Ok(*reusable),
                None => self.allocate_any(&subnets, context.mac, taken).await,
            };
        };
        let Some(subnet) = subnets.iter().find(|subnet| subnet.record.cidr.contains(&address)) else {
            let cidrs = subnets.iter().map(|subnet| subnet.record.cidr.to_string()).collect::<Vec<_>>();
            return Err(InvalidField::new("address", address, format!("one of {}", cidrs.join(", "))).into());
        };
        ensure_assignable(&subnet.record, address, context)?;
        if context.current.iter().all(|fixed_ip| fixed_ip.address != address)
            && self.reserved_addresses(subnet).await?.contains(&address)
        {
            let accepted = "another address; a node of the cloud has this one";
            return Err(InvalidField::new("address", address, accepted).into());
        }
        let allocation = FixedAddress { subnet: subnet.id, address };
        self.ensure_free(allocation, context.current).await?;
        Ok(allocation)
    }

    /// Picks a free address from one of `subnets`, preferring IPv4.
    async fn allocate_any(
        &self,
        subnets: &[&Stored<SubnetRecord>],
        mac: Mac,
        taken: &[IpAddr],
    ) -> Result<FixedAddress, EditError> {
        let mut subnets = subnets.to_vec();
        subnets.sort_by_key(|subnet| !has_family(subnet, true));
        let mut exhausted = None;
        for subnet in subnets {
            if let Some(address) = self.find_free_address(subnet, mac, taken).await? {
                return Ok(FixedAddress { subnet: subnet.id, address });
            }
            exhausted = Some(subnet.record.cidr);
        }
        let no_subnet = || InvalidField::new("address", "any", "none, as the network has no subnet");
        Err(exhausted.map_or_else(|| no_subnet().into(), |subnet| EditError::SubnetExhausted { subnet }))
    }

    /// Picks a free address in a subnet, or returns `None` if it is full.
    async fn find_free_address(
        &self,
        subnet: &Stored<SubnetRecord>,
        mac: Mac,
        taken: &[IpAddr],
    ) -> Result<Option<IpAddr>, EditError> {
        let id = subnet.id;
        let record = &subnet.record;
        let store = self.records.store();
        let node_addresses = self.reserved_addresses(subnet).await?;
        let is_reserved = |address: IpAddr| {
            record.gateway == Some(address) || node_addresses.contains(&address) || taken.contains(&address)
        };
        if let Some(address) = ipam::slaac_address(record, mac) {
            // Only a port with the same MAC address could have this address, and the commit detects that.
            return Ok(Some(address).filter(|address| !is_reserved(*address)));
        }
        if let Some(address) = self.address_cache.pick_free(id, &record.ranges, is_reserved)
            // The first attempt trusts the cache, because the commit detects a collision.
            && (self.records.is_first()
                || read::<OwnerRecord>(store, &keys::address(id, address)).await?.is_none())
        {
            return Ok(Some(address));
        }
        // The cache may be stale, so read the store before reporting the subnet as full.
        let allocated = allocated_addresses(store, id).await?;
        let is_taken = |address: IpAddr| is_reserved(address) || allocated.contains(&address);
        Ok(ipam::find_free(&record.ranges, rand::random(), is_taken))
    }

    /// Fails if another port has the address.
    pub(super) async fn ensure_free(
        &self,
        requested: FixedAddress,
        current: &[FixedAddress],
    ) -> Result<(), EditError> {
        let FixedAddress { subnet, address } = requested;
        if current.contains(&requested) {
            return Ok(());
        }
        match read::<OwnerRecord>(self.records.store(), &keys::address(subnet, address)).await? {
            Some(_other) => Err(EditError::AddressTaken { address }),
            None => Ok(()),
        }
    }
}

fn has_family(subnet: &Stored<SubnetRecord>, is_ipv4: bool) -> bool {
    subnet.record.cidr.addr().is_ipv4() == is_ipv4
}

/// Rejects an address that is unusable in the subnet, is a gateway that the port may not take, or differs
/// from the SLAAC address.
fn ensure_assignable(
    subnet: &SubnetRecord,
    address: IpAddr,
    context: AllocationContext<'_>,
) -> Result<(), InvalidField> {
    let (first, last) = ipam::usable_range(subnet.cidr);
    if !(first..=last).contains(&address) {
        return Err(InvalidField::new("address", address, format!("{first} to {last}")));
    }
    if subnet.gateway == Some(address) && !context.may_be_gateway {
        let accepted = "another address: this is the gateway's, and the network is not the project's own";
        return Err(InvalidField::new("address", address, accepted));
    }
    match ipam::slaac_address(subnet, context.mac) {
        Some(slaac_address) if slaac_address != address => Err(InvalidField::new(
            "address",
            address,
            format!("{slaac_address}, which guests derive from the MAC address"),
        )),
        _ => Ok(()),
    }
}

async fn allocated_addresses(store: &ServiceStore, subnet: Uuid) -> Result<BTreeSet<IpAddr>, EditError> {
    Ok(parse_keys(store, &keys::addresses(subnet), keys::parse_address).await?.into_iter().collect())
}
