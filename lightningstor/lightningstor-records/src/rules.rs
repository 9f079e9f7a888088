//! Settings of buckets and objects, and their evaluation. These modules do no I/O.

pub mod acl;
pub mod cors;
pub mod lifecycle;
pub mod locks;
pub mod notifications;
pub mod tags;

pub const DAY_MS: u64 = 24 * 3_600 * 1_000;
