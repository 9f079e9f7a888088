//! The lease file, which holds the deadline until which this node's leased guests may run. PlasmaVMC writes
//! it and the guards read it. This module is compiled into both programs.

use std::{fs, io, time::Duration};

use nix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

/// The contents of the lease file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lease {
    /// The kernel boot ID for which the deadline is valid.
    pub(crate) boot: String,
    /// The deadline, in milliseconds since boot.
    pub(crate) until_ms: u64,
}

/// Returns the kernel's boot ID.
pub(crate) fn boot_id() -> io::Result<String> {
    Ok(fs::read_to_string("/proc/sys/kernel/random/boot_id")?.trim().to_owned())
}

/// Returns the time since boot, including time spent suspended.
pub(crate) fn since_boot() -> io::Result<Duration> {
    Ok(clock_gettime(ClockId::CLOCK_BOOTTIME)?.into())
}
