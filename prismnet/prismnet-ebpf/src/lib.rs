//! PrismNET's path for packets in the kernel: an eBPF program, and what loads it and keeps its tables.
//!
//! The program (`bpf/`, in C) runs where packets arrive: at the machine's ends of its guests' interfaces, at the device by which machines reach each
//! other, at the link to the network's services, and at interfaces of external networks. It is compiled by `bpf/compile.sh`, and the object is in the
//! repository, so that nobody needs a compiler for it; `cargo xtask tidy` compares them. [`Kernel`] loads it, and makes its tables what
//! `prismnet-fabric` says.
//!
//! # Invariants
//! - The program, its tables and its flows outlive the process: they are pinned in a file system of the kernel's. The next process goes on with them,
//!   and its program takes the place of the old one between two packets.
//! - Who may send what is written before those whom it is about, and goes after them. So no port is ever there without its rules.
//! - After each change, everything that was decided before is decided anew.
//! - Who only tries the way of a packet changes nothing: no flow, no counter, no record.
#![forbid(unsafe_code)]

mod error;
mod hooks;
mod inspect;
mod isolation;
mod kernel;
mod layout;
mod merge;
mod records;
mod table;
mod tables;
mod test_run;

#[cfg(test)]
mod tests;

pub use self::{
    error::Error,
    hooks::Hook,
    inspect::Inspector,
    isolation::{Account, FlowTable, Isolation, PortKind, PortPolicy},
    kernel::Kernel,
    records::{Event, Record, Records, Traffic},
    tables::table_usage,
    test_run::{Decision, Disposition, Step, TestRun},
};

// Released names.
#[doc(hidden)]
pub use self::{Disposition as Fate, Inspector as Look, TestRun as Trial};
