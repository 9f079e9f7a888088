//! A region: the part of the state that one consensus group replicates.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, RwLock,
        atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering},
    },
};

use bytes::Bytes;
use flaredb_proto::v1::FlareResponse;

use crate::{
    Durability, Engine, EngineError, Install, NamespaceId, NamespaceInfo, ReadError, RegionId, Snapshot,
    apply,
    batch::Batch,
    cache_only::{record_error, require_disk},
    codec::take_u64,
    engine::META,
    format,
    gaps::{Gaps, Report},
    install,
    namespace::Table,
    recent::{RecentWrites, VersionCache},
    revision_skip,
    subscriptions::Subscriptions,
    transaction::Transaction,
};

const APPLIED: u8 = b'a';
const INSTALLING: u8 = b'i';
const NAMESPACE: u8 = b'n';
const COUNTERS: u8 = b'c';
const STAGED: u8 = b's';
const FORMAT: u8 = b'v';

/// A region's applied log position.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Applied {
    /// The index of the last applied entry, or 0 if there is no such entry.
    pub index: u64,
    /// Opaque data that the caller stores with the index.
    pub host: Bytes,
}

/// One entry to apply.
#[derive(Debug, Clone, Copy)]
pub struct Entry<'a> {
    /// The entry's log index. Indexes are consecutive.
    pub index: u64,
    /// The encoded command, which for [`Region::apply`] is a `FlareRequest`. `None` only advances the applied
    /// index.
    pub command: Option<&'a Bytes>,
}

type Listener = Box<dyn Fn(&[NamespaceId]) + Send + Sync>;

struct Inner {
    engine: Engine,
    id: RegionId,
    /// The namespace table that reads use. Replaced after each write.
    table: RwLock<Table>,
    applied: RwLock<Applied>,
    format: AtomicU32,
    flushed: AtomicU64,
    /// A seqlock counter that is odd during a snapshot installation. A read that overlaps a change of it is
    /// invalid.
    installs: AtomicU64,
    /// The part of the recent-writes cache that is shared with readers.
    version_cache: Arc<VersionCache>,
    /// The size of the rest of that cache. Metrics must not wait for the writer, which may wait for the disk.
    raw_cache_bytes: AtomicUsize,
    /// See [`Region::cold_records`].
    cold_records: AtomicU64,
    /// Serializes writers and holds the recent-writes cache.
    writer: Mutex<RecentWrites>,
    gaps: Gaps,
    subscriptions: Arc<Subscriptions>,
    listener: RwLock<Option<Listener>>,
}

/// A region of the node's database. Clones share it.
#[derive(Clone)]
pub struct Region(Arc<Inner>);

impl std::fmt::Debug for Region {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Region").field("id", &self.0.id).field("applied", &self.applied().index).finish()
    }
}

/// Encodes a region's key in `meta`.
pub(crate) fn meta_key(region: RegionId, kind: u8, rest: &[u8]) -> Vec<u8> {
    let mut key = region.0.to_be_bytes().to_vec();
    key.push(kind);
    key.extend_from_slice(rest);
    key
}

/// The key of a namespace's metadata.
pub(crate) fn namespace_key(region: RegionId, id: NamespaceId) -> Vec<u8> {
    meta_key(region, NAMESPACE, &id.0.to_be_bytes())
}

/// The key of a namespace whose restore has not finished.
pub(crate) fn staged_key(region: RegionId, id: NamespaceId) -> Vec<u8> {
    meta_key(region, STAGED, &id.0.to_be_bytes())
}

/// The key range of staged namespaces.
pub(crate) fn staged_range(region: RegionId) -> (Vec<u8>, Vec<u8>) {
    (meta_key(region, STAGED, &[]), meta_key(region, STAGED + 1, &[]))
}

/// Whether a `meta` key is part of the region's replicated state. The applied index is not.
pub(crate) fn is_state(region: RegionId, key: &[u8]) -> bool {
    let kind = key.strip_prefix(&region.0.to_be_bytes()).and_then(<[u8]>::first);
    matches!(kind, Some(&(NAMESPACE | COUNTERS | STAGED | FORMAT)))
}

