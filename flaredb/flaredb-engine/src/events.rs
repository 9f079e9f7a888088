//! The event log for watches: whole revisions, in order, from any retained revision.

use bytes::Bytes;
use rocksdb::{DBRawIterator, Snapshot};

use crate::{
    Engine, EngineError, NamespaceId, NamespaceInfo, ReadError, Region,
    codec::{take_u8, take_u32, take_u64},
    engine::{CAS, HIST},
    keys,
    read::namespace_in,
};

/// Limits for one call to [`Region::events`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EventLimits {
    /// Maximum revisions to scan, including those that did not touch the prefix.
    pub revisions_max: usize,
    /// Maximum bytes of keys and values. The first revision may exceed it.
    pub bytes_max: usize,
}

/// One record that a revision changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EventRecord {
    /// The record's key.
    pub key: Bytes,
    /// The new value, or `None` for a delete.
    pub value: Option<Bytes>,
    /// The previous version, or 0 if the record was absent.
    pub previous_version: u64,
}

/// All events of one revision under the prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RevisionEvents {
    /// The revision number.
    pub revision: u64,
    /// The changed records. Never empty.
    pub events: Vec<EventRecord>,
}

/// A page of revisions, in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EventBatch {
    /// The revisions that touched the prefix.
    pub revisions: Vec<RevisionEvents>,
    /// The first revision that was not scanned, where the next read should start.
    pub next: u64,
}

/// Approximate size of an event, excluding its key.
const EVENT_OVERHEAD_BYTES: u64 = 32;

/// Flags in the first byte of a `hist` row.
const PUT: u8 = 1;
const HAS_SUPERSEDED_BYTES: u8 = 2;

/// A row of `hist`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Event {
    pub(crate) put: bool,
    pub(crate) previous_version: u64,
    /// The size of the superseded key and value. `None` in format 1, which does not track history size.
    pub(crate) superseded_bytes: Option<u32>,
    pub(crate) key: Bytes,
}

impl Event {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut row = Vec::with_capacity(13 + self.key.len());
        let size_flag = if self.superseded_bytes.is_some() { HAS_SUPERSEDED_BYTES } else { 0 };
        let put_flag = if self.put { PUT } else { 0 };
        row.push(put_flag | size_flag);
        row.extend_from_slice(&self.previous_version.to_be_bytes());
        if let Some(bytes) = self.superseded_bytes {
            row.extend_from_slice(&bytes.to_be_bytes());
        }
        row.extend_from_slice(&self.key);
        row
    }

    pub(crate) fn decode(row: &[u8]) -> Result<Self, EngineError> {
        let (flags, rest) = take_u8(row, "event")?;
        let (previous_version, mut key) = take_u64(rest, "event")?;
        let mut superseded_bytes = None;
        if flags & HAS_SUPERSEDED_BYTES != 0 {
            let (bytes, rest) = take_u32(key, "event")?;
            superseded_bytes = Some(bytes);
            key = rest;
        }
        let key = Bytes::copy_from_slice(key);
        Ok(Self { put: flags & PUT != 0, previous_version, superseded_bytes, key })
    }

    /// This event's contribution to the namespace's history size.
    pub(crate) fn history_bytes(&self) -> u64 {
        let key_bytes = u64::try_from(self.key.len()).unwrap_or(u64::MAX);
        self.superseded_bytes.map_or(0, |bytes| u64::from(bytes) + key_bytes + EVENT_OVERHEAD_BYTES)
    }
}

impl Region {
    /// Returns the revisions that touched keys under `prefix`, starting at `from`.
    ///
    /// # Errors
    /// If `from` is no longer retained, the namespace does not exist, or the state cannot be read.
    pub fn events(
        &self,
        namespace: NamespaceId,
        prefix: &[u8],
        from: u64,
        limits: EventLimits,
    ) -> Result<EventBatch, ReadError> {
        self.guarded_read(|| self.read_events(namespace, prefix, from, limits))
    }

