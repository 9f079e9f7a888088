//! The events of each revision, for watches.

use bytes::Bytes;
use chainfire_proto::mvccpb::{KeyValue, event::EventType};
use flaredb_engine::{EngineError, EventLimits, EventRecord, RevisionEvents};

use crate::{
    Store, StoreError,
    number::{signed, unsigned},
    record,
    refusal::COMPACTED,
};

/// A change to one key.
#[derive(Debug, Clone, PartialEq)]
pub struct StoreEvent {
    /// Whether the key was written or deleted.
    pub kind: EventType,
    /// For a put, the new record. For a delete, the key and the deleting revision.
    pub kv: KeyValue,
    /// The mod revision of the previous record, or 0 if the key did not exist.
    pub previous_revision: i64,
}

/// All events of one revision.
#[derive(Debug, Clone, PartialEq)]
pub struct Revision {
    /// The revision number.
    pub revision: i64,
    /// The events, in order. Never empty.
    pub events: Vec<StoreEvent>,
}

/// A batch of history.
#[derive(Debug, Clone, PartialEq)]
pub struct Events {
    /// The revisions, in order.
    pub revisions: Vec<Revision>,
    /// The revision at which the next read starts.
    pub next: i64,
}

impl Store {
    /// Reads revisions starting at `from`, up to `limits`. The first revision is returned even if it exceeds
    /// them.
    ///
    /// # Errors
    /// If `from` has been compacted or storage fails.
    pub fn events(&self, from: i64, limits: EventLimits) -> Result<Events, StoreError> {
        if from < self.settings()?.compacted {
            return Err(COMPACTED.into());
        }
        let Some(info) = self.namespace() else { return Ok(Events { revisions: Vec::new(), next: from }) };
        // The empty store's initial revision has no events.
        let start = unsigned(from.max(0)).max(info.oldest_revision);
        let batch = self.region().events(info.id, &[], start, limits)?;
        let revisions = batch.revisions.into_iter().map(decode_revision).collect::<Result<_, _>>()?;
        Ok(Events { revisions, next: signed(batch.next) })
    }

    /// Returns the record before an event, or `None` if it did not exist or has been compacted.
    pub fn previous(&self, event: &StoreEvent) -> Result<Option<KeyValue>, StoreError> {
        let Some(info) = self.namespace().filter(|_| event.previous_revision > 0) else { return Ok(None) };
        let version = unsigned(event.previous_revision);
        let row = self.region().version(info.id, &event.kv.key, version)?;
        Ok(row.map(|row| record::from_row(event.kv.key.clone(), &row, version)).transpose()?)
    }
}

fn decode_revision(stored: RevisionEvents) -> Result<Revision, EngineError> {
    let number = stored.revision;
    let events =
        stored.events.into_iter().map(|event| decode_event(event, number)).collect::<Result<_, _>>()?;
    Ok(Revision { revision: signed(number), events })
}

fn decode_event(event: EventRecord, revision: u64) -> Result<StoreEvent, EngineError> {
    let previous_revision = signed(event.previous_version);
    let (kind, kv) = match &event.value {
        Some(row) => (EventType::Put, record::from_row(event.key, row, revision)?),
        None => (EventType::Delete, tombstone(event.key, revision)),
    };
    Ok(StoreEvent { kind, kv, previous_revision })
}

fn tombstone(key: Bytes, revision: u64) -> KeyValue {
    KeyValue { key, mod_revision: signed(revision), ..KeyValue::default() }
}
