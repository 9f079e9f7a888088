//! Finds the HTTPS listeners to which listeners behind trusted proxies redirect.

use uuid::Uuid;

use super::{HTTP_PORT, HTTPS_PORT, Plan, Property};
use crate::metadata::{
    handling::{ActionRecord, PolicyRecord},
    records::ListenerRecord,
};

/// A listener that verifies clients' certificates is never a target, because a proxy cannot pass those on.
pub(super) fn is_target(record: &ListenerRecord) -> bool {
    record.port == HTTPS_PORT
        && !record.handling.trusted_proxies.is_empty()
        && record.certificates.as_ref().is_some_and(|served| served.tls.ca.is_none())
}

fn is_redirect(policy: &PolicyRecord) -> bool {
    policy.is_enabled
        && matches!(&policy.action, ActionRecord::RedirectPrefix { prefix, .. } if prefix == "https://{host}")
}

/// The listener on port 443 of the same load balancer, if `record` redirects to it behind a trusted proxy.
pub(super) fn https_listener(plan: &Plan, record: &ListenerRecord) -> Option<Uuid> {
    let handling = &record.handling;
    if record.port != HTTP_PORT
        || handling.trusted_proxies.is_empty()
        || !handling.policies.iter().any(is_redirect)
    {
        return None;
    }
    let siblings = plan.index.with(Property::RefersTo(record.balancer));
    siblings.filter(|id| plan.source.listeners.get(id).is_some_and(is_target)).last()
}
