//! Erasure coding and shard placement. Pure: no clock, I/O, randomness or dependency on other modules.
//!
//! An [`ErasureCode`] encodes a block into shards and reconstructs it from a subset. Each block belongs
//! permanently to one [placement group](group_of). A [`Map`] assigns each group's shards to disks, and
//! [`next_map`] computes an improved map after disks change. Object records name no disks, so moving data
//! rewrites no metadata.
//!
//! # Invariants
//! - No disk has two slots of a group. Neither does a node or zone, if the cluster has enough of them.
//! - Rebalancing moves at most one slot of a group at a time. The slots of a dead disk are reassigned
//!   immediately.
//! - A slot's former disk keeps its shards until the new disk has them.

mod erasure;
mod map;
mod plan;

pub(crate) use erasure::{CodeError, ErasureCode};
pub(crate) use map::{GROUPS, Group, Map, SLOTS, Slot, group_of};
pub(crate) use plan::{Member, State, next_map};
