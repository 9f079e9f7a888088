//! FlareDB's server: Raft over flaredb-engine, behind gRPC, as one process for each node.
//!
//! What is joined here comes from elsewhere: the state machine from flaredb-engine, consensus and its log from
//! flaredb-raft, what a node needs beside them from flaredb-node, the process (config, TLS, identity, authorization, drain) from photon-runtime. This crate's own part
//! is the meaning of a request: which namespace, which region, which mode, linearizable or local, and what the caller
//! is told when it cannot be done.
//!
//! # Invariants
//! - A Strong read is answered only after a read index, at whichever replica; "I am the leader" is never enough.
//! - A write is answered as failed only if it did not happen. Where that is not known, the answer says so.
//! - A watcher gets every revision whole, once and in order, or an error; never a gap.
//! - Everything that waits is bounded: proposals, watches, batches, pages, chunks.
//!
//! # What it refuses to do
//! It does not forward streams to the leader or resend a write whose outcome is unknown, it does not open a data
//! folder of another node or cluster, and it does not go on after a failed fsync.

mod budget;
mod capacity;
pub mod cli;
mod clock;
mod clocks;
pub mod config;
mod default_namespace;
mod history;
mod leader;
mod metrics;
mod node;
mod peer_status;
mod region;
mod server;
mod service;
mod session;
mod status;

pub use config::Config;
pub use flaredb_node::{ClaimError, OpenError};
pub use server::FlareDb;
