//! Stores object data on the cluster's disks.
//!
//! [`data`] splits a stream into blocks, with [`digests`] and [`encryption`]. [`blocks`] encodes each block
//! as [`shards`] and sends them to local or remote [`disks`]. [`cluster`] tracks the disks and the map that
//! [`placement`] computes from a [`survey`] of the disks.

pub(crate) mod blocks;
pub(crate) mod cluster;
pub(crate) mod data;
pub(crate) mod digests;
pub(crate) mod disks;
pub(crate) mod encryption;
pub(crate) mod folders;
pub(crate) mod hashing;
pub(crate) mod placement;
pub(crate) mod shards;
pub(crate) mod survey;
