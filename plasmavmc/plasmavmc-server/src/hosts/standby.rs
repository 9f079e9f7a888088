//! The capacity that nodes keep free for the failure of another.

use std::collections::BTreeMap;

use plasmavmc_placement::Resources;
use uuid::Uuid;

use crate::metadata::records::ReservedRecord;

/// Whether a placement may take the capacity that is kept for failover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Standby {
    Keep,
    Use,
}

pub(crate) fn add_compute(sum: Resources, more: Resources) -> Resources {
    Resources {
        cpus: sum.cpus.saturating_add(more.cpus),
        memory_mib: sum.memory_mib.saturating_add(more.memory_mib),
        ..sum
    }
}

/// Returns what the failure of the node with the reservations `source` would take on each other node.
pub(crate) fn standby_demands<'a>(
    source: &'a ReservedRecord,
    except: Option<Uuid>,
    reservations_of: impl Fn(&str) -> Option<&'a ReservedRecord>,
) -> BTreeMap<&'a str, Resources> {
    let mut demands = BTreeMap::<&str, Resources>::new();
    for (id, node) in source.standby.iter().filter(|(id, _)| Some(**id) != except) {
        // An instance that is moving to its standby node is already counted there.
        let is_counted = reservations_of(node).is_some_and(|reserved| reserved.instances.contains_key(id));
        if let Some(resources) = source.instances.get(id).filter(|_| !is_counted) {
            let demand = demands.entry(node).or_default();
            *demand = add_compute(*demand, *resources);
        }
    }
    demands
}
