//! Reports the errors of listeners that are bound: certificate problems, and records that this version cannot
//! read.

use std::collections::BTreeSet;

use uuid::Uuid;

use crate::{
    plan::{Listener, Plan},
    reports::Reports,
};

/// The listeners for which an error has been reported.
#[derive(Debug, Default)]
pub(super) struct ListenerErrors(BTreeSet<Uuid>);

impl ListenerErrors {
    /// Reports or clears a bound listener's error. A status set by another component is not cleared.
    pub(super) fn report(&mut self, listener: &Listener, plan: &Plan, reports: &Reports) {
        let tls_error = || listener.tls.as_ref().and_then(|tls| tls.problem.clone());
        let error = plan.outdated.get(&listener.id).cloned().or_else(tls_error);
        let was_reported =
            if error.is_some() { !self.0.insert(listener.id) } else { self.0.remove(&listener.id) };
        if error.is_some() || was_reported {
            reports.set_listener_status(listener.id, error);
        }
    }
}
