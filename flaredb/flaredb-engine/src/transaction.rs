//! A command's transactional access to a region. It is the extension point for all command sets
//! ([`Region::apply_with`](crate::Region::apply_with)), including FlareDB's.
//!
//! A command sees the effects of earlier commands in the same batch, although nothing is written until the
//! batch ends. Besides records, a namespace has *aux rows*: small unversioned rows that are included in
//! snapshots and in the state hash.

use std::sync::Arc;

use bytes::Bytes;

use crate::{
    EngineError, NamespaceId, NamespaceInfo, RegionId, Versioned,
    batch::Batch,
    counters::add_namespace,
    engine::{META, RAW},
    events::Event,
    format,
    growth::Growth,
    keys,
    planted::{self, Bug},
    recent::Current,
    region,
    subscriptions::ChangedKey,
};

/// Read-write access to a region's state, including the changes of earlier commands in the batch.
pub struct Transaction<'a> {
    pub(crate) batch: Batch<'a>,
    pub(crate) region: RegionId,
    /// The state format, including any raise earlier in the batch.
    pub(crate) format: u32,
}

impl std::fmt::Debug for Transaction<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Transaction").field("region", &self.region).finish_non_exhaustive()
    }
}

/// An open revision. Its writes are readable immediately, and [`Transaction::finish`] advances the namespace
/// to it.
#[derive(Debug)]
pub struct Revision {
    namespace: NamespaceId,
    number: u64,
    position: u32,
    growth: Growth,
    history_bytes: u64,
}

impl Revision {
    /// The revision number.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Whether nothing was written so far.
    pub fn is_empty(&self) -> bool {
        self.position == 0
    }
}

