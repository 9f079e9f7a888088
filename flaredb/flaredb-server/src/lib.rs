//! The FlareDB server: one process per node, which replicates flaredb-engine with Raft and serves it over
//! gRPC.
//!
//! The state machine comes from flaredb-engine, consensus and its log from flaredb-raft, shared node
//! infrastructure from flaredb-node, and the process scaffolding (config, TLS, identity, authorization,
//! drain) from photon-runtime. This crate handles requests: it resolves the namespace, region and mode,
//! chooses a linearizable or local read, and maps failures to errors for the caller.
//!
//! # Invariants
//! - Any replica serves a Strong read only after obtaining a read index. Believing itself to be the leader is
//!   never enough.
//! - A write is reported as failed only if it did not happen. An unknown outcome is reported as unknown.
//! - A watcher receives every revision completely, once and in order, or an error. There are no gaps.
//! - A token that is stored in the database reaches only the namespaces of projects.
//! - All queues and buffers are bounded: proposals, watches, batches, pages and chunks.
//!
//! # Deliberate restrictions
//! The server does not forward streams to the leader, resend a write whose outcome is unknown, open the data
//! directory of another node or cluster, or continue after a failed fsync.

mod budget;
mod capacity;
pub mod cli;
mod clock;
mod cluster_time;
pub mod config;
mod default_namespace;
mod expiry;
mod history;
mod leader;
mod metrics;
mod node;
mod peer_status;
mod region;
mod salvage;
mod server;
mod service;
mod session;
mod status;
mod tenants;

pub use config::Config;
pub use flaredb_node::{ClaimError, OpenError};
pub use server::FlareDb;
