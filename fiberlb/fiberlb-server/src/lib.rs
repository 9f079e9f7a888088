//! FiberLB: a load balancer that is reconfigured without dropping connections.
//!
//! The control plane and the data plane communicate only through the metadata store.
//!
//! The **control plane** turns an API call into one commit: `api` (gRPC handlers) → `spec` (validation, pure)
//! → `editor` (reads, decides, commits, and retries on conflict).
//!
//! The **data plane** serves traffic according to the records: `informer` (list and watch) → `desired_state`
//! (the records) → `plan` (what to serve, pure) → `workers` (threads and their sockets) → `proxy` (requests,
//! connections and datagrams).
//!
//! Other modules:
//! - `certificates` parses certificates and seals their keys, `tls` serves them, and `acme` orders and renews
//!   them.
//! - `handling` routes requests and controls access, and `passwords` verifies basic auth. `persistence`
//!   implements session persistence.
//! - `checks` runs health checks. `addresses` decides which node holds each virtual IP address.
//! - `reports` stores each node's state, as reported by `workers` and `checks`. `status` presents it to
//!   users.
//! - `assessment` finds the problems of sites, and predicts the loss of nodes.
//! - `metadata` defines the keys and records.
//! - `stats` aggregates the traffic counters of all nodes.
//! - `host_names` decides which project owns a host name.
//! - `why` follows one request through all layers, and names the first break.
//!
//! To change what users can configure, start in `spec` and `metadata::records`. To change what is served,
//! start in `plan`. Octavia's REST API is in `api::octavia` and calls the same `editor`, so no rule is
//! implemented twice.
//!
//! # Invariants
//! - A change is one atomic commit. Only a resource that is too large to delete at once is removed in steps,
//!   listeners first.
//! - A resource in use cannot be deleted, nothing can be created in a resource that is being deleted, and no
//!   port, name or member is allocated twice, regardless of which process handles the call.
//! - Client traffic never waits for the metadata store. While the store is unavailable, the last plan stays
//!   in effect, even across a restart.
//! - A change only replaces the parts that it affects: members keep their health and load, and listeners keep
//!   their sockets.
//!
//! # Isolation
//! A project's members cannot point at the nodes' own services: neither at loopback addresses nor at the
//! nodes' reserved ports.

mod access_log;
mod acme;
mod address_changes;
mod addresses;
mod api;
mod assessment;
mod certificates;
mod checks;
mod cidr;
mod client_table;
mod cloud;
mod codes;
mod config;
mod cookies;
mod desired_state;
mod dial;
mod editor;
mod forwards;
mod handling;
mod host_names;
mod informer;
mod interfaces;
mod kernel;
mod maps;
mod metadata;
mod node_access;
mod nodes;
mod passwords;
mod persistence;
mod placement;
mod plan;
mod proxy;
mod proxy_protocol;
mod published;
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
mod why;
mod workers;

pub use acme::AcmeConfig;
pub use addresses::{BgpConfig, NeighborConfig};
pub use config::{Config, NodeConfig, OctaviaConfig, Ports};
pub use metadata::backends::{ChainFireMetadataStore, FlareDbMetadataStore};
pub use server::FiberLb;

/// Runs the server's command line. Binaries call this, so that the server is compiled once, in this crate.
#[inline(never)]
pub fn main() -> std::process::ExitCode {
    photon_runtime::run::<FiberLb>()
}
