//! The FlareDB client. It finds the leader, follows redirects, applies a deadline to every call, and retries
//! only requests that cannot take effect twice.
//!
//! Start from [`RdbClient`]; [`RdbClient::namespace`] binds it to one namespace. Guarantees:
//!
//! - **A write that may have been committed is never reported as failed.** It always returns
//!   [`Error::Indeterminate`]. [`Error::Unavailable`] means that nothing was written.
//! - **Retries are safe.** Reads, and writes that were definitely not applied, are retried until the
//!   deadline, on another node if necessary. A write with an unknown outcome is retried only if it carries an
//!   idempotency id ([`RdbClient::commit`]) or a fixed timestamp (the `raw_` writes).
//! - **Requests that exceed the server's limits are rejected locally.**
//! - **Scans are lazy and read a single revision. Watches resume** after lost connections and leader changes,
//!   without gaps or duplicates, unless the revision is no longer retained ([`Error::TooOld`]).
//!
//! Streams and calls make progress only while they are polled. Background tasks only drive the RPCs that
//! concurrent batches and reads share, and stop when the client is dropped.

mod burst;
mod check;
mod client;
mod clock;
mod cluster;
#[cfg(feature = "commands")]
#[doc(hidden)]
pub mod commands;
mod commits;
mod config;
mod error;
mod into_bytes;
mod maintenance;
mod moves;
pub mod namespaced;
mod namespaces;
mod outcome;
mod pipeline;
mod projects;
mod raw;
mod read_streams;
mod reads;
mod scan;
mod sessions;
pub mod snapshot_file;
mod strong;
mod ttl;
mod watch;

pub use client::RdbClient;
pub use cluster::Cluster;
pub use commits::{CommitSender, Commits};
pub use config::ClientConfig;
pub use error::Error;
pub use flaredb_proto::v1::{
    CommitRequest, CommitWithTtlRequest, Compare, Conflict, RawRecord, Record, RecordWithTtl, ScanRequest,
    ScanResponse, ScanWithTtlResponse, SnapshotChunk, Staleness, WatchEvent, WatchResponse, Write,
    WriteWithTtl, write, write_with_ttl,
};
pub use into_bytes::IntoBytes;
pub use maintenance::{Maintenance, Snapshot};
pub use moves::Moves;
pub use namespaces::Namespaces;
pub use photon_dial::{NodeError, Tls};
pub use projects::Projects;
pub use raw::{RawRead, Stamped};
pub use scan::{RawScan, Scan, calculate_successor};
pub use strong::{Read, Swap, idempotency_id};
pub use watch::Watch;
