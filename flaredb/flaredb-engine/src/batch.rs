//! Collects the changes of consecutive log entries into one atomic write.
//!
//! Later entries must see the unwritten changes of earlier ones, so changes go into an overlay that lookups
//! check first. Each row is passed to RocksDB once, in key order, for locality in the memtable.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use bytes::Bytes;
use rocksdb::WriteBatch;

use crate::{
    Engine, EngineError, NamespaceId, NamespaceInfo, Span,
    engine::{CAS, FAMILIES, HIST, META, RAW},
    fingerprint::Fingerprint,
    gaps::Gaps,
    keys,
    namespace::Table,
    pending::PendingRecords,
    planted,
    recent::{Current, Prefetched, RecentWrites},
    subscriptions::ChangedKey,
    versions::{self, OwnedVersion, Version, VersionReader},
    visit::{PendingWrites, RecordView},
};

type Overlay = BTreeMap<Vec<u8>, Option<Bytes>>;
type NewRow = (Vec<u8>, Bytes);

/// Upper bound on a `WriteBatch`'s overhead per row.
const ROW_OVERHEAD_BYTES: usize = 16;

/// The pending changes of consecutive log entries.
pub(crate) struct Batch<'a> {
    engine: &'a Engine,
    recent_writes: &'a mut RecentWrites,
    pub(crate) gaps: &'a Gaps,
    /// Opened on the first miss in the recent-writes cache.
    version_reader: Option<VersionReader<'a>>,
    prefetched: Prefetched,
    /// The number of existing records that the recent-writes cache did not have.
    cold_records: u64,
    records: PendingRecords,
    /// The `cas` rows for `records`. Their keys are always new.
    versions: Vec<NewRow>,
    /// The `hist` rows added by this batch, in order.
    events: Vec<NewRow>,
    /// Ranges of `hist` keys in which this batch deletes every stored row. The overlay has those deletes too.
    emptied_history: Vec<Range<Vec<u8>>>,
    /// All other puts and deletes, by column family.
    overlays: BTreeMap<&'static str, Overlay>,
    /// The namespace table, including this batch's changes.
    pub(crate) table: Table,
    changed: BTreeSet<NamespaceId>,
    removed: BTreeSet<NamespaceId>,
    /// The keys of this batch's events, in order.
    pub(crate) changed_keys: Vec<ChangedKey>,
    /// The namespaces with changes that their events do not describe.
    pub(crate) rewritten: BTreeSet<NamespaceId>,
}

pub(crate) struct CommittedBatch {
    /// The updated namespace table.
    pub(crate) table: Table,
    /// The namespaces that were changed or removed.
    pub(crate) touched: Vec<NamespaceId>,
    pub(crate) raw_cache_bytes: usize,
    pub(crate) cold_records: u64,
    pub(crate) changed_keys: Vec<ChangedKey>,
    pub(crate) rewritten: BTreeSet<NamespaceId>,
}

impl<'a> Batch<'a> {
    pub(crate) fn new(
        engine: &'a Engine,
        recent_writes: &'a mut RecentWrites,
        gaps: &'a Gaps,
        table: Table,
    ) -> Self {
        Self {
            engine,
            prefetched: std::mem::take(&mut recent_writes.prefetched),
            cold_records: 0,
            recent_writes,
            gaps,
            version_reader: None,
            records: PendingRecords::default(),
            versions: Vec::new(),
            events: Vec::new(),
            emptied_history: Vec::new(),
            overlays: BTreeMap::new(),
            table,
            changed: BTreeSet::new(),
            removed: BTreeSet::new(),
            changed_keys: Vec::new(),
            rewritten: BTreeSet::new(),
        }
    }

