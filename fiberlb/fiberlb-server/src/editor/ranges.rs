//! Changes the range of an address pool, and moves its load balancers.
//!
//! One commit changes the range and reserves a new address for each one that falls outside. Each load balancer
//! then moves in a commit of its own, which the API makes at once and the reconciler after an interruption.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use metadata_store::MetadataStore as _;
use uuid::Uuid;

use super::{
    AddressError, Change, EditError,
    addresses::{adopt_existing_addresses, ensure_no_overlap},
    transaction::Transaction,
};
use crate::{
    metadata::{
        addresses::{AddressPool, AddressPools, AddressRecord},
        keys::{self, Kind},
        records::BalancerRecord,
    },
    published::is_held,
    spec::{InvalidField, quoted},
    status::NodeRecords,
};

/// Keeps the record of all pools small.
const MOVES_MAX: usize = 4_096;

/// The addresses of all load balancers.
#[derive(Debug, Default)]
struct UsedAddresses {
    current: BTreeSet<IpAddr>,
    /// Includes the previous addresses.
    bound: BTreeSet<IpAddr>,
}

/// Changes a pool. `change` may check the result.
pub(super) struct ChangeAddressPool<'a> {
    pub(super) name: &'a str,
    pub(super) change: &'a (dyn Fn(&mut AddressPool) -> Result<(), EditError> + Sync),
}

impl photon_records::Change for ChangeAddressPool<'_> {
    type Made = AddressPool;
    type Error = EditError;

    async fn decide(&self, records: &mut photon_records::Transaction<'_>) -> Result<AddressPool, EditError> {
        let (version, mut pools): (_, AddressPools) =
            records.read(keys::ADDRESS_POOLS).await?.unwrap_or_default();
        let previous =
            pools.pools.remove(self.name).ok_or_else(|| AddressError::NoPool(quoted(self.name)))?;
        let mut pool = previous.clone();
        (self.change)(&mut pool)?;
        if pool.range() != previous.range() {
            // Each allocation and release rewrites the pools' record, so the scan cannot miss one.
            let used = used_addresses(records).await?;
            pool.retired = plan_moves(self.name, &previous, &pool, &used)?;
            ensure_no_overlap(&pools, &pool)?;
            let is_added = |address| pool.range().contains(&address) && !previous.contains(address);
            adopt_existing_addresses(self.name, &pool, is_added, records).await?;
            for (old, new) in pool.moves() {
                if let Some(target) = pools.public.get(&old.to_string()).cloned() {
                    pools.public.entry(new.to_string()).or_insert(target);
                }
            }
        }
        pools.pools.insert(self.name.to_owned(), pool.clone());
        records.replace(keys::ADDRESS_POOLS.to_owned(), version, &pools)?;
        Ok(pool)
    }
}

async fn used_addresses(records: &photon_records::Transaction<'_>) -> Result<UsedAddresses, EditError> {
    let prefix = keys::all(Kind::Balancer, None);
    let mut used = UsedAddresses::default();
    let mut stream = records.store().stream_under(&prefix);
    while let Some(stored) = stream.try_next().await? {
        let record: BalancerRecord = stored.decode()?;
        used.current.extend(record.address);
        used.bound.extend(record.bound_addresses());
    }
    Ok(used)
}

/// Returns the used addresses that leave the range. Each current one gets the address from which it came, or
/// the one at its offset, or else the first free one.
fn plan_moves(
    name: &str,
    previous: &AddressPool,
    pool: &AddressPool,
    used: &UsedAddresses,
) -> Result<BTreeMap<IpAddr, Option<IpAddr>>, EditError> {
    let range = pool.range();
    let leaving =
        used.bound.iter().filter(|address| previous.contains(**address) && !range.contains(*address));
    let mut retired: BTreeMap<IpAddr, Option<IpAddr>> = leaving.map(|address| (*address, None)).collect();
    if retired.len() > MOVES_MAX {
        let accepted = format!("a range that moves at most {MOVES_MAX} addresses at once");
        return Err(InvalidField::new("last_address", pool.last, accepted).into());
    }
    if !retired.is_empty() && pool.first.is_ipv4() != previous.first.is_ipv4() {
        let accepted = "an address of the pool's family, because load balancers use the pool";
        return Err(InvalidField::new("first_address", pool.first, accepted).into());
    }
    let origins: BTreeMap<IpAddr, IpAddr> = previous.moves().map(|(old, new)| (new, old)).collect();
    let mut taken = used.bound.clone();
    let mut pending = Vec::new();
    for (address, target) in retired.iter_mut().filter(|(address, _)| used.current.contains(address)) {
        let origin = origins.get(address).copied();
        *target = origin.filter(|origin| range.contains(origin) && !used.current.contains(origin));
        taken.extend(*target);
        pending.extend(target.is_none().then_some((*address, target)));
    }
    for (address, target) in &mut pending {
        let same_offset = previous.offset_of(*address).and_then(|offset| pool.address_at(offset));
        **target = same_offset.filter(|candidate| taken.insert(*candidate));
    }
    pending.retain(|(_, target)| target.is_none());
    let free: Vec<IpAddr> =
        pool.addresses().filter(|address| !taken.contains(address)).take(pending.len()).collect();
    if free.len() < pending.len() {
        return Err(
            AddressError::TooSmall { pool: name.to_owned(), missing: pending.len() - free.len() }.into()
        );
    }
    for ((_, target), address) in pending.into_iter().zip(free) {
        *target = Some(address);
    }
    Ok(retired)
}

