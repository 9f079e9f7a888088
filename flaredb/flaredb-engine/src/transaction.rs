//! A command's transactional access to a region. It is the extension point for all command sets
//! ([`Region::apply_with`](crate::Region::apply_with)), including FlareDB's.
//!
//! A command sees what the ones before it in the same run have done, although nothing is written before the run ends.
//! Beside records there are *aux rows*: small rows of a namespace with no history, part of its snapshots and its hash.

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
};

/// The state as the commands so far have left it, and the ways to change it.
pub struct Transaction<'a> {
    pub(crate) batch: Batch<'a>,
    pub(crate) region: RegionId,
    /// As the commands so far have left it.
    pub(crate) format: u32,
}

impl std::fmt::Debug for Transaction<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Transaction").field("region", &self.region).finish_non_exhaustive()
    }
}

/// A revision in the making. What it writes can be read at once; the namespace is at it when it is finished.
#[derive(Debug)]
pub struct Revision {
    namespace: NamespaceId,
    number: u64,
    position: u32,
    growth: Growth,
    history_bytes: u64,
}

impl Revision {
    /// Its number.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Whether nothing was written so far.
    pub fn is_empty(&self) -> bool {
        self.position == 0
    }
}

impl Transaction<'_> {
    /// The state's [`crate::format`]: whatever a command has not always done depends on it.
    pub fn format(&self) -> u32 {
        self.format
    }

    /// Raises the format; one that the state has passed changes nothing.
    pub(crate) fn raise_format(&mut self, to: u32) -> Result<(), EngineError> {
        if format::known(to)? > self.format {
            self.format = to;
            self.batch.put(META, region::format_key(self.region), to.to_be_bytes().to_vec());
        }
        Ok(())
    }

    /// What is known about a namespace; `None`: there is none of this number.
    pub fn namespace(&self, id: NamespaceId) -> Option<&Arc<NamespaceInfo>> {
        self.batch.table.get(id)
    }

    /// The Strong namespace of this name, which is made if it is not there; a new one is at `revision`, or behind the
    /// last revision that any namespace of the region has had.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn ensure_namespace(&mut self, name: &str, revision: u64) -> Result<NamespaceId, EngineError> {
        if let Some(info) = self.batch.table.named(name) {
            return Ok(info.id);
        }
        let info = NamespaceInfo { revision, ..NamespaceInfo::empty(name.to_owned()) };
        Ok(add_namespace(self, info)?.id)
    }

    /// Which version of a record is the newest, without its value; `None`: there is no such record.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn current(&mut self, namespace: NamespaceId, key: &[u8]) -> Result<Option<Current>, EngineError> {
        self.batch.current(namespace, key)
    }

    /// A record.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn get(&mut self, namespace: NamespaceId, key: &[u8]) -> Result<Option<Versioned>, EngineError> {
        let Some(current) = self.batch.current(namespace, key)? else { return Ok(None) };
        let value = self.batch.value(namespace, key, current)?;
        Ok(Some(Versioned { value, version: current.version }))
    }

    /// Moves the namespace on to a revision that is of another store, of which nothing else is known; never back.
    pub fn skip_to(&mut self, namespace: NamespaceId, revision: u64) {
        self.batch.change(namespace, |info| info.revision = info.revision.max(revision));
    }

    /// Begins the revision that follows the namespace's last one. One at a time, finished before the command ends.
    pub fn begin(&self, info: &NamespaceInfo) -> Revision {
        self.begin_at(info, info.revision + 1)
    }

    /// As [`Transaction::begin`], under a number that is larger than that of the last one.
    pub(crate) fn begin_at(&self, info: &NamespaceInfo, number: u64) -> Revision {
        Revision { namespace: info.id, number, position: 0, growth: Growth::default(), history_bytes: 0 }
    }

    /// Puts a record that is not there yet, at a version that the namespace has passed. No history tells of it.
    pub(crate) fn take_in(&mut self, namespace: NamespaceId, key: &[u8], value: Bytes, version: u64) {
        let mut growth = Growth::default();
        growth.add(None, Some(key.len() + value.len()));
        self.batch.add_version(namespace, key, version, Some(value));
        self.batch.change(namespace, |info| growth.of(info).set(info));
    }

    /// Puts a value, or deletes the record (`None`), which was `before` until now. No revision writes a key twice.
    pub fn write(
        &mut self,
        revision: &mut Revision,
        key: &Bytes,
        value: Option<Bytes>,
        before: Option<Current>,
    ) {
        let (namespace, number) = (revision.namespace, revision.number);
        let size = |value_bytes: usize| key.len() + value_bytes;
        let after = value.as_ref().map(|value| size(value.len()));
        revision.growth.add(before.map(|before| size(before.value_bytes)), after);
        let previous_version = before.map_or(0, |before| before.version);
        let superseded_bytes = before.map_or(0, |before| size(before.value_bytes));
        let superseded_bytes =
            (self.format >= 2).then(|| u32::try_from(superseded_bytes).unwrap_or(u32::MAX));
        let event = Event { put: value.is_some(), previous_version, superseded_bytes, key: key.clone() };
        revision.history_bytes += event.history_bytes();
        self.batch.add_event(keys::event(namespace, number, revision.position), event.encode());
        revision.position += 1;
        if value.is_none() && planted::has(Bug::NoTombstone) {
            return;
        }
        let resets = planted::has(Bug::VersionReset) && previous_version == 0;
        self.batch.add_version(namespace, key, if resets { 1 } else { number }, value);
    }

    /// Moves the namespace to the revision, unless that has written nothing.
    pub fn finish(&mut self, revision: &Revision) {
        if revision.is_empty() {
            return;
        }
        self.batch.change(revision.namespace, |info| {
            revision.growth.of(info).set(info);
            info.history_bytes = info.history_bytes.saturating_add(revision.history_bytes);
            info.revision = revision.number;
        });
    }

    /// An aux row.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn aux(&self, namespace: NamespaceId, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.batch.get(RAW, &keys::record(namespace, key))
    }

    /// Puts an aux row.
    pub fn put_aux(&mut self, namespace: NamespaceId, key: &[u8], row: impl Into<Bytes>) {
        self.batch.put(RAW, keys::record(namespace, key), row);
        self.batch.note_change(namespace);
    }

    /// Deletes an aux row.
    pub fn delete_aux(&mut self, namespace: NamespaceId, key: &[u8]) {
        self.batch.delete(RAW, keys::record(namespace, key));
        self.batch.note_change(namespace);
    }

    /// The aux rows from `start` to before `end`, in order, at most `limit` of them.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn aux_rows(
        &self,
        namespace: NamespaceId,
        start: &[u8],
        end: &[u8],
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, EngineError> {
        let (start, end) = (keys::record(namespace, start), keys::record(namespace, end));
        let rows = self.batch.rows(RAW, &start, &end, limit)?.into_iter();
        rows.map(|(key, row)| Ok((Bytes::copy_from_slice(keys::user_key(&key)?), row))).collect()
    }
}
