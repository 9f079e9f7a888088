//! A cache of recently written records.
//!
//! A write needs the version it supersedes, and most writes update previously written keys. The cache
//! replaces a search of every memtable and SST file with one lookup. Only `apply` updates it, after the
//! RocksDB write and before acknowledging, so it is never older than an acknowledged write.

use std::{
    borrow::Borrow,
    collections::HashMap,
    hash::Hash,
    sync::{Arc, PoisonError, RwLock},
};

use bytes::Bytes;
use foldhash::fast::RandomState;

use crate::fingerprint::Fingerprint;

/// Larger rows are not cached, because one would evict thousands of others.
const ROW_BYTES_MAX: usize = 64 << 10;
/// A row's share of its hash table, which is between 44% and 88% full.
const ROW_OVERHEAD_BYTES: usize = 88;

/// The overhead of a value's heap allocation.
const ALLOCATION_BYTES: usize = 32;

/// The length of the cached value prefix.
const HEAD_BYTES: usize = 24;

/// A summary of a Strong record's current version, as needed by the write that supersedes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Current {
    /// The revision that wrote the record.
    pub version: u64,
    /// The length of the value.
    pub value_bytes: usize,
    head: [u8; HEAD_BYTES],
}

impl Current {
    /// Summarizes `value`, written at `version`.
    pub fn new(version: u64, value: &[u8]) -> Self {
        let mut head = [0; HEAD_BYTES];
        let head_len = value.len().min(HEAD_BYTES);
        head[..head_len].copy_from_slice(&value[..head_len]);
        Self { version, value_bytes: value.len(), head }
    }

    /// Up to the first 24 bytes of the value. Callers that prefix values with a small header can get it
    /// without reading the record.
    pub fn head(&self) -> &[u8] {
        &self.head[..self.value_bytes.min(HEAD_BYTES)]
    }
}

pub(crate) trait HeapSize {
    /// The heap memory that the value owns.
    fn heap_bytes(&self) -> usize;
}

impl HeapSize for Current {
    fn heap_bytes(&self) -> usize {
        0
    }
}

impl HeapSize for Fingerprint {
    fn heap_bytes(&self) -> usize {
        0
    }
}

impl HeapSize for Vec<u8> {
    fn heap_bytes(&self) -> usize {
        self.len() + ALLOCATION_BYTES
    }
}

impl HeapSize for Bytes {
    fn heap_bytes(&self) -> usize {
        self.len() + ALLOCATION_BYTES
    }
}

/// Sharding reduces lock contention among readers and the writer.
const SHARDS: usize = 16;

/// The current versions of recently written Strong records, shared by the writer and readers. A hit avoids
/// searching every SST file that contains the record.
#[derive(Debug)]
pub(crate) struct VersionCache {
    shards: [RwLock<GenerationalCache<Fingerprint, Current>>; SHARDS],
}

impl VersionCache {
    fn new(bytes_max: usize) -> Self {
        let shard = |_| RwLock::new(GenerationalCache::new(bytes_max / SHARDS));
        Self { shards: std::array::from_fn(shard) }
    }

    fn shard(&self, key: Fingerprint) -> &RwLock<GenerationalCache<Fingerprint, Current>> {
        &self.shards[key.shard(SHARDS)]
    }

    pub(crate) fn get(&self, key: Fingerprint) -> Option<Current> {
        self.shard(key).read().unwrap_or_else(PoisonError::into_inner).get(&key).copied()
    }

    /// Sets the approximate capacity.
    fn set_capacity(&self, bytes_max: usize) {
        for shard in &self.shards {
            shard.write().unwrap_or_else(PoisonError::into_inner).set_capacity(bytes_max / SHARDS);
        }
    }

    /// Updates an entry. `None` removes it.
    pub(crate) fn set(&self, key: Fingerprint, current: Option<Current>) {
        self.shard(key).write().unwrap_or_else(PoisonError::into_inner).set(key, current);
    }

