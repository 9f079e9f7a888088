//! The PrismNET server: isolated virtual networks with built-in diagnostics.
//!
//! The control plane and the node agent meet only in the store.
//!
//! The **control plane** turns an API call into one commit: `api` (gRPC handlers, and Neutron's REST API in
//! `api::neutron`) → `spec` (pure validation) → `editor` (optimistic transactions, retried on conflict).
//! `ipam` allocates addresses.
//!
//! The **node agent** programs the kernel from the records: `desired_state` (the records that affect
//! forwarding) → `plan` (the `prismnet-fabric` model and its table rows) → `reconciler` (applies the
//! difference to the kernel) → `devices` (interfaces) and `prismnet-ebpf` (the program and its tables).
//! `services` serves DHCP, DNS and metadata to guests.
//!
//! For diagnostics, `reports` publishes each node's status, `status` presents it to users, and `flows` writes
//! flow logs. `why` analyses reachability, either with the model that the nodes use or by tracing the eBPF
//! program. `checks` predicts what the loss of nodes does to addresses.
//!
//! # Invariants
//! - A change is one atomic commit. No IP address, MAC address or VNI is ever allocated twice.
//! - A resource in use cannot be deleted, and nothing can be created in a resource that is being deleted.
//! - Forwarding does not depend on this process: the program and its tables keep working without it and
//!   without the database.
//! - The process modifies only kernel objects that it created, and removes them all after the last port is
//!   gone.

mod access;
mod api;
mod budget;
mod checks;
mod config;
mod database_access;
mod desired_state;
mod devices;
mod editor;
mod encryption;
mod flows;
mod ipam;
mod metadata;
mod paths;
mod plan;
mod quota;
mod reconciler;
mod refusals;
mod reports;
mod server;
mod services;
mod spec;
mod status;
mod why;

pub use config::{Config, NeutronConfig, NodeConfig};
pub use metadata::backends::{ChainFireMetadataStore, FlareDbMetadataStore};
pub use server::PrismNet;

/// Runs the server's command line. Binaries call this, so that the server is compiled once, in this crate.
#[inline(never)]
pub fn main() -> std::process::ExitCode {
    photon_runtime::run::<PrismNet>()
}
