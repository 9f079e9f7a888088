//! Makes the lookups of a batch of commands ahead of it, in parallel.
//!
//! `apply` looks up one record after the other. With a cold cache it would wait for the disk once per key, or
//! keep one core busy with finding and decompressing blocks. Prefetching changes no result.
//!
//! The records are read under the writer lock and handed to the next batch only, so none can be outdated. Other
//! rows just reach the block cache.

use std::{
    num::NonZero,
    sync::{
        LazyLock, Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
    time::Duration,
};

use bytes::Bytes;
use flaredb_proto::v1::{ExpiryCommand, FlareRequest, flare_request::Command};
use prost::Message as _;

use crate::{
    DiskTimer, Engine, EngineError, Entry, NamespaceId, Region,
    engine::{IDS, RAW},
    expiry::rows::{self, Lifetime},
    fingerprint::Fingerprint,
    keys,
    recent::NewestRow,
    versions::{Version, VersionReader},
};

/// The number of threads that wait for a slow disk.
const DISK_THREADS_MAX: usize = 32;
/// Otherwise, one core is used for this many lookups, which take much longer than starting a thread.
const LOOKUPS_PER_CORE: usize = 24;
const CORES_MAX: usize = 4;
/// Bounds the time for which the writer lock is held, and the memory of the results.
const LOOKUPS_MAX: usize = 4096;
/// How many lookups test whether the disk is slow.
const PROBES: usize = 32;
/// Probes that wait this long for the disk justify the cost of more threads.
const SLOW_PROBES: Duration = Duration::from_millis(2);

static CORES: LazyLock<usize> = LazyLock::new(|| thread::available_parallelism().map_or(1, NonZero::get));

enum Lookup {
    /// A Strong record, by its user key.
    Record(NamespaceId, Bytes),
    /// A row of a column family.
    Row(&'static str, Vec<u8>),
}

/// Lookups that several threads take in turn.
struct Queue<'a> {
    engine: &'a Engine,
    lookups: Vec<Lookup>,
    next: AtomicUsize,
    results: Mutex<Vec<(Fingerprint, Option<NewestRow>)>>,
}

impl Region {
    /// Prepares [`Region::apply`] of the same entries. It starts threads only for many lookups, or
    /// if the disk is slow.
    pub fn prefetch(&self, entries: &[Entry<'_>]) {
        let mut lookups = Vec::new();
        for command in entries.iter().filter_map(|entry| entry.command) {
            if lookups.len() >= LOOKUPS_MAX {
                break;
            }
            if let Ok(FlareRequest { command: Some(command) }) = FlareRequest::decode(command.clone()) {
                add_lookups(command, &mut lookups);
            } else if let Ok(command) = ExpiryCommand::decode(command.clone()) {
                self.add_expiry_lookups(command, &mut lookups);
            }
        }
        self.load_all(lookups);
    }

    fn add_expiry_lookups(&self, command: ExpiryCommand, lookups: &mut Vec<Lookup>) {
        if let Some(commit) = command.commit.and_then(|expiring| expiring.commit) {
            let namespace = NamespaceId(commit.namespace_id);
            let row_keys = commit.writes.iter().map(|write| rows::lifetime_key(&write.key));
            lookups.extend(row_keys.map(|key| Lookup::Row(RAW, keys::record(namespace, &key))));
            add_lookups(Command::CasCommit(commit), lookups);
        }
        let rows_max = rows::rows_per_tick(&command.ticks);
        for tick in &command.ticks {
            let namespace = NamespaceId(tick.namespace_id);
            let range = self.with_namespace(namespace, |info| rows::due_range(&info.expiry, tick.clock_ms));
            let Some((start, end)) = range.flatten() else { continue };
            // An error is left for `apply` to meet and report.
            for (row_key, row) in self.aux_rows(namespace, &start, &end, rows_max).unwrap_or_default() {
                if let Ok((_, key)) = Lifetime::from_queue(&row_key, &row) {
                    lookups.push(Lookup::Record(namespace, key));
                }
            }
        }
    }

    /// Like [`Region::prefetch`], for a custom command set that will read these records.
    pub fn prefetch_records(&self, namespace: NamespaceId, keys: Vec<Bytes>) {
        self.load_all(keys.into_iter().take(LOOKUPS_MAX).map(|key| Lookup::Record(namespace, key)).collect());
    }

    fn load_all(&self, mut lookups: Vec<Lookup>) {
        lookups.retain(|lookup| match lookup {
            Lookup::Record(namespace, key) => {
                self.version_cache().get(Fingerprint::new(*namespace, key)).is_none()
            }
            Lookup::Row(..) => true,
        });
        let mut recent_writes = self.lock_writer();
        let queue =
            Queue { engine: self.engine(), lookups, next: AtomicUsize::new(0), results: Mutex::default() };
        thread::scope(|scope| {
            let start_threads = |count: usize| {
                for _ in 0..count {
                    // Without the thread, the others take its lookups.
                    drop(thread::Builder::new().spawn_scoped(scope, || queue.drain(None)));
                }
            };
            let cores = (queue.lookups.len() / LOOKUPS_PER_CORE).min(*CORES).min(CORES_MAX);
            start_threads(cores.saturating_sub(1));
            let timer = DiskTimer::start();
            let mut reader = None;
            if (0..PROBES).any(|_| queue.load_next(&mut reader) && timer.has_waited(SLOW_PROBES, 1)) {
                start_threads(queue.remaining().min(DISK_THREADS_MAX));
            }
            queue.drain(reader);
        });
        let results = queue.results.into_inner().unwrap_or_else(PoisonError::into_inner);
        recent_writes.prefetched = results.into_iter().collect();
    }
}

impl<'a> Queue<'a> {
    fn remaining(&self) -> usize {
        self.lookups.len().saturating_sub(self.next.load(Ordering::Relaxed))
    }

    fn drain(&self, mut reader: Option<VersionReader<'a>>) {
        while self.load_next(&mut reader) {}
    }

    /// Returns false if no lookup is left, or if it failed. An error is left for `apply` to meet and report.
    fn load_next(&self, reader: &mut Option<VersionReader<'a>>) -> bool {
        let lookup = self.lookups.get(self.next.fetch_add(1, Ordering::Relaxed));
        lookup.is_some_and(|lookup| self.load(lookup, reader).is_ok())
    }

    fn load(&self, lookup: &Lookup, reader: &mut Option<VersionReader<'a>>) -> Result<(), EngineError> {
        match lookup {
            Lookup::Record(namespace, key) => {
                let reader = match reader {
                    Some(reader) => reader,
                    slot => slot.insert(VersionReader::open(self.engine)?),
                };
                let row = reader.newest(&keys::versions_start(*namespace, key))?.map(Version::summary);
                let result = (Fingerprint::new(*namespace, key), row);
                self.results.lock().unwrap_or_else(PoisonError::into_inner).push(result);
            }
            Lookup::Row(family, key) => {
                self.engine.db.get_pinned_cf(self.engine.family(family)?, key)?;
            }
        }
        Ok(())
    }
}

fn add_lookups(command: Command, lookups: &mut Vec<Lookup>) {
    let row = |family, namespace, key: &[u8]| Lookup::Row(family, keys::record(NamespaceId(namespace), key));
    let (namespace, idempotency_id, mut record_keys) = match command {
        Command::CasPut(put) => (put.namespace_id, put.idempotency_id, vec![put.key]),
        Command::CasDelete(delete) => (delete.namespace_id, delete.idempotency_id, vec![delete.key]),
        Command::CasCommit(commit) => {
            let compared = commit.compares.into_iter().map(|compare| compare.key);
            let written = commit.writes.into_iter().map(|write| write.key);
            (commit.namespace_id, commit.idempotency_id, compared.chain(written).collect())
        }
        Command::KvPut(put) => return lookups.push(row(RAW, put.namespace_id, &put.key)),
        Command::KvDelete(delete) => return lookups.push(row(RAW, delete.namespace_id, &delete.key)),
        _ => return,
    };
    if !idempotency_id.is_empty() {
        lookups.push(row(IDS, namespace, &idempotency_id));
    }
    record_keys.sort_unstable();
    record_keys.dedup();
    lookups.extend(record_keys.into_iter().map(|key| Lookup::Record(NamespaceId(namespace), key)));
}
