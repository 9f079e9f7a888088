//! FiberLB's kernel data path: an eBPF program, and the code that loads and configures it.
//!
//! The program (`bpf/`, in C) runs on ingress, before the network stack: as XDP on network cards, and as TC
//! on other interfaces. `bpf/compile.sh` builds it. The object file is checked in so that building this crate
//! needs no BPF compiler, and `cargo xtask tidy` checks that it matches the source. [`Kernel`] loads the
//! program and writes its maps: services, members, and the Maglev tables from `fiberlb-balance`.
//! [`Hop::find`] looks up each member's Ethernet next hop.
//!
//! # Invariants
//! - The program and its maps are pinned in the BPF file system, so they outlive the process. The next
//!   process reuses the maps and replaces the program atomically.
//! - Packets that the program does not handle reach the network stack unchanged.
//! - No map refers to a member before that member has been written.
#![forbid(unsafe_code)]

mod attach;
mod deprecated;
mod error;
mod flows;
mod hop;
mod interface;
mod kernel;
mod layout;
pub mod netlink;
mod slots;
mod tables;

#[cfg(test)]
mod tests;

pub use self::{
    attach::AttachMode,
    error::Error,
    flows::Activity,
    hop::Hop,
    interface::{Interface, interfaces},
    kernel::{Kernel, ServiceCounters, ServiceMember},
    layout::{MEMBERS_MAX, SERVICES_MAX, Service, Transport, VERDICTS},
};

#[expect(deprecated, reason = "re-exports the released names")]
pub use crate::deprecated::{Counted, Form, Seat};
