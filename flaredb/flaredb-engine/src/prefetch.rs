//! Loads the blocks that a batch of commands will read, in parallel.
//!
//! `apply` looks up one record after the other, so with a cold cache it would wait for the disk once per key.
//! Prefetching only fills the block cache, and changes no result.

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    thread,
    time::Duration,
};

use bytes::Bytes;
use flaredb_proto::v1::{FlareRequest, flare_request::Command};
use prost::Message as _;

use crate::{
    DiskTimer, EngineError, Entry, NamespaceId, Region,
    engine::{IDS, RAW},
    fingerprint::Fingerprint,
    keys,
    versions::VersionReader,
};

const THREADS_MAX: usize = 32;
/// The blocks of more lookups might leave the cache before `apply` needs them.
const LOOKUPS_MAX: usize = 4096;
/// How many lookups test whether the disk is slow.
const PROBES: usize = 32;
/// Probes that wait this long for the disk justify the cost of threads.
const SLOW_PROBES: Duration = Duration::from_millis(2);

enum Lookup {
    /// A Strong record, by its user key.
    Record(NamespaceId, Bytes),
    /// A row of a column family.
    Row(&'static str, Vec<u8>),
}

impl Region {
    /// Prepares [`Region::apply`] of the same entries. It starts threads only if the disk is slow.
    pub fn prefetch(&self, entries: &[Entry<'_>]) {
        let mut lookups = Vec::new();
        for command in entries.iter().filter_map(|entry| entry.command) {
            if lookups.len() < LOOKUPS_MAX
                && let Ok(FlareRequest { command: Some(command) }) = FlareRequest::decode(command.clone())
            {
                add_lookups(command, &mut lookups);
            }
        }
        self.load_all(lookups);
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
        let next = AtomicUsize::new(0);
        // An error is left for `apply` to meet and report.
        let load_next = || {
            let lookup = lookups.get(next.fetch_add(1, Ordering::Relaxed));
            lookup.is_some_and(|lookup| self.load_one(lookup).is_ok())
        };
        let timer = DiskTimer::start();
        let is_slow = (0..PROBES).any(|_| load_next() && timer.has_waited(SLOW_PROBES, 1));
        if is_slow {
            let remaining = lookups.len().saturating_sub(next.load(Ordering::Relaxed));
            thread::scope(|scope| {
                for _ in 0..remaining.min(THREADS_MAX) {
                    // Without the thread, `apply` reads the blocks itself.
                    drop(thread::Builder::new().spawn_scoped(scope, || while load_next() {}));
                }
            });
        }
    }

    fn load_one(&self, lookup: &Lookup) -> Result<(), EngineError> {
        let engine = self.engine();
        match lookup {
            Lookup::Record(namespace, key) => {
                VersionReader::open(engine)?.newest(&keys::versions_start(*namespace, key))?;
            }
            Lookup::Row(family, key) => {
                engine.db.get_pinned_cf(engine.family(family)?, key)?;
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