impl Transaction<'_> {
    /// The state's [`crate::format`]. Any change to a command's behaviour must be gated on it.
    pub fn format(&self) -> u32 {
        self.format
    }

    /// Raises the format, unless it is already at least `to`.
    pub(crate) fn raise_format(&mut self, to: u32) -> Result<(), EngineError> {
        if format::check_supported(to)? > self.format {
            self.format = to;
            self.batch.put(META, region::format_key(self.region), to.to_be_bytes().to_vec());
        }
        Ok(())
    }

    /// Looks up a namespace by id.
    pub fn namespace(&self, id: NamespaceId) -> Option<&Arc<NamespaceInfo>> {
        self.batch.table.get(id)
    }

    /// Returns the id of the Strong namespace `name`, creating it if needed. A new namespace starts at
    /// `revision`, or later if that is needed to avoid reusing the revisions of deleted namespaces.
    pub fn ensure_namespace(&mut self, name: &str, revision: u64) -> Result<NamespaceId, EngineError> {
        if let Some(info) = self.batch.table.get_by_name(name) {
            return Ok(info.id);
        }
        let info = NamespaceInfo { revision, ..NamespaceInfo::empty(name.to_owned()) };
        Ok(add_namespace(self, info)?.id)
    }

    /// Returns a record's current version without its value, or `None` if it is absent.
    pub fn current(&mut self, namespace: NamespaceId, key: &[u8]) -> Result<Option<Current>, EngineError> {
        self.batch.current(namespace, key)
    }

    /// Reads a record.
    pub fn get(&mut self, namespace: NamespaceId, key: &[u8]) -> Result<Option<Versioned>, EngineError> {
        let Some(current) = self.batch.current(namespace, key)? else { return Ok(None) };
        let value = self.batch.value(namespace, key, current)?;
        Ok(Some(Versioned { value, version: current.version }))
    }

    /// Advances the namespace to `revision`, such as one from another store, without recording events. Never
    /// moves it back.
    pub fn skip_to(&mut self, namespace: NamespaceId, revision: u64) {
        self.batch.rewritten.insert(namespace);
        self.batch.change(namespace, |info| info.revision = info.revision.max(revision));
    }

    /// Opens the namespace's next revision. Only one may be open at a time, and it must be finished before
    /// the command returns.
    pub fn begin(&self, info: &NamespaceInfo) -> Revision {
        self.begin_at(info, info.revision + 1)
    }

    /// Like [`Transaction::begin`], with an explicit number, which must exceed the current revision.
    pub(crate) fn begin_at(&self, info: &NamespaceInfo, number: u64) -> Revision {
        Revision { namespace: info.id, number, position: 0, growth: Growth::default(), history_bytes: 0 }
    }

    /// Inserts a new record at a past version, without recording an event.
    pub(crate) fn import_record(&mut self, namespace: NamespaceId, key: &Bytes, value: Bytes, version: u64) {
        self.batch.rewritten.insert(namespace);
        let mut growth = Growth::default();
        growth.add(None, Some(key.len() + value.len()));
        self.batch.add_version(namespace, key, version, Some(value));
        self.batch.change(namespace, |info| growth.resulting_size(info).store_in(info));
    }

    /// Puts `value`, or deletes the record if it is `None`. `previous` is the record's current state. A
    /// revision must not write a key twice.
    pub fn write(
        &mut self,
        revision: &mut Revision,
        key: &Bytes,
        value: Option<Bytes>,
        previous: Option<Current>,
    ) {
        let namespace = revision.namespace;
        let number = revision.number;
        let size = |value_bytes: usize| key.len() + value_bytes;
        let new_size = value.as_ref().map(|value| size(value.len()));
        revision.growth.add(previous.map(|previous| size(previous.value_bytes)), new_size);
        let previous_version = previous.map_or(0, |previous| previous.version);
        let superseded_bytes = previous.map_or(0, |previous| size(previous.value_bytes));
        let superseded_bytes =
            (self.format >= 2).then(|| u32::try_from(superseded_bytes).unwrap_or(u32::MAX));
        let event = Event { put: value.is_some(), previous_version, superseded_bytes, key: key.clone() };
        revision.history_bytes += event.history_bytes();
        self.batch.add_event(keys::event(namespace, number, revision.position), event.encode());
        self.batch.changed_keys.push(ChangedKey { namespace, revision: number, key: event.key });
        revision.position += 1;
        if value.is_none() && planted::has(Bug::NoTombstone) {
            return;
        }
        let reset_version = planted::has(Bug::VersionReset) && previous_version == 0;
        self.batch.add_version(namespace, key, if reset_version { 1 } else { number }, value);
    }

    /// Advances the namespace to `revision`, unless the revision is empty.
    pub fn finish(&mut self, revision: &Revision) {
        if revision.is_empty() {
            return;
        }
        self.batch.change(revision.namespace, |info| {
            revision.growth.resulting_size(info).store_in(info);
            info.history_bytes = info.history_bytes.saturating_add(revision.history_bytes);
            info.revision = revision.number;
        });
    }

    /// Reads one aux row.
    pub fn aux(&self, namespace: NamespaceId, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.batch.get(RAW, &keys::record(namespace, key))
    }

    /// Puts an aux row.
    pub fn put_aux(&mut self, namespace: NamespaceId, key: &[u8], row: impl Into<Bytes>) {
        self.batch.put(RAW, keys::record(namespace, key), row);
        self.batch.mark_changed(namespace);
    }

    /// Deletes an aux row.
    pub fn delete_aux(&mut self, namespace: NamespaceId, key: &[u8]) {
        self.batch.delete(RAW, keys::record(namespace, key));
        self.batch.mark_changed(namespace);
    }

    /// Reads up to `limit` aux rows in `start..end`, in key order.
    pub fn aux_rows(
        &self,
        namespace: NamespaceId,
        start: &[u8],
        end: &[u8],
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, EngineError> {
        let start = keys::record(namespace, start);
        let end = keys::record(namespace, end);
        let rows = self.batch.rows(RAW, &start, &end, limit)?.into_iter();
        rows.map(|(key, row)| Ok((Bytes::copy_from_slice(keys::user_key(&key)?), row))).collect()
    }
}
