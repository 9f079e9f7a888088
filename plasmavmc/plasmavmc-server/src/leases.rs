//! Node leases, which fence instances that are restarted elsewhere when their node fails. This module does no
//! I/O.
//!
//! A node renews its lease periodically. Each renewal lets its leased guests run for its fencing time,
//! counted from *before* the write. After that, their guard processes kill them, whatever the state of the
//! node's server process. Another node that sees the lease unchanged for longer than its recorded duration
//! takes it over and restarts the instances elsewhere. Clocks are never compared across nodes: they only have
//! to run at about the same rate.
//!
//! # Invariants
//! - While a node's leased guests may run, no other node holds its lease.
//! - A node that has lost its lease kills those guests before it reacquires the lease.
//! - The recorded duration covers every deadline that a guard may still have.

mod holder;
mod observations;

use std::time::Duration;

pub(crate) use self::{
    holder::{LeaseAction, LeaseHolder},
    observations::Observations,
};

/// The shortest fencing time. Releases below feature level 3 assume it for every lease.
pub(crate) const DURATION_MIN: Duration = Duration::from_secs(8);
pub(crate) const RENEW_INTERVAL: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests;
