//! An etcd v3 client for ChainFire and etcd. Every call has a deadline and fails over to other nodes. A
//! request is retried only if it cannot take effect twice.
//!
//! Start with [`Client`]. Its guarantees:
//!
//! - **A write that may have been committed is never reported as failed.** Only [`Error::Indeterminate`]
//!   represents that case; [`Error::Unavailable`] means that nothing was written. The API has no request IDs,
//!   so the caller must resolve an indeterminate write. [`Client::txn_repeatable`] retries an idempotent
//!   transaction until its outcome is known.
//! - **Nodes without a leader are skipped.** Every request requires a leader, so a partitioned node rejects
//!   it immediately instead of letting it time out with an unknown outcome.
//! - **All pages of a scan are read at one revision** ([`Client::page`]).
//! - **Watches resume** after connection loss and leader changes, and deliver whole revisions exactly once,
//!   in order ([`Client::watch`]).
//! - **A key claimed under a lease has one holder at a time** ([`Client::claim`]).
//! - **Service discovery** uses a [`Registry`], whose records any etcd client can read.
//!
//! Watches and leases have no background tasks: a watch makes progress while it is polled, and a lease is
//! renewed while the caller awaits [`KeepAlive`].

mod claim;
mod client;
mod config;
mod error;
mod kv;
mod lease;
mod outcome;
pub mod registry;
mod revisions;
mod session;
mod snapshot;
mod watch;

pub use client::Client;
pub use config::{ClientConfig, User};
pub use error::Error;
pub use kv::{Page, PageRequest};
pub use lease::KeepAlive;
pub use photon_dial::{NodeError, Tls};
pub use registry::Registry;
pub use revisions::Revision;
pub use snapshot::Snapshot;
pub use watch::{Watch, WatchRequest};
