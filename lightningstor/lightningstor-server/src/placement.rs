//! Erasure coding and shard placement. Pure: no clock, I/O, randomness or dependency on other modules.
//!
//! A [`ErasureCode`] makes shards of a block, and the block of some of them. Blocks are in [groups](group_of), for good. A [`Map`] says
//! which disk has which shard of a group's blocks, and [`next`] is the way from one map to a better one, whatever has become of
//! the disks. Records of objects name no disks, and so nothing is written anew when data moves.
//!
//! # Invariants
//! - No disk has two slots of a group; no machine and no zone has, as long as there are enough of them.
//! - A group has at most one slot at a time that moves for a better balance. What is lost with a dead disk is replaced at once.
//! - A slot's former disk keeps its shards until the new one has them.

mod erasure;
mod map;
mod plan;

pub(crate) use erasure::{CodeError, ErasureCode};
pub(crate) use map::{GROUPS, Group, Map, SLOTS, Slot, group_of};
pub(crate) use plan::{Member, State, next};
