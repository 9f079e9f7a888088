//! PrismNET's data path: an eBPF program, its loader, and the code that maintains its tables (eBPF maps).
//!
//! The program (`bpf/`, in C) is attached wherever packets arrive: the host side of guest interfaces, the
//! overlay device, the link to the guest services, and the interfaces of external networks. `bpf/compile.sh`
//! compiles it. The object file is checked in, so a build needs no eBPF compiler; `cargo xtask tidy` checks
//! that it matches the source. [`Kernel`] loads the program and fills its tables with the rows that
//! `prismnet-fabric` computes.
//!
//! # Invariants
//! - The program, its tables and its flows are pinned in bpffs and outlive the process. The next process
//!   reuses them and replaces the program atomically.
//! - Security rules are written before the ports that use them and removed after those ports, so a port never
//!   exists without its rules.
//! - Every change invalidates all cached forwarding decisions.
//! - A test run changes no flow, counter or flow log record.
#![forbid(unsafe_code)]

mod deprecated;
mod error;
mod expiry;
mod forwards;
mod hooks;
mod inspect;
mod isolation;
mod kernel;
mod lans;
mod layout;
mod leases;
mod merge;
mod records;
mod table;
mod tables;
mod test_run;

#[cfg(test)]
mod tests;

pub use self::{
    error::Error,
    forwards::{FORWARDED_PORTS_MAX, Forward},
    hooks::Hook,
    inspect::Inspector,
    isolation::{Account, FlowTable, Isolation, PortKind, PortPolicy},
    kernel::Kernel,
    lans::{LAN_PORTS_MAX, Lan, LanPort, Lans},
    layout::vlan_interface,
    leases::LanEvidence,
    records::{Event, Record, Records, Traffic},
    tables::table_usage,
    test_run::{Decision, Disposition, Step, TestRun},
};

// Released names.
#[doc(hidden)]
pub use self::{Disposition as Fate, Inspector as Look, TestRun as Trial};

// The API check skips hidden names.
const _: Option<(&Fate, &Look, &Trial)> = None;
