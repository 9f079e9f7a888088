//! Routers and floating IPs, as people ask for them.

use std::collections::BTreeMap;

use prismnet_proto::v1::{FloatingIpSpec, RouterSpec};

use super::{Invalid, fixed, given_address, name, notes::notes, routes, text};
use crate::metadata::records::{FloatingIpRecord, Notes, RouterRecord, Stamp};

const ROUTES_MAX: usize = 100;

/// A router. Where it leads outside, and what it connects, has to be looked up.
pub(crate) fn router(spec: &RouterSpec, before: Option<RouterRecord>) -> Result<RouterRecord, Invalid> {
    let before = before.unwrap_or_else(|| RouterRecord {
        name: String::new(),
        description: String::new(),
        is_enabled: true,
        outside: None,
        interfaces: BTreeMap::new(),
        routes: Vec::new(),
        stamp: Stamp::default(),
        notes: Notes::default(),
    });
    Ok(RouterRecord {
        name: name(spec.name.as_deref(), before.name)?,
        description: text("description", spec.description.as_deref(), before.description)?,
        is_enabled: spec.admin_state_up.unwrap_or(before.is_enabled),
        routes: match &spec.routes {
            Some(wanted) => routes("routes", wanted, ROUTES_MAX)?,
            None => before.routes,
        },
        notes: notes(spec.notes.as_ref(), before.notes)?,
        ..before
    })
}

/// A floating IP. Its address, and whose it is, has to be looked up.
pub(crate) fn floating_ip(
    spec: &FloatingIpSpec,
    before: FloatingIpRecord,
) -> Result<FloatingIpRecord, Invalid> {
    Ok(FloatingIpRecord {
        dns_name: spec.dns_name.clone().unwrap_or(before.dns_name),
        description: text("description", spec.description.as_deref(), before.description)?,
        notes: notes(spec.notes.as_ref(), before.notes)?,
        ..before
    })
}

/// Refuses another address for a floating IP that has one.
pub(crate) fn ensure_same_address(spec: &FloatingIpSpec, now: &FloatingIpRecord) -> Result<(), Invalid> {
    fixed("address", given_address("address", &spec.address)?, now.address)?;
    let network = now.network.to_string();
    fixed("external_network", Some(&spec.external_network).filter(|named| !named.is_empty()), &network)
}
