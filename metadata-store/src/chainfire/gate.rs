//! The gate: a key among a service's own that says that its records have moved.
//!
//! Whoever moves them puts it, and no transaction of a service holds while it is there: what was written before is all
//! that there is to move. Since it lies inside the service's prefix, a watch meets it in its place among the revisions,
//! and delivers nothing behind it.

use bytes::Bytes;
use chainfire_client::Revision as Changes;
use chainfire_proto::{
    GATE,
    mvccpb::{self, KeyValue, event::EventType},
};

use super::{event, version};
use crate::{Location, Namespace, Revision, StoreError, wire};

/// The gate of a service. ChainFire knows it by its name as well, and lets nobody write beside it.
pub(crate) fn key(namespace: &Namespace) -> Bytes {
    Bytes::from(format!("{}{GATE}", namespace.prefix))
}

/// What a gate holds that leads there.
pub(crate) fn encode(to: &Location) -> Bytes {
    // Text and numbers alone: there is nothing that JSON could not say.
    serde_json::to_vec(to).unwrap_or_default().into()
}

/// Where a gate leads, as the error that it is to whoever meets it.
pub(super) fn moved(namespace: &Namespace, gate: &KeyValue) -> StoreError {
    match serde_json::from_slice::<Location>(&gate.value) {
        Ok(to) => StoreError::Moved { service: namespace.name.to_owned(), to },
        Err(error) => wire::text(&gate.key).map_or_else(|error| error, |key| StoreError::corrupt(key, error)),
    }
}

/// What a watch of a prefix delivers of the changes of the whole service: those under the prefix, and the end of them at
/// the gate. Changes beside the prefix are progress.
pub(super) fn delivered(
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
        changes.events.into_iter().partition(|change| key_of(change) == gate);
    let own = others.into_iter().filter(|change| key_of(change).starts_with(prefix.as_bytes()));
    let revision = own.map(event).collect::<Result<_, _>>();
    let revision = revision.map(|events| Revision { version: version(changes.revision), events });
    let closed = gates.iter().filter(|change| change.r#type() == EventType::Put);
    let closed = closed.filter_map(|change| change.kv.as_ref()).map(|gate| Err(moved(namespace, gate)));
    [revision].into_iter().chain(closed).collect()
}

fn key_of(change: &mvccpb::Event) -> &[u8] {
    change.kv.as_ref().map_or(&[], |record| &record.key)
}
