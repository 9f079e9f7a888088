//! Leases: how long a machine may run those instances that are started elsewhere when it is lost. Pure.
//!
//! A machine writes its lease again and again. After each time, its guests may run for so long ([`HOLDS`]), counted from *before* the write;
//! their guards end them then, whatever has become of the machine's process. Who has seen a lease unchanged for longer than that
//! ([`SILENCE`]) takes it, and starts the instances elsewhere. So no clock is compared with another one: they only have to run about as fast.
//!
//! # Invariants
//! - While a machine's guests may run, nobody else has its lease.
//! - A machine that has lost its lease ends those guests before it writes it anew.

mod holder;
mod observations;

use std::time::Duration;

pub(crate) use self::{
    holder::{LeaseAction, LeaseHolder},
    observations::Observations,
};

/// How long guests may run after their machine has begun to write its lease.
pub(crate) const HOLDS: Duration = Duration::from_secs(8);
/// Between two times that it does.
pub(crate) const WRITE_EVERY: Duration = Duration::from_secs(2);
/// How long others have to see a lease unchanged until they may take it. A guard needs a fraction of a second to end its guest.
pub(crate) const SILENCE: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests;
