//! PrismNET: networks that are real, isolated, and can explain themselves.
//!
//! There are two halves that meet only in the store. The **control half** turns a call of the API into one commit: `api` (gRPC shells, and
//! Neutron's REST API in `api::neutron`) → `spec` (what is accepted, pure) → `editor` (reads, decides, commits, and decides again when somebody
//! was first); which address a port gets, `ipam` chooses. The **machine half** turns records into packets that arrive: `wanted` (the records that
//! packets are handled by) → `plan` (networks as `prismnet-fabric` has them, and the tables that this makes) → `reconciler` (compares with what the
//! kernel has, and changes what differs) → `devices` (interfaces) and `prismnet-ebpf` (the program and its tables). What guests ask the network
//! itself, `services` answers. What a machine makes of it, it writes down by `reports`, and `status` explains it to people; which flows its ports
//! have had, `flows` writes down. Who reaches whom, and what stops packets, `why` tells by the same networks as machines have them, or by the program
//! itself.
//!
//! # Invariants
//! - A change is one commit, and takes effect whole or not at all. No address, MAC address or number of a network is ever given out twice.
//! - Nothing in use is deleted, and nothing is created in what is going.
//! - No packet waits for this process: the program and its tables go on when it ends, and without the database.
//! - The process touches only what it has made itself, and leaves nothing behind when the last port has gone.

mod access;
mod api;
mod budget;
mod config;
mod desired_state;
mod devices;
mod editor;
mod encryption;
mod flows;
mod ipam;
mod metadata;
mod plan;
mod quota;
mod reconciler;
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
#[must_use]
#[inline(never)]
pub fn main() -> std::process::ExitCode {
    photon_runtime::run::<PrismNet>()
}
