//! ChainFire's state machine: etcd's keys with revisions, leases, users and alarms, over the engine's rows
//! and history.
//!
//! Start at [`Store::open`] and drive it with [`Store::apply`]. Reads ([`Store::range`], [`Store::events`],
//! [`Store::lease`], [`Store::auth`]) access the engine directly and concurrently.
//!
//! # Invariants
//! - Commands are deterministic, so all replicas agree. The proposer chooses lease IDs and password hashes.
//! - A command can be rejected only before it has written anything.
//! - As in etcd, each writing command creates one revision, and the first write to an empty store is
//!   revision 2.
//! - Error messages match etcd's exactly.
//!
//! # Out of scope
//! The store has no networking, consensus or clock. The leader decides when leases expire, and its decisions
//! apply only if its term is the latest one begun in the log.

mod apply;
mod auth;
pub mod backend;
mod check;
mod chunked_delete;
mod compare;
mod deprecated;
mod error;
mod events;
mod gap;
mod hash;
mod number;
mod pages;
mod password;
mod read;
mod record;
pub mod refusal;
mod rows;
mod select;
mod store;
mod txn_path;
mod view;

/// The commands in the Raft log and their outcomes.
#[allow(
    missing_docs,
    unreachable_pub,
    unused_qualifications,
    clippy::all,
    clippy::pedantic,
    clippy::allow_attributes_without_reason,
    reason = "generated; documented in the protobuf file"
)]
pub mod internal {
    include!(concat!(env!("OUT_DIR"), "/chainfire.internal.v1.rs"));
}

pub use apply::LEASE_KEYS_MAX;
pub use auth::{Auth, ROOT};
pub use check::{TXN_OPS_MAX, check, is_read_only};
pub use error::StoreError;
pub use events::{Events, Revision, StoreEvent};
pub use gap::Gap;
pub use hash::KeysHash;
pub use password::{PasswordError, hash_password};
pub use store::{Lease, Store};
