//! FiberLB's path for packets in the kernel: an eBPF program, and what loads it and tells it whom to balance.
//!
//! The program (`bpf/`, in C) runs where packets arrive, before the kernel's own stack: for XDP on network cards, for TC on all other interfaces.
//! It is compiled by `bpf/compile.sh`, and the object is in the repository, so that nobody needs a compiler for it; `cargo xtask tidy` compares
//! them. [`Kernel`] loads it, and writes the tables by which it works: services, their members, and Maglev's table of `fiberlb-balance`. How
//! members are reached on Ethernet, [`Hop::find`] asks the kernel.
//!
//! # Invariants
//! - The program and its tables outlive the process: they are pinned in a file system of the kernel's. The next process goes on with the tables,
//!   and its program takes the place of the old one between two packets.
//! - What the program does not do itself goes on to the stack, as if it were not there.
//! - No table ever refers to a member that is not written yet.
#![forbid(unsafe_code)]

mod attach;
mod error;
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
    attach::Form,
    error::Error,
    hop::Hop,
    interface::{Interface, interfaces},
    kernel::{Counted, Kernel, Seat},
    layout::{MEMBERS_MAX, SERVICES_MAX, Service, Transport, VERDICTS},
};
