//! The `plasmavmc-guard` binary: the parent of one guest's process.
//!
//! PlasmaVMC starts it with all files that the guest needs, and may end then: the guest goes on. When the guest ends, its guard writes down why, for
//! whoever asks. When the guard ends before, the kernel ends the guest, so that none runs of which nobody knows. A guest that may be started
//! elsewhere when its machine is lost is ended by its guard as soon as that may happen, also when PlasmaVMC is stopped.
//!
//! It waits for as long as the guest runs, once for each guest, so it is small: it knows no networks, no records, and nobody to report to.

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
    supervise::stand()
}
