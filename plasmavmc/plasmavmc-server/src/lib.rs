//! PlasmaVMC: virtual machines that start quickly and are never run twice.
//!
//! The server has two halves, which communicate only through the metadata store.
//!
//! The **control plane** turns an API call into one commit: `api` (gRPC handlers, with the EC2 API on top) →
//! `spec` (pure validation) → `editor` (reads, decides, commits, and retries on conflict).
//! `plasmavmc-placement` chooses an instance's node, and `standby` the one that it would fail over to.
//! `checks` predicts the loss of nodes, and lists the problems of instances.
//!
//! The **node agent** turns records into running guests: `desired_state` (the records relevant to the node) →
//! `plan` (its instances with their dependencies) → `reconciler` (one task per instance, which compares
//! desired and actual state and takes the next step) → `hypervisor` (QEMU), `images` (downloads from object
//! storage), `volumes` (disk files), `seed` (first-boot configuration) and `networks` (PrismNET ports). The
//! node records each instance's state through `reports`, and `status` presents it to users. `usage` samples
//! the guests and the node, and keeps their history outside the store.
//!
//! # Invariants
//! - A change is one atomic commit. A node's resources are never allocated twice.
//! - An instance runs only on the node that its record names. If it can fail over, `leases` enforces this.
//! - Guests keep running when this process exits, and the next process adopts them.
//! - A guest's disk file is used only after its header has been validated, and a guest's process has no
//!   privileges beyond running the guest.

mod api;
mod backups;
mod catalog;
mod checks;
mod config;
#[path = "guard/confinement.rs"]
mod confinement;
mod deletions;
mod desired_state;
mod editor;
mod hosts;
mod hypervisor;
mod images;
mod leases;
mod metadata;
mod networks;
mod open_ssh;
mod plan;
mod planted;
mod progress;
mod quota;
mod reconciler;
mod replicas;
mod reports;
mod seed;
mod server;
mod spec;
mod standby;
mod status;
mod system_storage;
mod usage;
mod volumes;

pub use config::{Accelerate, Config, Ec2Config, ImagesConfig, NetworksConfig, NodeConfig, PoolConfig};
pub use hypervisor::guard;
pub use metadata::backends::{ChainFireMetadataStore, FlareDbMetadataStore};
use plasmavmc_records::{hardware, io_limits, lifecycle, platform};
pub use server::PlasmaVmc;

/// Runs the server's command line. Binaries call this, so that the server is compiled once, in this crate.
#[inline(never)]
pub fn main() -> std::process::ExitCode {
    photon_runtime::run::<PlasmaVmc>()
}