/// Moves a load balancer whose address has left its pool's range.
#[derive(Debug)]
pub(crate) struct MoveBalancer {
    id: Uuid,
    /// Whether the old address serves until DNS caches have expired.
    keeps_previous: bool,
}

impl MoveBalancer {
    /// An address that no node holds has no clients to wait for.
    pub(crate) fn new(id: Uuid, record: &BalancerRecord, nodes: &NodeRecords) -> Self {
        Self { id, keeps_previous: record.address.is_some_and(|address| is_held(address, nodes)) }
    }
}

impl Change for MoveBalancer {
    type Output = BalancerRecord;
    const IS_MAINTENANCE: bool = true;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<BalancerRecord, EditError> {
        let (version, mut record): (_, BalancerRecord) = transaction.object(Kind::Balancer, self.id).await?;
        let pools = transaction.address_pools().await?;
        let Some(old) = record.address else { return Ok(record) };
        let Some((pool, new)) = pools.destination(old) else { return Ok(record) };
        transaction.store_address_pools(&pools)?;
        if !record.previous_addresses.contains(&Some(new)) {
            transaction.join_address(keys::address(pool, new), self.id).await?;
        }
        record.previous_addresses.retain(|address| *address != Some(new));
        if self.keeps_previous {
            record.previous_addresses.push(Some(old));
        } else {
            transaction.release_address(self.id, old).await?;
        }
        let listeners = transaction.all_listeners(self.id).await?;
        for listener in &listeners {
            let key = keys::object(Kind::Listener, transaction.project, listener.id);
            transaction.records.require_unchanged(key, listener.version);
        }
        transaction.move_ports(self.id, &listeners, Some(old), Some(new)).await?;
        record.address = Some(new);
        transaction.store_balancer(self.id, version, record.clone())?;
        Ok(record)
    }
}

impl Transaction<'_, '_> {
    /// Adds a load balancer to an allocation, which those that shared its old address may have made already.
    async fn join_address(&mut self, key: String, balancer: Uuid) -> Result<(), EditError> {
        match self.records.read::<AddressRecord>(&key).await? {
            Some((version, mut record)) => {
                record.others.insert(balancer, self.project.to_owned());
                Ok(self.records.replace(key, version, &record)?)
            }
            None => Ok(self.records.create(key, &AddressRecord::new(self.project, balancer))?),
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    use super::*;

    fn address(last: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, last])
    }

    fn pool(first: u8, last: u8) -> AddressPool {
        AddressPool::new(address(first), address(last))
    }

    fn used(current: &[u8], previous: &[u8]) -> UsedAddresses {
        UsedAddresses {
            current: current.iter().copied().map(address).collect(),
            bound: current.iter().chain(previous).copied().map(address).collect(),
        }
    }

    fn moves(entries: &[(u8, Option<u8>)]) -> BTreeMap<IpAddr, Option<IpAddr>> {
        entries.iter().map(|(old, new)| (address(*old), new.map(address))).collect()
    }

    #[test]
    fn addresses_keep_their_offset_where_possible() {
        let retired = plan_moves("lan", &pool(10, 19), &pool(50, 53), &used(&[10, 11, 19, 51], &[12]));

        assert_eq!(retired.unwrap(), moves(&[(10, Some(50)), (11, Some(52)), (12, None), (19, Some(53))]));
    }

    #[test]
    fn undone_change_returns_the_previous_addresses() {
        let previous = AddressPool { retired: moves(&[(19, Some(50))]), ..pool(50, 53) };

        let retired = plan_moves("lan", &previous, &pool(10, 19), &used(&[50], &[19]));

        assert_eq!(retired.unwrap(), moves(&[(50, Some(19))]));
    }

    #[test]
    fn moves_get_distinct_free_addresses_whenever_they_fit() {
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..500 {
            let current: Vec<u8> = (1..30).filter(|_| random.random_bool(0.3)).collect();
            let used = used(&current, &[]);
            let first = random.random_range(1..25);
            let previous = pool(10, 19);
            let pool = pool(first, first + random.random_range(0..8));
            let free: BTreeSet<IpAddr> = pool.addresses().filter(|free| !used.bound.contains(free)).collect();
            let leaving = used.current.iter().filter(|old| previous.contains(**old) && !pool.contains(**old));
            let count = leaving.count();

            let result = plan_moves("lan", &previous, &pool, &used);

            assert_eq!(result.is_ok(), count <= free.len());
            let Ok(retired) = result else { continue };
            let targets: BTreeSet<IpAddr> = retired.into_values().flatten().collect();
            assert!(targets.len() == count && targets.is_subset(&free), "{current:?} {pool:?}");
        }
    }
}