/// Whether a `meta` key belongs to a namespace, live or staged.
pub(crate) fn is_namespace(region: RegionId, key: &[u8]) -> bool {
    let kind = key.strip_prefix(&region.0.to_be_bytes()).and_then(<[u8]>::first);
    matches!(kind, Some(&(NAMESPACE | STAGED)))
}

/// The key of the region-wide counters.
pub(crate) fn counters_key(region: RegionId) -> Vec<u8> {
    meta_key(region, COUNTERS, &[])
}

pub(crate) fn format_key(region: RegionId) -> Vec<u8> {
    meta_key(region, FORMAT, &[])
}

/// The key that marks an unfinished snapshot installation.
pub(crate) fn installing_key(region: RegionId) -> Vec<u8> {
    meta_key(region, INSTALLING, &[])
}

/// Encodes the key and value of the applied-index row.
pub(crate) fn applied_row(region: RegionId, applied: &Applied) -> (Vec<u8>, Vec<u8>) {
    let mut row = applied.index.to_be_bytes().to_vec();
    row.extend_from_slice(&applied.host);
    (meta_key(region, APPLIED, &[]), row)
}

impl Region {
    pub(crate) fn load(engine: Engine, id: RegionId) -> Result<Self, EngineError> {
        install::wipe_unfinished(&engine, id)?;
        let table = read_table(&engine, id)?;
        let applied = read_applied(&engine, id)?;
        let recent_writes = RecentWrites::new(engine.recent_bytes_max);
        Ok(Self(Arc::new(Inner {
            flushed: AtomicU64::new(applied.index),
            table: RwLock::new(table),
            applied: RwLock::new(applied),
            format: AtomicU32::new(format::read(&engine, id)?),
            installs: AtomicU64::new(0),
            version_cache: Arc::clone(&recent_writes.strong),
            raw_cache_bytes: AtomicUsize::new(0),
            cold_records: AtomicU64::new(0),
            writer: Mutex::new(recent_writes),
            gaps: Gaps::default(),
            subscriptions: Arc::default(),
            listener: RwLock::new(None),
            engine,
            id,
        })))
    }

