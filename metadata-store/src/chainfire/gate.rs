//! The gate: a key in a service's prefix that marks its records as migrated.
//!
//! The migration writes the gate. All of the service's transactions fail while it exists, so only earlier
//! writes need to be copied. Because the gate is inside the prefix, a watch sees it in revision order and
//! delivers nothing after it.

use bytes::Bytes;
use chainfire_client::Revision as Changes;
use chainfire_proto::{
    GATE,
    mvccpb::{self, KeyValue, event::EventType},
};

use super::{event, version};
use crate::{Location, Namespace, Revision, StoreError, wire};

/// Returns the service's gate key. ChainFire also recognizes this name and rejects other writes under the
/// prefix.
pub(crate) fn key(namespace: &Namespace) -> Bytes {
    Bytes::from(format!("{}{GATE}", namespace.prefix))
}

/// Encodes the value of a gate that redirects to `to`.
pub(crate) fn encode(to: &Location) -> Bytes {
    // A location holds only strings and numbers, so serialization cannot fail.
    serde_json::to_vec(to).unwrap_or_default().into()
}

/// Returns the [`StoreError::Moved`] that carries the gate's destination.
pub(super) fn moved_error(namespace: &Namespace, gate: &KeyValue) -> StoreError {
    match serde_json::from_slice::<Location>(&gate.value) {
        Ok(to) => StoreError::Moved { service: namespace.name.to_owned(), to },
        Err(error) => {
            wire::decode_key(&gate.key).map_or_else(|error| error, |key| StoreError::corrupt(key, error))
        }
    }
}

/// Filters one revision of the namespace for a watch on `prefix`, and appends an error if it wrote the gate.
/// A revision with no changes under `prefix` becomes a progress notification.
pub(super) fn filter_revision(
    namespace: &Namespace,
    prefix: &str,
    changes: Result<Changes, StoreError>,
) -> Vec<Result<Revision, StoreError>> {
    let changes = match changes {
        Ok(changes) => changes,
        Err(error) => return vec![Err(error)],
    };
    let gate = key(namespace);
    let (gates, others): (Vec<_>, Vec<_>) =
        changes.events.into_iter().partition(|change| event_key(change) == gate);
    let matching = others.into_iter().filter(|change| event_key(change).starts_with(prefix.as_bytes()));
    let events = matching.map(event).collect::<Result<_, _>>();
    let revision = events.map(|events| Revision { version: version(changes.revision), events });
    let gate_puts = gates.iter().filter(|change| change.r#type() == EventType::Put);
    let moved_errors =
        gate_puts.filter_map(|change| change.kv.as_ref()).map(|gate| Err(moved_error(namespace, gate)));
    [revision].into_iter().chain(moved_errors).collect()
}

fn event_key(change: &mvccpb::Event) -> &[u8] {
    change.kv.as_ref().map_or(&[], |record| &record.key)
}
