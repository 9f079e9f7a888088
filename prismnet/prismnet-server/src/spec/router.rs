//! Validates router and floating IP requests.

use std::collections::BTreeMap;

use prismnet_proto::v1::{FloatingIpSpec, RouterSpec};

use super::{
    InvalidField, ensure_unchanged, notes::notes, parse_optional_address, parse_routes, updated_name,
    updated_text,
};
use crate::metadata::records::{Annotations, FloatingIpRecord, RouterRecord, Stamp};

const ROUTES_MAX: usize = 100;

/// Applies `spec` to an existing or new router. The caller resolves its external gateway and interfaces.
pub(crate) fn router(spec: &RouterSpec, current: Option<RouterRecord>) -> Result<RouterRecord, InvalidField> {
    let current = current.unwrap_or_else(|| RouterRecord {
        name: String::new(),
        description: String::new(),
        is_enabled: true,
        outside: None,
        interfaces: BTreeMap::new(),
        routes: Vec::new(),
        stamp: Stamp::default(),
        notes: Annotations::default(),
    });
    Ok(RouterRecord {
        name: updated_name(spec.name.as_deref(), current.name)?,
        description: updated_text("description", spec.description.as_deref(), current.description)?,
        is_enabled: spec.admin_state_up.unwrap_or(current.is_enabled),
        routes: match &spec.routes {
            Some(requested) => parse_routes("routes", requested, ROUTES_MAX)?,
            None => current.routes,
        },
        notes: notes(spec.notes.as_ref(), current.notes)?,
        ..current
    })
}

/// Applies `spec` to a floating IP. The caller resolves its address and target.
pub(crate) fn floating_ip(
    spec: &FloatingIpSpec,
    current: FloatingIpRecord,
) -> Result<FloatingIpRecord, InvalidField> {
    Ok(FloatingIpRecord {
        dns_name: spec.dns_name.clone().unwrap_or(current.dns_name),
        description: updated_text("description", spec.description.as_deref(), current.description)?,
        notes: notes(spec.notes.as_ref(), current.notes)?,
        ..current
    })
}

/// Rejects a change to a floating IP's address or external network.
pub(crate) fn ensure_same_address(
    spec: &FloatingIpSpec,
    current: &FloatingIpRecord,
) -> Result<(), InvalidField> {
    ensure_unchanged("address", parse_optional_address("address", &spec.address)?, current.address)?;
    let network = current.network.to_string();
    ensure_unchanged(
        "external_network",
        Some(&spec.external_network).filter(|requested| !requested.is_empty()),
        &network,
    )
}
