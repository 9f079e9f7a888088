//! The informer, which gives the data plane a new plan after each change.

use crate::{desired_state::DesiredState, plan::Plan};

/// Watches the records and publishes plans to the data plane.
pub(crate) type Informer = photon_records::Informer<DesiredState, Plan>;

impl photon_records::Plan<DesiredState> for Plan {
    fn next(&self, desired: &DesiredState) -> Self {
        let plan = Self::next(self, desired);
        tracing::debug!(version = plan.version.0, listeners = plan.listeners.len(), "built a new plan");
        plan
    }
}

#[cfg(test)]
mod tests;
