//! The model of placement, in bytes and failure domains. Pure: no clock, I/O, randomness or dependency on
//! other modules.
//!
//! An [`ErasureCode`] encodes a block into shards. Each block belongs permanently to one
//! [placement group](group_of), and a [`Map`] assigns each group's shards to disks. Object records name no
//! disks, so moving data rewrites no metadata. A [`Piece`] is a shard or copy on one disk, and disks are
//! identified by their index in the [`Topology`].
//!
//! An [`Upload`] places a new block. A [`Model`] adds what the disks hold, and decides everything else: the
//! number of copies (`promise`), the next map (`plan`), each block's repair (`repair`), its protection
//! (`health`), and what survives a failure (`loss`).
//!
//! # Invariants
//! - No disk has two slots of a group. Neither does a node or zone, as far as the promise and their number allow.
//! - A disk gets a slot only if its bytes fit.
//! - A piece is released only if the block tolerates as many failures without it, up to its scheme's number.
//!   This holds for any map, so a wrong map costs moves but never data.

mod erasure;
mod health;
mod loss;
mod map;
mod model;
mod plan;
mod promise;
mod repair;
mod scheme;
#[cfg(test)]
mod simulation;
mod topology;
mod upload;

pub(crate) use erasure::{CodeError, ErasureCode};
pub(crate) use health::{Census, Health};
pub(crate) use loss::{Effect, Loss, Power};
pub(crate) use map::{GROUPS, Group, Map, SLOTS, Slot, group_of};
pub(crate) use model::{Cohort, Contact, Contents, DiskSpace, Holding, Model, Obstacle, Tally};
pub(crate) use plan::Shortage;
pub(crate) use promise::{Limit, Preference, Tradeoff};
pub(crate) use repair::{Release, Rewrite};
pub(crate) use scheme::Scheme;
pub(crate) use topology::{Member, Piece, Promise, State, Topology, is_readable_as};
pub(crate) use upload::{Condition, Rejection, Upload};
