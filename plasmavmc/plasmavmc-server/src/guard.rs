//! The `plasmavmc-guard` binary: the supervisor of one guest process.
//!
//! PlasmaVMC starts the guard with the guest's open files, and can then exit without affecting the guest.
//! When the guest exits, the guard records why. If the guard dies first, the kernel kills the guest, so no
//! guest runs unsupervised. The guard also kills a leased guest when the node's lease expires, even while
//! PlasmaVMC is stopped.
//!
//! One guard runs per guest, so it is kept small: it uses neither the network nor the metadata store.

#[path = "guard/confinement.rs"]
mod confinement;
#[path = "guard/lease.rs"]
mod lease;
#[path = "guard/protocol.rs"]
mod protocol;
#[path = "guard/supervise.rs"]
mod supervise;
#[path = "guard/watchdog.rs"]
mod watchdog;

use std::process::ExitCode;

fn main() -> ExitCode {
    supervise::guard_main()
}
