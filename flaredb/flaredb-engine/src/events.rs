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

/// Bounds of one read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EventLimits {
    /// Most revisions to look at, also of those that did not touch the prefix.
    pub revisions_max: usize,
    /// Most bytes of keys and values, but for the first revision.
    pub bytes_max: usize,
}

/// One record that a revision changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EventRecord {
    /// Its key.
    pub key: Bytes,
    /// Its new value; `None`: it was deleted.
    pub value: Option<Bytes>,
    /// The version that it had before; 0: it was absent.
    pub previous_version: u64,
}

/// A whole revision, as far as it touched the prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RevisionEvents {
    /// Its number.
    pub revision: u64,
    /// What it changed; never empty.
    pub events: Vec<EventRecord>,
}

/// Revisions in order, and where to go on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EventBatch {
    /// The revisions that touched the prefix.
    pub revisions: Vec<RevisionEvents>,
    /// The first revision that was not looked at.
    pub next: u64,
}

/// What an event itself takes beside its key, about.
const EVENT_BYTES: u64 = 32;

/// Bits of the first byte of a row of `hist`.
const PUT: u8 = 1;
const COUNTED: u8 = 2;

/// A row of `hist`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Event {
    pub(crate) put: bool,
    pub(crate) previous_version: u64,
    /// Bytes of key and value that it superseded. `None`: of format 1, which does not count what history takes.
    pub(crate) superseded_bytes: Option<u32>,
    pub(crate) key: Bytes,
}

impl Event {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut row = Vec::with_capacity(13 + self.key.len());
        let counted = if self.superseded_bytes.is_some() { COUNTED } else { 0 };
        row.push(if self.put { PUT } else { 0 } | counted);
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
        if flags & COUNTED != 0 {
            let (bytes, rest) = take_u32(key, "event")?;
            (superseded_bytes, key) = (Some(bytes), rest);
        }
        let key = Bytes::copy_from_slice(key);
        Ok(Self { put: flags & PUT != 0, previous_version, superseded_bytes, key })
    }

    /// What history takes for it.
    pub(crate) fn history_bytes(&self) -> u64 {
        let key_bytes = u64::try_from(self.key.len()).unwrap_or(u64::MAX);
        self.superseded_bytes.map_or(0, |bytes| u64::from(bytes) + key_bytes + EVENT_BYTES)
    }
}

impl Region {
    /// The revisions from `from` on that touched keys under `prefix`.
    ///
    /// # Errors
    /// When `from` is not retained any more, the namespace is gone, or the state cannot be read.
    pub fn events(
        &self,
        namespace: NamespaceId,
        prefix: &[u8],
        from: u64,
        limits: EventLimits,
    ) -> Result<EventBatch, ReadError> {
        self.whole(|| self.read_events(namespace, prefix, from, limits))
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
        let end = Engine::in_order_before(keys::namespace_end(namespace));
        let rows = view.raw_iterator_cf_opt(self.engine().family(HIST)?, end);
        let reading = Reading { engine: self.engine(), view: &view, rows, namespace, prefix, bytes: 0 };
        reading.batch(&info, from, limits)
    }
}

/// What the revisions from `from` on did, as a view of the database has it. It leaves nothing in the cache.
pub(crate) fn events_in(
    engine: &Engine,
    view: &Snapshot<'_>,
    info: &NamespaceInfo,
    from: u64,
    limits: EventLimits,
) -> Result<EventBatch, ReadError> {
    let mut options = Engine::in_order_before(keys::namespace_end(info.id));
    options.fill_cache(false);
    let rows = view.raw_iterator_cf_opt(engine.family(HIST)?, options);
    Reading { engine, view, rows, namespace: info.id, prefix: &[], bytes: 0 }.batch(info, from, limits)
}

struct Reading<'a> {
    engine: &'a Engine,
    view: &'a Snapshot<'a>,
    /// Stands at the first row of the revision that comes next.
    rows: DBRawIterator<'a>,
    namespace: NamespaceId,
    prefix: &'a [u8],
    bytes: usize,
}

impl Reading<'_> {
    fn batch(
        mut self,
        info: &NamespaceInfo,
        from: u64,
        limits: EventLimits,
    ) -> Result<EventBatch, ReadError> {
        if from < info.oldest_revision {
            return Err(ReadError::TooOld { requested: from, oldest: info.oldest_revision });
        }
        if let Some(oldest) = info.passed_over(from - 1) {
            return Err(ReadError::TooOld { requested: from, oldest });
        }
        self.rows.seek(keys::revision(self.namespace, from));
        let mut batch = EventBatch { revisions: Vec::new(), next: from };
        let mut looked_at = 0;
        while batch.next <= info.revision && looked_at < limits.revisions_max {
            let events = self.revision(batch.next)?;
            if self.bytes > limits.bytes_max && !batch.revisions.is_empty() {
                break;
            }
            if !events.is_empty() {
                batch.revisions.push(RevisionEvents { revision: batch.next, events });
            }
            batch.next = self.next()?.unwrap_or(info.revision + 1);
            looked_at += 1;
        }
        Ok(batch)
    }

    fn revision(&mut self, revision: u64) -> Result<Vec<EventRecord>, EngineError> {
        let start = keys::revision(self.namespace, revision);
        let mut events = Vec::new();
        while let Some((key, row)) = self.rows.item().filter(|(key, _)| key.starts_with(&start)) {
            if !keys::is_id(key) {
                let event = Event::decode(row)?;
                if event.key.starts_with(self.prefix) {
                    events.push(self.record(revision, event)?);
                }
            }
            self.rows.next();
        }
        self.rows.status()?;
        Ok(events)
    }

    /// The next revision that there is anything of; numbers may be passed over.
    fn next(&self) -> Result<Option<u64>, EngineError> {
        let namespace = self.namespace.0.to_be_bytes();
        self.rows.key().filter(|key| key.starts_with(&namespace)).map(keys::revision_of).transpose()
    }

    fn record(&mut self, revision: u64, event: Event) -> Result<EventRecord, EngineError> {
        let value = if event.put { Some(self.value(revision, &event.key)?) } else { None };
        self.bytes += event.key.len() + value.as_ref().map_or(0, Bytes::len);
        Ok(EventRecord { key: event.key, value, previous_version: event.previous_version })
    }

    /// The value that a revision put.
    fn value(&self, revision: u64, key: &[u8]) -> Result<Bytes, EngineError> {
        let row = keys::version(self.namespace, key, revision, true);
        let value = self.view.get_pinned_cf(self.engine.family(CAS)?, row)?;
        let value = value.ok_or(EngineError::Corrupt { what: "history: a put without its value" })?;
        Ok(Bytes::copy_from_slice(&value))
    }
}
