//! Requests for space in a node's named storage pools.

use crate::Shortage;

/// The space that a placement needs in one pool of one node.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PoolDemand {
    pub(crate) pool: String,
    pub(crate) requested_gib: u64,
    pub(crate) free_gib: u64,
    pub(crate) capacity_gib: u64,
    pub(crate) problem: Option<String>,
}

impl PoolDemand {
    /// Creates a demand on a usable pool.
    pub fn new(pool: &str, requested_gib: u64, reserved_gib: u64, capacity_gib: u64) -> Self {
        let free_gib = capacity_gib.saturating_sub(reserved_gib);
        Self { pool: pool.to_owned(), requested_gib, free_gib, capacity_gib, problem: None }
    }

    /// Creates a demand that excludes the node. `problem` follows the pool's name in messages: "is full".
    pub fn unavailable(pool: &str, requested_gib: u64, problem: &str) -> Self {
        Self { problem: Some(problem.to_owned()), ..Self::new(pool, requested_gib, 0, 0) }
    }

    pub(crate) fn shortage(&self) -> Option<Shortage> {
        let is_unmet = self.problem.is_some() || self.requested_gib > self.free_gib;
        is_unmet.then_some(Shortage { wanted: self.requested_gib, free: self.free_gib })
    }
}
