//! Storage pools as the scheduler sees them.

use std::collections::BTreeMap;

use plasmavmc_placement::PoolDemand;
use uuid::Uuid;

use crate::metadata::records::{HostRecord, PoolRecord, ReservedRecord};

/// The only problem of a pool that leaves its volumes readable.
pub(crate) const POOL_FULL: &str = "is full";

/// Sums a node's reservations in GiB, by named pool.
pub(crate) fn reserved_by_pool(record: &ReservedRecord) -> BTreeMap<String, u64> {
    let mut sums = BTreeMap::new();
    for (volume, pool) in &record.pools {
        *sums.entry(pool.clone()).or_default() += size_gib(record, volume);
    }
    sums
}

/// Returns the additional pool space that a node needs for the volumes in `requested`.
pub(crate) fn pool_demands(
    host: &HostRecord,
    reserved: &ReservedRecord,
    requested: &ReservedRecord,
) -> Vec<PoolDemand> {
    let mut additional_gib = BTreeMap::<&str, u64>::new();
    for (volume, pool) in &requested.pools {
        let increase = size_gib(requested, volume).saturating_sub(size_gib(reserved, volume));
        *additional_gib.entry(pool).or_default() += increase;
    }
    let reserved_gib = reserved_by_pool(reserved);
    let demand = |(name, requested_gib): (&str, u64)| match host.pools.get(name) {
        None => PoolDemand::unavailable(name, requested_gib, "is not configured"),
        Some(PoolRecord { problem: Some(problem), .. }) => {
            PoolDemand::unavailable(name, requested_gib, problem)
        }
        Some(pool) => {
            let reserved_gib = reserved_gib.get(name).copied().unwrap_or(0);
            PoolDemand::new(name, requested_gib, reserved_gib, pool.capacity_gib)
        }
    };
    additional_gib.into_iter().map(demand).collect()
}

fn size_gib(record: &ReservedRecord, volume: &Uuid) -> u64 {
    record.volumes.get(volume).copied().unwrap_or(0)
}
