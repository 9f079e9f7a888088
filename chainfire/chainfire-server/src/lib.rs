//! The ChainFire server: the etcd v3 API over a replicated store, with one process per node.
//!
//! It combines the state machine (chainfire-store), consensus (flaredb-raft), node infrastructure
//! (flaredb-node), membership (chainfire-gossip) and the process runtime (photon-runtime). This crate adds
//! request routing, authentication, etcd-compatible errors, and the confirmation of failures that gossip
//! reports.
//!
//! # Invariants
//! - Any node accepts any request. Writes are forwarded to the leader, and linearizable reads are served
//!   locally after a read index.
//! - A write is reported as failed only if it was not committed. An unknown outcome is reported as
//!   `request timed out`, which etcd clients do not retry automatically.
//! - A watcher receives every revision whole, once and in order, or gets an error. There are no silent gaps.
//! - Only the leader marks a node down, after probing it over a second path.
//! - In-flight writes, watches and events per message are all bounded.
//!
//! # Restrictions
//! The client port authenticates only by etcd's rules. The server refuses to open a data directory of another
//! node or cluster, and to promote a learner that has not caught up.

pub mod agent;
mod api;
pub mod cli;
mod commands;
pub mod config;
mod deadlines;
mod failure_detector;
mod gossip;
mod http;
mod leader_check;
mod lease_expiry;
mod locks;
mod node;
mod operator;
mod planted;
pub mod restore;
mod revision_cache;
mod salvage;
mod server;
mod service;
mod snapshot_file;
mod status;
mod tokens;

pub use agent::Agent;
pub use config::Config;
pub use gossip::GossipConfig;
pub use server::ChainFire;
