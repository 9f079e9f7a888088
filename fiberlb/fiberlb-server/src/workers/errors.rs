//! Listener errors.
//!
//! What is wrong with listeners that are bound all the same: their certificates, or that this program is too old for them.

use std::collections::BTreeSet;

use uuid::Uuid;

use crate::{
    plan::{Listener, Plan},
    reports::Reports,
};

/// The listeners of which something was told.
#[derive(Debug, Default)]
pub(super) struct ListenerErrors(BTreeSet<Uuid>);

impl ListenerErrors {
    /// Tells how it is with a listener of the plan that is bound. What others say of one that is well stays.
    pub(super) fn tell(&mut self, listener: &Listener, plan: &Plan, reports: &Reports) {
        let of_tls = || listener.tls.as_ref().and_then(|tls| tls.problem.clone());
        let error = plan.outdated.get(&listener.id).cloned().or_else(of_tls);
        let was_told =
            if error.is_some() { !self.0.insert(listener.id) } else { self.0.remove(&listener.id) };
        if error.is_some() || was_told {
            reports.served(listener.id, error);
        }
    }
}
