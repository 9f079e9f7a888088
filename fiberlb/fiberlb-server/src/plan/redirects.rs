//! Finds the HTTPS listeners to which listeners behind trusted proxies redirect.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::{HTTP_PORT, HTTPS_PORT};
use crate::{
    desired_state::DesiredState,
    metadata::{
        handling::{ActionRecord, PolicyRecord},
        records::ListenerRecord,
    },
};

/// Maps each such listener to the one on port 443 of its load balancer. A listener that verifies clients'
/// certificates is never a target, because a proxy cannot pass those on.
pub(super) fn https_listeners(state: &DesiredState) -> BTreeMap<Uuid, Uuid> {
    let behind_proxies =
        || state.listeners.iter().filter(|(_, record)| !record.handling.trusted_proxies.is_empty());
    let is_target = |record: &ListenerRecord| {
        record.port == HTTPS_PORT
            && record.certificates.as_ref().is_some_and(|served| served.tls.ca.is_none())
    };
    let targets = behind_proxies().filter(|(_, record)| is_target(record));
    let targets: BTreeMap<Uuid, Uuid> = targets.map(|(id, record)| (record.balancer, *id)).collect();
    let is_redirect = |policy: &PolicyRecord| {
        policy.is_enabled
            && matches!(&policy.action, ActionRecord::RedirectPrefix { prefix, .. } if prefix == "https://{host}")
    };
    behind_proxies()
        .filter(|(_, record)| record.port == HTTP_PORT && record.handling.policies.iter().any(is_redirect))
        .filter_map(|(id, record)| Some((*id, *targets.get(&record.balancer)?)))
        .collect()
}
