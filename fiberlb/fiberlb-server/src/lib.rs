//! FiberLB: a load balancer that never drops a connection to be told something new.
//!
//! There are two halves that meet only in the store. The **control half** turns a call of the API into one commit: `api` (gRPC shells) →
//! `spec` (what is accepted, pure) → `editor` (reads, decides, commits, and decides again when somebody was first). The **data half** turns
//! records into traffic: `feed` (lists, then watches) → `wanted` (the records) → `plan` (what is served, pure) → `workers` (threads and
//! their sockets) → `proxy` (requests, connections and datagrams). What HTTPS needs is read and sealed in `certificates`, and served by `tls`.
//! Certificates that a CA gives by itself are fetched and renewed by `acme`.
//! Which way requests go, and who may send them, is decided in `handling`; to which member clients come back, in `persistence`. Whether
//! members are well, `checks` finds out; which machine has an address, `addresses`. What a machine makes of it, `workers` and `checks` tell
//! `reports`, which writes it down, and `status` explains it to people. Where the records are, and what is in them, is in `metadata`.
//! What has passed on all machines is added up in `stats`. `host_names` decides which project owns a host name.
//!
//! To change what can be asked for, start in `spec` and `metadata::records`; what is served, in `plan`. Octavia's REST API is in
//! `api::octavia` and calls the same `editor`, so no rule stands twice.
//!
//! # Invariants
//! - A change is one commit, and takes effect whole or not at all. Only what is too large to be deleted at once goes in steps, first where
//!   it listens.
//! - Nothing in use is deleted, nothing is created in what is going, and no port, name or member is given out twice, whichever process is
//!   asked.
//! - No request of a user waits for the database. Without it, load is balanced by the last plan, after a restart too.
//! - A change replaces what it changes: members keep their health and load, and listeners their sockets.
//!
//! # What it refuses
//! Members of projects do not get at what the machines keep for themselves: neither their loopback addresses nor their ports.

mod access_log;
mod acme;
mod addresses;
mod api;
mod certificates;
mod checks;
mod cidr;
mod cloud;
mod codes;
mod config;
mod cookies;
mod desired_state;
mod dial;
mod editor;
mod handling;
mod host_names;
mod informer;
mod kernel;
mod machines;
mod memory;
mod metadata;
mod node_access;
mod persistence;
mod plan;
mod proxy;
mod proxy_protocol;
mod quota;
mod reconciler;
mod reports;
mod resolver;
mod server;
mod spec;
mod stats;
mod status;
mod tls;
mod traffic;
mod workers;

pub use acme::AcmeConfig;
pub use addresses::{BgpConfig, NeighborConfig};
pub use config::{Config, NodeConfig, OctaviaConfig, Ports};
pub use metadata::backends::{ChainFireMetadataStore, FlareDbMetadataStore};
pub use server::FiberLb;

/// Runs the server's command line. Binaries call this, so that the server is compiled once, in this crate.
#[must_use]
#[inline(never)]
pub fn main() -> std::process::ExitCode {
    photon_runtime::run::<FiberLb>()
}
