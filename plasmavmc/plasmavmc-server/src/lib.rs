//! PlasmaVMC: virtual machines that start quickly and are never run twice.
//!
//! There are two halves that meet only in the store. The **control half** turns a call of the API into one commit: `api` (gRPC shells, and EC2's
//! API over them) → `spec` (what is accepted, pure) → `editor` (reads, decides, commits, and decides again when somebody was first); where an
//! instance is put, `plasmavmc-placement` chooses. The **machine half** turns records into processors that run: `wanted` (the records that the
//! machine works by) → `plan` (its instances, each with all that it is made of) → `reconciler` (a task for each instance, which compares what is wanted
//! with what there is, and does the next step) → `hypervisor` (QEMU), `images` (from object storage to the machine's disk), `volumes` (files that
//! are disks), `seed` (what a guest is told when it boots for the first time) and `networks` (ports, which are PrismNET's). What a machine makes of
//! an instance, it writes down by `reports`, and `status` explains it to people.
//!
//! # Invariants
//! - A change is one commit, and takes effect whole or not at all. What a machine has is never given out twice.
//! - An instance runs at the machine that its record names, and at no other. Where a machine may be lost, `leases` see to that.
//! - Guests go on when this process ends; the next one finds them again.
//! - No file of a guest's is read before its header was looked at, and no guest's process may do more than run the guest.

mod api;
mod backups;
mod config;
mod copies;
mod deletions;
mod desired_state;
mod editor;
mod hardware;
mod hosts;
mod hypervisor;
mod images;
mod leases;
mod metadata;
mod networks;
mod open_ssh;
mod plan;
mod progress;
mod quota;
mod reconciler;
mod reports;
mod seed;
mod server;
mod spec;
mod status;
mod system_storage;
mod volumes;

pub use config::{Accelerate, Config, Ec2Config, ImagesConfig, NetworksConfig, NodeConfig};
pub use hypervisor::guard;
pub use metadata::backends::{ChainFireMetadataStore, FlareDbMetadataStore};
pub use server::PlasmaVmc;

/// Runs the server's command line. Binaries call this, so that the server is compiled once, in this crate.
#[must_use]
#[inline(never)]
pub fn main() -> std::process::ExitCode {
    photon_runtime::run::<PlasmaVmc>()
}