    pub(crate) fn bytes(&self) -> usize {
        let shards = self.shards.iter();
        shards.map(|shard| shard.read().unwrap_or_else(PoisonError::into_inner).bytes()).sum()
    }

    fn clear(&self) {
        for shard in &self.shards {
            shard.write().unwrap_or_else(PoisonError::into_inner).clear();
        }
    }
}

/// The newest stored row of a record: its version, and the record unless the row is a tombstone.
pub(crate) type NewestRow = (u64, Option<Current>);

/// The results of lookups that were made ahead of a batch. `None` means that the record has no row.
pub(crate) type Prefetched = HashMap<Fingerprint, Option<NewestRow>, RandomState>;

/// A region's caches of recent writes.
#[derive(Debug)]
pub(crate) struct RecentWrites {
    pub(crate) strong: Arc<VersionCache>,
    /// Rows of Eventual records.
    raw: GenerationalCache<Vec<u8>, Bytes>,
    bytes_max: usize,
    /// Valid only until the next write, so each batch takes all of it.
    pub(crate) prefetched: Prefetched,
}

impl RecentWrites {
    /// The caches share about `bytes_max` bytes. Eventual rows may use up to half, and Strong records use the
    /// rest.
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self {
            strong: Arc::new(VersionCache::new(bytes_max)),
            raw: GenerationalCache::new(bytes_max / 2),
            bytes_max,
            prefetched: Prefetched::default(),
        }
    }

    pub(crate) fn raw(&self, key: &[u8]) -> Option<&Bytes> {
        self.raw.get(key)
    }

    /// Updates Eventual rows. `None` removes a row.
    pub(crate) fn set_raw(&mut self, rows: impl IntoIterator<Item = (Vec<u8>, Option<Bytes>)>) {
        rows.into_iter().for_each(|(key, row)| self.raw.set(key, row));
        self.strong.set_capacity(self.bytes_max - self.raw.bytes().min(self.bytes_max / 2));
    }

    pub(crate) fn raw_bytes(&self) -> usize {
        self.raw.bytes()
    }

    pub(crate) fn clear(&mut self) {
        self.strong.clear();
        self.strong.set_capacity(self.bytes_max);
        self.raw.clear();
        self.prefetched = Prefetched::default();
    }
}

/// A two-generation cache.
#[derive(Debug)]
pub(crate) struct GenerationalCache<K, T> {
    generation_bytes_max: usize,
    young: Generation<K, T>,
    /// Replaced by `young` when that is full.
    old: Generation<K, T>,
}

#[derive(Debug)]
struct Generation<K, T> {
    rows: HashMap<K, T, RandomState>,
    bytes: usize,
}

impl<K, T> Default for Generation<K, T> {
    fn default() -> Self {
        Self { rows: HashMap::default(), bytes: 0 }
    }
}

fn size(key: &impl HeapSize, row: &impl HeapSize) -> usize {
    key.heap_bytes() + row.heap_bytes() + ROW_OVERHEAD_BYTES
}

impl<K: HeapSize + Hash + Eq, T: HeapSize> Generation<K, T> {
    fn put(&mut self, key: K, row: T) {
        self.bytes += size(&key, &row);
        let key_bytes = key.heap_bytes();
        if let Some(previous) = self.rows.insert(key, row) {
            self.bytes -= key_bytes + previous.heap_bytes() + ROW_OVERHEAD_BYTES;
        }
    }

    fn remove(&mut self, key: &K) {
        if let Some(row) = self.rows.remove(key) {
            self.bytes -= size(key, &row);
        }
    }
}