    /// Reads a row, including changes in the overlay.
    pub(crate) fn get(&self, family: &'static str, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        if let Some(row) = self.overlays.get(family).and_then(|overlay| overlay.get(key)) {
            return Ok(row.clone());
        }
        if self.in_removed_namespace(family, key) {
            return Ok(None);
        }
        if family == RAW
            && let Some(row) = self.recent_writes.raw(key)
        {
            return Ok(Some(row.clone()));
        }
        let stored = self.engine.db.get_pinned_cf(self.engine.family(family)?, key)?;
        Ok(stored.map(|row| Bytes::copy_from_slice(&row)))
    }

    /// Whether `key` belongs to a namespace that this batch removes.
    pub(crate) fn in_removed_namespace(&self, family: &str, key: &[u8]) -> bool {
        family != META && self.removed.iter().any(|id| key.starts_with(&id.0.to_be_bytes()))
    }

    pub(crate) fn put(&mut self, family: &'static str, key: Vec<u8>, row: impl Into<Bytes>) {
        self.overlays.entry(family).or_default().insert(key, Some(row.into()));
    }

    /// Adds a history row. `key` must contain a revision created by the current command.
    pub(crate) fn add_event(&mut self, key: Vec<u8>, row: impl Into<Bytes>) {
        self.events.push((key, row.into()));
    }

    /// Adds a version of a Strong record at a revision created by the current command. `None` deletes the
    /// record.
    pub(crate) fn add_version(
        &mut self,
        namespace: NamespaceId,
        key: &Bytes,
        version: u64,
        value: Option<Bytes>,
    ) {
        let row = keys::version(namespace, key, version, value.is_some());
        self.versions.push((row, value.clone().unwrap_or_default()));
        self.records.insert(namespace, key, value.map(|value| (version, value)));
    }

    /// Moves added versions and events into the overlays, so that lookups and deletes see them.
    pub(crate) fn move_to_overlays(&mut self) {
        let version_rows = std::mem::take(&mut self.versions);
        let event_rows = std::mem::take(&mut self.events);
        for (family, rows) in [(CAS, version_rows), (HIST, event_rows)] {
            for (key, row) in rows {
                self.put(family, key, row);
            }
        }
    }

    pub(crate) fn delete(&mut self, family: &'static str, key: Vec<u8>) {
        self.overlays.entry(family).or_default().insert(key, None);
    }

    /// Declares that this batch has deleted every stored `hist` row in `range`, so that one range tombstone can
    /// replace the rows' own.
    pub(crate) fn mark_history_emptied(&mut self, range: Range<Vec<u8>>) {
        self.emptied_history.push(range);
    }

    /// Returns up to `limit` rows in `start..end`, in key order, including changes in the overlay. The range
    /// must lie within one namespace or within `meta`.
    pub(crate) fn rows(
        &self,
        family: &'static str,
        start: &[u8],
        end: &[u8],
        limit: usize,
    ) -> Result<Vec<(Vec<u8>, Bytes)>, EngineError> {
        let empty = Overlay::new();
        let overlay = self.overlays.get(family).unwrap_or(&empty);
        let options = Engine::total_order_before(end.to_vec());
        let mut stored = self.engine.db.raw_iterator_cf_opt(self.engine.family(family)?, options);
        stored.seek(start);
        let mut rows = Vec::new();
        while let Some((key, row)) = stored.item() {
            if rows.len() >= limit || self.in_removed_namespace(family, key) {
                break;
            }
            if !overlay.contains_key(key) {
                rows.push((key.to_vec(), Bytes::copy_from_slice(row)));
            }
            stored.next();
        }
        stored.status()?;
        let pending = overlay.range(start.to_vec()..end.to_vec());
        rows.extend(pending.filter_map(|(key, row)| row.clone().map(|row| (key.clone(), row))).take(limit));
        // The stable sort merges the two ordered runs.
        rows.sort_by(|(left, _), (right, _)| left.cmp(right));
        rows.truncate(limit);
        Ok(rows)
    }

    pub(crate) fn engine(&self) -> &'a Engine {
        self.engine
    }

    /// Returns this batch's writes within `span`, as of the span's revision.
    pub(crate) fn pending_writes(&self, namespace: NamespaceId, span: &Span) -> PendingWrites {
        match span.revision {
            None => self.records.range(namespace, span),
            Some(revision) => self.pending_writes_at(revision, namespace, span),
        }
    }

    /// Like [`Batch::pending_writes`], at a revision that this batch may already have advanced past.
    fn pending_writes_at(&self, revision: u64, namespace: NamespaceId, span: &Span) -> PendingWrites {
        let overlay_rows = self.overlays.get(CAS).into_iter().flatten();
        let overlay_rows = overlay_rows.filter_map(|(row, value)| Some((row, value.as_ref()?)));
        let mut latest: BTreeMap<Bytes, OwnedVersion> = BTreeMap::new();
        for (row, value) in overlay_rows.chain(self.versions.iter().map(|(row, value)| (row, value))) {
            let Ok((version, put)) = keys::version_of(row) else { continue };
            let Ok(key) = keys::record_key(row) else { continue };
            let in_span = span.start <= key && span.end.as_ref().is_none_or(|end| key[..] < end[..]);
            if !row.starts_with(&namespace.0.to_be_bytes()) || version > revision || !in_span {
                continue;
            }
            let newest = latest.entry(key.into()).or_insert((0, None));
            if version > newest.0 {
                *newest = (version, put.then(|| value.clone()));
            }
        }
        latest.into_iter().map(|(key, (version, value))| (key, value.map(|value| (version, value)))).collect()
    }

    /// Whether this batch has compacted this stored version of a record. If a delete superseded the version,
    /// its tombstone is compacted too, so nothing else shows that the record is gone.
    pub(crate) fn has_compacted(&self, namespace: NamespaceId, record: RecordView<'_>) -> bool {
        let Some(rows) = self.overlays.get(CAS) else { return false };
        rows.get(&keys::version(namespace, record.key, record.version, true)).is_some_and(Option::is_none)
    }

    /// Returns the current state of a Strong record, or `None` if it is absent.
    pub(crate) fn current(
        &mut self,
        namespace: NamespaceId,
        key: &[u8],
    ) -> Result<Option<Current>, EngineError> {
        let record = Fingerprint::new(namespace, key);
        if let Some(pending) = self.records.get(record) {
            return Ok(pending.as_ref().map(|(version, value)| Current::new(*version, value)));
        }
        if !self.removed.contains(&namespace)
            && let Some(current) = self.recent_writes.strong.get(record)
        {
            return Ok(Some(current));
        }
        self.read_current(namespace, key, record)
    }

    fn read_current(
        &mut self,
        namespace: NamespaceId,
        key: &[u8],
        record: Fingerprint,
    ) -> Result<Option<Current>, EngineError> {
        let start_key = keys::versions_start(namespace, key);
        let is_removed = self.in_removed_namespace(CAS, &start_key);
        let overlay = self.overlays.get(CAS).into_iter().flat_map(|rows| rows.range(start_key.clone()..));
        let mut pending =
            overlay.take_while(|(row, _)| keys::record_prefix(row) == keys::record_prefix(&start_key));
        let pending =
            pending.find_map(|(row, value)| value.as_ref().map(|value| versions::decode(row, value)));
        let stored = match (self.prefetched.get(&record), &mut self.version_reader) {
            _ if is_removed => None,
            (Some(row), _) => *row,
            (None, Some(reader)) => reader.newest(&start_key)?.map(Version::summary),
            (None, slot) => {
                slot.insert(VersionReader::open(self.engine)?).newest(&start_key)?.map(Version::summary)
            }
        };
        self.cold_records += u64::from(stored.is_some());
        // Overlay rows here come from a restore, which may deliver versions in any order. Take the newest.
        let rows = pending.transpose()?.map(Version::summary).into_iter().chain(stored);
        Ok(rows.max_by_key(|(version, _)| *version).and_then(|(_, current)| current))
    }

    /// Returns a record's current value.
    pub(crate) fn value(
        &self,
        namespace: NamespaceId,
        key: &[u8],
        current: Current,
    ) -> Result<Bytes, EngineError> {
        if let Some(Some((_, value))) = self.records.get(Fingerprint::new(namespace, key)) {
            return Ok(value.clone());
        }
        let value = self.get(CAS, &keys::version(namespace, key, current.version, true))?;
        value.ok_or(EngineError::Corrupt { what: "record" })
    }

    pub(crate) fn mark_changed(&mut self, id: NamespaceId) {
        self.changed.insert(id);
    }

    /// Modifies a namespace's metadata. The closure must not change its name or id.
    pub(crate) fn change(&mut self, id: NamespaceId, change: impl FnOnce(&mut NamespaceInfo)) {
        self.mark_changed(id);
        self.table.change(id, change);
    }

    /// Inserts or replaces a namespace's metadata.
    pub(crate) fn update(&mut self, info: NamespaceInfo) {
        self.changed.insert(info.id);
        self.rewritten.insert(info.id);
        self.table.insert(info);
    }

    /// Removes a namespace and all its rows.
    pub(crate) fn remove(&mut self, id: NamespaceId) {
        let start = id.0.to_be_bytes();
        self.versions.retain(|(key, _)| !key.starts_with(&start));
        self.events.retain(|(key, _)| !key.starts_with(&start));
        self.records.remove_namespace(id);
        for (_, overlay) in self.overlays.iter_mut().filter(|(family, _)| **family != META) {
            overlay.retain(|key, _| !key.starts_with(&start));
        }
        self.table.remove(id);
        self.changed.remove(&id);
        self.removed.insert(id);
        self.rewritten.insert(id);
    }

    /// Writes the batch atomically. `namespace_key` gives the key of a namespace's metadata row, and
    /// `applied` is the key and value of the applied-index row.
    pub(crate) fn commit(
        mut self,
        namespace_key: impl Fn(NamespaceId) -> Vec<u8>,
        applied: (Vec<u8>, Vec<u8>),
    ) -> Result<CommittedBatch, EngineError> {
        for id in &self.removed {
            self.overlays.entry(META).or_default().insert(namespace_key(*id), None);
        }
        for info in self.changed.iter().filter_map(|id| self.table.get(*id)) {
            self.overlays.entry(META).or_default().insert(namespace_key(info.id), Some(info.encode().into()));
        }
        if let Some((key, row)) = planted::position(self.engine.db.path(), applied) {
            self.put(META, key, row);
        }
        // Sort for locality: versions of one record, and records with similar keys, become adjacent.
        // The stable sort is faster here, because it finds the runs of commands with ordered keys.
        self.versions.sort_by(|(left, _), (right, _)| left.cmp(right));
        self.gaps.cut_out(self.put_versions());
        let result = self.engine.write(self.build_write_batch()?);
        if !self.rewritten.is_empty() {
            self.gaps.start_epoch();
        }
        self.update_cache(result.is_ok());
        result?;
        let touched = self.changed.union(&self.removed).copied().collect();
        let raw_cache_bytes = self.recent_writes.raw_bytes();
        let Self { table, cold_records, changed_keys, rewritten, .. } = self;
        Ok(CommittedBatch { table, touched, raw_cache_bytes, cold_records, changed_keys, rewritten })
    }

    /// The `cas` keys of all puts in this batch, including restored ones.
    fn put_versions(&self) -> impl Iterator<Item = &Vec<u8>> {
        let overlay = self.overlays.get(CAS).into_iter().flatten();
        let overlay = overlay.filter_map(|(row, value)| value.is_some().then_some(row));
        overlay.chain(self.versions.iter().map(|(row, _)| row)).filter(|row| keys::is_put(row))
    }

    fn build_write_batch(&self) -> Result<WriteBatch, EngineError> {
        // Preallocate, because a buffer that grows by doubling touches twice as much memory.
        let mut write = WriteBatch::with_capacity_bytes(self.bytes_to_write());
        // Range deletes go first. Earlier writes to a removed namespace were already dropped from the
        // overlays, but a restarted restore writes new rows under the same id.
        for id in &self.removed {
            let start = id.0.to_be_bytes();
            let end = keys::namespace_end(*id);
            for family in FAMILIES.into_iter().filter(|family| *family != META) {
                write.delete_range_cf(self.engine.family(family)?, &start[..], &end[..]);
            }
        }
        for range in &self.emptied_history {
            write.delete_range_cf(self.engine.family(HIST)?, &range.start, &range.end);
        }
        for (name, overlay) in &self.overlays {
            let family = self.engine.family(name)?;
            let emptied = if *name == HIST { &self.emptied_history[..] } else { &[] };
            for (key, row) in overlay {
                match row {
                    Some(row) => write.put_cf(family, key, row),
                    None if emptied.iter().any(|range| range.contains(key)) => {}
                    None => write.delete_cf(family, key),
                }
            }
        }
        for (family, rows) in [(CAS, &self.versions), (HIST, &self.events)] {
            let family = self.engine.family(family)?;
            for (key, row) in rows {
                write.put_cf(family, key, row);
            }
        }
        Ok(write)
    }

    fn bytes_to_write(&self) -> usize {
        let rows = self.overlays.values().flatten();
        let rows = rows.map(|(key, row)| key.len() + row.as_ref().map_or(0, Bytes::len));
        let added = self.versions.iter().chain(&self.events).map(|(key, row)| key.len() + row.len());
        rows.chain(added).map(|bytes| bytes + ROW_OVERHEAD_BYTES).sum::<usize>() + ROW_OVERHEAD_BYTES
    }

    /// Updates the recent-writes cache for later batches.
    fn update_cache(&mut self, write_succeeded: bool) {
        if !write_succeeded || !self.removed.is_empty() {
            self.recent_writes.clear();
            return;
        }
        for (record, state) in self.records.iter() {
            let current = state.as_ref().map(|(version, value)| Current::new(*version, value));
            self.recent_writes.strong.set(record, current);
        }
        if let Some(rows) = self.overlays.remove(RAW) {
            self.recent_writes.set_raw(rows);
        }
    }
}