    fn read_events(
        &self,
        namespace: NamespaceId,
        prefix: &[u8],
        from: u64,
        limits: EventLimits,
    ) -> Result<EventBatch, ReadError> {
        let view = self.engine().db.snapshot();
        let info = namespace_in(&view, self, namespace)?;
        let options = Engine::total_order_before(keys::namespace_end(namespace));
        let rows = view.raw_iterator_cf_opt(self.engine().family(HIST)?, options);
        let reader = EventReader { engine: self.engine(), view: &view, rows, namespace, prefix, bytes: 0 };
        reader.read_batch(&info, from, limits)
    }
}

/// Reads events starting at revision `from` from a RocksDB snapshot. The scan does not fill the block cache.
pub(crate) fn events_in(
    engine: &Engine,
    view: &Snapshot<'_>,
    info: &NamespaceInfo,
    from: u64,
    limits: EventLimits,
) -> Result<EventBatch, ReadError> {
    let mut options = Engine::total_order_before(keys::namespace_end(info.id));
    options.fill_cache(false);
    let rows = view.raw_iterator_cf_opt(engine.family(HIST)?, options);
    EventReader { engine, view, rows, namespace: info.id, prefix: &[], bytes: 0 }
        .read_batch(info, from, limits)
}

struct EventReader<'a> {
    engine: &'a Engine,
    view: &'a Snapshot<'a>,
    /// Positioned at the first row of the next revision.
    rows: DBRawIterator<'a>,
    namespace: NamespaceId,
    prefix: &'a [u8],
    bytes: usize,
}

impl EventReader<'_> {
    fn read_batch(
        mut self,
        info: &NamespaceInfo,
        from: u64,
        limits: EventLimits,
    ) -> Result<EventBatch, ReadError> {
        if from < info.oldest_revision {
            return Err(ReadError::TooOld { requested: from, oldest: info.oldest_revision });
        }
        if let Some(oldest) = info.migration_gap_end(from - 1) {
            return Err(ReadError::TooOld { requested: from, oldest });
        }
        self.rows.seek(keys::revision(self.namespace, from));
        let mut batch = EventBatch { revisions: Vec::new(), next: from };
        let mut revisions_scanned = 0;
        while batch.next <= info.revision && revisions_scanned < limits.revisions_max {
            let events = self.read_revision(batch.next)?;
            if self.bytes > limits.bytes_max && !batch.revisions.is_empty() {
                break;
            }
            if !events.is_empty() {
                batch.revisions.push(RevisionEvents { revision: batch.next, events });
            }
            batch.next = self.next_revision()?.unwrap_or(info.revision + 1);
            revisions_scanned += 1;
        }
        Ok(batch)
    }

    fn read_revision(&mut self, revision: u64) -> Result<Vec<EventRecord>, EngineError> {
        let start = keys::revision(self.namespace, revision);
        let mut events = Vec::new();
        while let Some((key, row)) = self.rows.item().filter(|(key, _)| key.starts_with(&start)) {
            if !keys::is_id(key) {
                let event = Event::decode(row)?;
                if event.key.starts_with(self.prefix) {
                    events.push(self.read_record(revision, event)?);
                }
            }
            self.rows.next();
        }
        self.rows.status()?;
        Ok(events)
    }

    /// Returns the next revision that has rows. Revision numbers can have gaps.
    fn next_revision(&self) -> Result<Option<u64>, EngineError> {
        let namespace = self.namespace.0.to_be_bytes();
        self.rows.key().filter(|key| key.starts_with(&namespace)).map(keys::revision_of).transpose()
    }

    fn read_record(&mut self, revision: u64, event: Event) -> Result<EventRecord, EngineError> {
        let value = if event.put { Some(self.value(revision, &event.key)?) } else { None };
        self.bytes += event.key.len() + value.as_ref().map_or(0, Bytes::len);
        Ok(EventRecord { key: event.key, value, previous_version: event.previous_version })
    }

    /// Reads the value that `revision` wrote to `key`.
    fn value(&self, revision: u64, key: &[u8]) -> Result<Bytes, EngineError> {
        let row = keys::version(self.namespace, key, revision, true);
        let value = self.view.get_pinned_cf(self.engine.family(CAS)?, row)?;
        let value = value.ok_or(EngineError::Corrupt { what: "history: a put without its value" })?;
        Ok(Bytes::copy_from_slice(&value))
    }
}