impl<K: HeapSize + Hash + Eq, T: HeapSize> GenerationalCache<K, T> {
    /// Holds at most about `bytes_max` bytes.
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { generation_bytes_max: bytes_max / 2, young: Generation::default(), old: Generation::default() }
    }

    fn set_capacity(&mut self, bytes_max: usize) {
        self.generation_bytes_max = bytes_max / 2;
    }

    pub(crate) fn get<Q: Hash + Eq + ?Sized>(&self, key: &Q) -> Option<&T>
    where
        K: Borrow<Q>,
    {
        self.young.rows.get(key).or_else(|| self.old.rows.get(key))
    }

    /// Updates an entry. `None` removes it.
    pub(crate) fn set(&mut self, key: K, row: Option<T>) {
        match row {
            Some(row) if row.heap_bytes() <= ROW_BYTES_MAX => self.put(key, row),
            _ => {
                self.young.remove(&key);
                self.old.remove(&key);
            }
        }
    }

    fn put(&mut self, key: K, row: T) {
        self.young.put(key, row);
        // A full table would double, and most of that would stay empty.
        let is_table_full = self.young.rows.len() == self.young.rows.capacity();
        let bytes_max =
            if is_table_full { self.generation_bytes_max / 4 * 3 } else { self.generation_bytes_max };
        if self.young.bytes > bytes_max {
            self.old = std::mem::take(&mut self.young);
        }
    }

    fn bytes(&self) -> usize {
        self.young.bytes + self.old.bytes
    }

    pub(crate) fn clear(&mut self) {
        self.young = Generation::default();
        self.old = Generation::default();
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::NamespaceId;

    proptest! {
        #[test]
        fn cache_never_returns_stale_rows(
            steps in proptest::collection::vec((0_u8..20, proptest::option::of(0_usize..300)), 0..200),
        ) {
            let mut cache = GenerationalCache::new(4_000);
            let mut model = BTreeMap::new();
            for (key, length) in steps {
                let row = length.map(|length| Bytes::from(vec![key; length]));
                cache.set(vec![key], row.clone());
                model.insert(vec![key], row);
                for (key, row) in &model {
                    let found = cache.get(key);
                    prop_assert!(found.is_none() || found == row.as_ref());
                }
                prop_assert!(cache.young.bytes + cache.old.bytes <= 4_000 + 2 * (300 + 2 * ALLOCATION_BYTES + ROW_OVERHEAD_BYTES));
            }
        }
    }

    #[test]
    fn size_returns_to_zero_after_removals() {
        let mut cache = GenerationalCache::<Vec<u8>, Bytes>::new(1 << 20);
        for round in 1_u8..4 {
            (0..100_u8).for_each(|key| cache.set(vec![key], Some(vec![round; 50].into())));
        }
        assert_eq!(cache.young.bytes, 100 * (1 + 50 + 2 * ALLOCATION_BYTES + ROW_OVERHEAD_BYTES));
        (0..100_u8).for_each(|key| cache.set(vec![key], None));
        assert_eq!((cache.young.bytes, cache.get(&[7][..])), (0, None));
    }

    #[test]
    fn head_is_no_longer_than_the_value() {
        assert_eq!(Current::new(1, b"short").head(), b"short");
        assert_eq!(Current::new(1, &[7; 100]).head(), [7; HEAD_BYTES]);
    }

    #[test]
    fn strong_cache_uses_capacity_left_by_raw_cache() {
        let mut recent_writes = RecentWrites::new(1 << 20);
        let strong = Current::new(1, b"v");
        let fill = |recent_writes: &RecentWrites| {
            let sizes = (0..20_000_u32).map(|key| {
                recent_writes.strong.set(Fingerprint::new(NamespaceId(1), &key.to_be_bytes()), Some(strong));
                recent_writes.strong.bytes()
            });
            // By then both generations have been replaced.
            sizes.skip(10_000).max().unwrap()
        };
        let bytes_without_raw = fill(&recent_writes);
        recent_writes
            .set_raw((0..2_000_u32).map(|key| (key.to_be_bytes().into(), Some(vec![1; 300].into()))));
        let bytes_with_raw = fill(&recent_writes);
        assert!(
            bytes_with_raw < bytes_without_raw
                && bytes_with_raw + recent_writes.raw_bytes() <= (1 << 20) + (1 << 16),
            "{bytes_with_raw} of {bytes_without_raw}"
        );
        recent_writes.clear();
        assert_eq!(fill(&recent_writes), bytes_without_raw);
    }
}
