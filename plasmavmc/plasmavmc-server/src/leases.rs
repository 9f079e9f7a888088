//! Node leases, which fence instances that are restarted elsewhere when their node fails. This module does no
//! I/O.
//!
//! A node renews its lease periodically. Each renewal lets its leased guests run for [`LEASE_DURATION`],
//! counted from *before* the write. After that, their guard processes kill them, whatever the state of the
//! node's server process. Another node that sees the lease unchanged for the longer [`TAKEOVER_DELAY`] takes
//! it over and restarts the instances elsewhere. Clocks are never compared across nodes: they only have to
//! run at about the same rate.
//!
//! # Invariants
//! - While a node's leased guests may run, no other node holds its lease.
//! - A node that has lost its lease kills those guests before it reacquires the lease.

mod holder;
mod observations;

use std::time::Duration;

pub(crate) use self::{
    holder::{LeaseAction, LeaseHolder},
    observations::Observations,
};

/// How long guests may run after their node starts a successful lease write.
pub(crate) const LEASE_DURATION: Duration = Duration::from_secs(8);
pub(crate) const RENEW_INTERVAL: Duration = Duration::from_secs(2);
/// How long another node must see a lease unchanged before taking it over. The margin covers the fraction of
/// a second that a guard needs to kill its guest.
pub(crate) const TAKEOVER_DELAY: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests;