    /// Applies entries that hold FlareDB commands and advances to `applied`, in one atomic write. Returns one
    /// response per entry.
    ///
    /// Entries at or below the applied index are skipped, so they can be replayed after a restart.
    ///
    /// # Errors
    /// If RocksDB fails or a command cannot be decoded. The replica can then no longer be trusted.
    pub fn apply(&self, entries: &[Entry<'_>], applied: Applied) -> Result<Vec<FlareResponse>, EngineError> {
        let responses = self.apply_with(entries, applied, |transaction, index, command| {
            match revision_skip::gap(command) {
                Some(gap) => revision_skip::apply(transaction, gap).map(|()| FlareResponse::default()),
                None => apply::apply_request(transaction, index, command),
            }
        })?;
        Ok(responses.into_iter().map(Option::unwrap_or_default).collect())
    }

    /// Like [`Region::apply`], for a custom command set. `apply` is called with each entry's index and
    /// command.
    ///
    /// The response is `None` for empty entries, for entries that were already applied, and for commands that
    /// raise the [`mod@format`], which the engine handles itself.
    ///
    /// `apply` must be deterministic. If it fails, nothing is written.
    ///
    /// # Errors
    /// When RocksDB or `apply` fails: the replica can no longer be trusted.
    pub fn apply_with<T>(
        &self,
        entries: &[Entry<'_>],
        applied: Applied,
        mut apply: impl FnMut(&mut Transaction<'_>, u64, &Bytes) -> Result<T, EngineError>,
    ) -> Result<Vec<Option<T>>, EngineError> {
        let mut recent_writes = self.lock_writer();
        let applied_index = self.applied().index;
        if applied.index < applied_index {
            return Ok(entries.iter().map(|_| None).collect());
        }
        let table = self.table();
        self.0.gaps.accept_reports(&self.0.engine, &table);
        let batch = Batch::new(&self.0.engine, &mut recent_writes, &self.0.gaps, table);
        let mut transaction = Transaction { batch, region: self.0.id, format: self.format() };
        let mut responses = Vec::with_capacity(entries.len());
        for entry in entries {
            let command = entry.command.filter(|_| entry.index > applied_index);
            if let Some(format) = command.and_then(|command| format::raised_by(command)) {
                transaction.raise_format(format)?;
                responses.push(None);
                continue;
            }
            let response = command.map(|command| apply(&mut transaction, entry.index, command));
            responses.push(response.transpose().inspect_err(|error| self.0.engine.report(error))?);
        }
        let format = transaction.format;
        let key_for = |id| namespace_key(self.0.id, id);
        let committed = transaction.batch.commit(key_for, applied_row(self.0.id, &applied))?;
        *self.0.table.write().unwrap_or_else(PoisonError::into_inner) = committed.table.clone();
        self.0.raw_cache_bytes.store(committed.raw_cache_bytes, Ordering::Relaxed);
        self.0.cold_records.store(committed.cold_records, Ordering::Relaxed);
        self.0.format.store(format, Ordering::Release);
        if self.0.engine.durability == Durability::Synced {
            self.0.flushed.store(applied.index, Ordering::Release);
        }
        *self.0.applied.write().unwrap_or_else(PoisonError::into_inner) = applied;
        self.0.subscriptions.publish(&committed.changed_keys, &committed.rewritten, &committed.table);
        self.notify_listener(&committed.touched);
        Ok(responses)
    }

    fn notify_listener(&self, touched: &[NamespaceId]) {
        let listener = self.0.listener.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(listener) = listener.as_ref().filter(|_| !touched.is_empty()) {
            listener(touched);
        }
    }

    /// Returns the applied log position.
    pub fn applied(&self) -> Applied {
        self.0.applied.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The state's [`mod@format`].
    pub fn format(&self) -> u32 {
        self.0.format.load(Ordering::Acquire)
    }

    /// Upgrades the state to the newest format. Use it only if there are no other replicas.
    pub fn take_newest_format(&self) -> Result<(), EngineError> {
        if self.format() == format::NEWEST {
            return Ok(());
        }
        let command = format::raise(format::NEWEST);
        let Applied { index, host } = self.applied();
        let entry = Entry { index: index + 1, command: Some(&command) };
        let applied = Applied { index: index + 1, host };
        self.apply_with(&[entry], applied, |_, _, _| Ok(())).map(drop)
    }

    /// Makes all applied entries durable, and returns the durable index.
    pub fn flush(&self) -> Result<u64, EngineError> {
        // Read the index first, because entries applied during the flush may not be included. The writer lock
        // ensures that the index covers everything a snapshot can already see: the writer writes to RocksDB,
        // updates the index, and only then unlocks.
        let writer = self.lock_writer();
        let index = self.applied().index;
        drop(writer);
        self.0.engine.flush()?;
        self.0.flushed.fetch_max(index, Ordering::AcqRel);
        Ok(self.flushed_index())
    }

    /// Returns the size of the memtables, an upper bound on the disk space that a [flush](Region::flush)
    /// needs.
    pub fn unflushed_bytes(&self) -> Result<u64, EngineError> {
        Ok(self.0.engine.memory()?.memtables_bytes)
    }

    /// Whether deleted data may still occupy disk space that [`Region::merge`] would reclaim.
    pub fn has_to_merge(&self) -> Result<bool, EngineError> {
        self.0.engine.needs_compaction()
    }

    /// Whether [flushes](Region::flush) produce L0 files faster than they are compacted, for example on a
    /// nearly full disk. With too many L0 files, RocksDB stops accepting writes.
    pub fn is_compaction_lagging(&self) -> Result<bool, EngineError> {
        self.0.engine.is_compaction_lagging()
    }

    /// Runs a blocking RocksDB compaction to reclaim the space of [flushed](Region::flush) deletes. RocksDB
    /// compacts automatically only after many deletes or further writes, and a full disk allows no writes.
    ///
    /// # Errors
    /// If the database is damaged. A compaction that runs out of space stops and changes nothing.
    pub fn merge(&self) -> Result<(), EngineError> {
        self.0.engine.compact_all()
    }

    /// The index up to which entries survive a power cut.
    pub fn flushed_index(&self) -> u64 {
        self.0.flushed.load(Ordering::Acquire)
    }

    /// Looks up a namespace by name.
    pub fn namespace(&self, name: &str) -> Option<NamespaceInfo> {
        let table = self.0.table.read().unwrap_or_else(PoisonError::into_inner);
        table.get_by_name(name).map(|info| NamespaceInfo::clone(info))
    }

    /// Returns all namespaces, ordered by id.
    pub fn namespaces(&self) -> Vec<NamespaceInfo> {
        self.0.table.read().unwrap_or_else(PoisonError::into_inner).iter().cloned().collect()
    }

    /// Calls `listener` after each apply with the namespaces that changed. It must not block.
    pub fn set_listener(&self, listener: Listener) {
        *self.0.listener.write().unwrap_or_else(PoisonError::into_inner) = Some(listener);
    }

    /// Takes a point-in-time view of the region, which stays readable while later entries are applied.
    ///
    /// # Errors
    /// If the applied index cannot be read, or a snapshot is being installed.
    pub fn snapshot(&self) -> Result<Snapshot, ReadError> {
        self.guarded_read(|| Ok(Snapshot::take(&self.0.engine, self.0.id)?))
    }

    /// Starts installing a snapshot, which replaces the whole state.
    pub fn install(&self) -> Result<Install, EngineError> {
        Install::begin(self.clone())
    }

    /// Returns the memory used by the recent-writes cache.
    pub fn recent_cache_bytes(&self) -> u64 {
        let bytes = self.0.version_cache.bytes() + self.0.raw_cache_bytes.load(Ordering::Relaxed);
        u64::try_from(bytes).unwrap_or(u64::MAX)
    }

    /// The number of stored records that the last batch needed and the recent-writes cache did not have. Many
    /// of them suggest that the next batch should be [prefetched](Region::prefetch).
    pub fn cold_records(&self) -> u64 {
        self.0.cold_records.load(Ordering::Relaxed)
    }

    /// A counter that changes with each snapshot installation. Callers must then discard anything cached from
    /// the state.
    pub fn installs(&self) -> u64 {
        self.0.installs.load(Ordering::Acquire)
    }

    /// Returns the SHA-256 of all rows. Replicas at the same applied index have the same hash.
    ///
    /// # Errors
    /// If RocksDB fails, or a snapshot is being installed.
    pub fn state_hash(&self) -> Result<[u8; 32], ReadError> {
        Ok(self.snapshot()?.hash()?)
    }

    /// Runs `read`, and fails with [`ReadError::Installing`] if it overlaps a snapshot installation.
    pub(crate) fn guarded_read<T>(
        &self,
        read: impl FnOnce() -> Result<T, ReadError>,
    ) -> Result<T, ReadError> {
        require_disk()?;
        self.guarded_lookup(read)
    }

    /// Like [`Region::guarded_read`], for a read that uses only `lookup_options`.
    pub(crate) fn guarded_lookup<T>(
        &self,
        read: impl FnOnce() -> Result<T, ReadError>,
    ) -> Result<T, ReadError> {
        let generation = self.installs();
        if generation % 2 == 1 {
            return Err(ReadError::Installing);
        }
        let result = read().inspect_err(record_error).inspect_err(|error| self.0.engine.report_read(error));
        if self.installs() == generation { result } else { Err(ReadError::Installing) }
    }

    /// Makes reads fail until the installation finishes.
    pub(crate) fn begin_install(&self) {
        self.0.installs.fetch_or(1, Ordering::AcqRel);
    }

    pub(crate) fn engine(&self) -> &Engine {
        &self.0.engine
    }

    /// Keeps other writers out, and gives access to the recent-writes cache.
    pub(crate) fn lock_writer(&self) -> MutexGuard<'_, RecentWrites> {
        self.0.writer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn version_cache(&self) -> &VersionCache {
        &self.0.version_cache
    }

    pub(crate) fn subscriptions(&self) -> &Arc<Subscriptions> {
        &self.0.subscriptions
    }

    pub(crate) fn gaps(&self) -> &Gaps {
        &self.0.gaps
    }

    /// Adds the gaps that a scan found. A scan never waits for the writer, which otherwise adds them later.
    pub(crate) fn report_gaps(&self, report: Report) {
        self.0.gaps.report(report);
        if let Ok(_writer) = self.0.writer.try_lock()
            && self.installs().is_multiple_of(2)
        {
            self.0.gaps.accept_reports(&self.0.engine, &self.table());
        }
    }

    pub(crate) fn id(&self) -> RegionId {
        self.0.id
    }

    /// Calls `read` with one namespace's metadata, without cloning the table.
    pub(crate) fn with_namespace<T>(
        &self,
        id: NamespaceId,
        read: impl FnOnce(&NamespaceInfo) -> T,
    ) -> Option<T> {
        self.0.table.read().unwrap_or_else(PoisonError::into_inner).get(id).map(|info| read(info))
    }

    pub(crate) fn table(&self) -> Table {
        self.0.table.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Reloads the in-memory state after an installation, and reports all namespaces to the listener as
    /// changed.
    pub(crate) fn reload(&self) -> Result<(), EngineError> {
        let table = read_table(&self.0.engine, self.0.id)?;
        let applied = read_applied(&self.0.engine, self.0.id)?;
        self.0.format.store(format::read(&self.0.engine, self.0.id)?, Ordering::Release);
        let mut recent_writes = self.lock_writer();
        recent_writes.clear();
        self.0.raw_cache_bytes.store(0, Ordering::Relaxed);
        self.0.gaps.clear();
        drop(recent_writes);
        let old_table = self.table();
        let touched: BTreeSet<_> = old_table.iter().chain(table.iter()).map(|info| info.id).collect();
        *self.0.table.write().unwrap_or_else(PoisonError::into_inner) = table.clone();
        self.0.flushed.store(applied.index, Ordering::Release);
        *self.0.applied.write().unwrap_or_else(PoisonError::into_inner) = applied;
        self.0.installs.fetch_add(1, Ordering::AcqRel);
        self.0.subscriptions.publish(&[], &touched, &table);
        self.notify_listener(&touched.into_iter().collect::<Vec<_>>());
        Ok(())
    }
}

pub(crate) fn read_applied(engine: &Engine, id: RegionId) -> Result<Applied, EngineError> {
    let Some(row) = engine.db.get_cf(engine.family(META)?, meta_key(id, APPLIED, &[]))? else {
        return Ok(Applied::default());
    };
    parse_applied(&row)
}

pub(crate) fn parse_applied(row: &[u8]) -> Result<Applied, EngineError> {
    let (index, host) = take_u64(row, "position")?;
    Ok(Applied { index, host: Bytes::copy_from_slice(host) })
}

pub(crate) fn applied_key(region: RegionId) -> Vec<u8> {
    meta_key(region, APPLIED, &[])
}

fn read_table(engine: &Engine, id: RegionId) -> Result<Table, EngineError> {
    let prefix = meta_key(id, NAMESPACE, &[]);
    let mode = rocksdb::IteratorMode::From(&prefix, rocksdb::Direction::Forward);
    let mut table = Table::default();
    for item in engine.db.iterator_cf(engine.family(META)?, mode) {
        let (key, row) = item?;
        if !key.starts_with(&prefix) {
            break;
        }
        table.insert(NamespaceInfo::decode(&row)?);
    }
    Ok(table)
}

/// Maps a snapshot's `meta` key, which may come from another region, to the corresponding key of `region`.
pub(crate) fn remap_meta_key(region: RegionId, key: &[u8]) -> Result<Vec<u8>, EngineError> {
    let (_, rest) = take_u64(key, "snapshot row")?;
    match rest.split_first() {
        Some((&kind @ (COUNTERS | NAMESPACE | STAGED | FORMAT), rest)) => Ok(meta_key(region, kind, rest)),
        _ => Err(EngineError::Corrupt { what: "snapshot row" }),
    }
}
