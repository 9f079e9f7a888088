//! A cache of the latest revisions, decoded once for all watches.
//!
//! Up-to-date watches all need the same few revisions. The first to need one reads it from the store's
//! history, and the others use the cached copy. A watch that lags behind the cache reads the history
//! directly.

use std::{collections::VecDeque, sync::Arc};

use chainfire_store::{Events, Revision, Store, StoreError};
use flaredb_engine::EventLimits;
use flaredb_node::reads;
use tokio::sync::Mutex;

/// Limits for one history read.
const BATCH: EventLimits = EventLimits { revisions_max: 256, bytes_max: 1 << 20 };
/// Cache capacity, in revisions and in events.
const REVISIONS_MAX: usize = 1_024;
const EVENTS_MAX: usize = 16_384;

/// A batch of consecutive revisions.
#[derive(Debug, Clone)]
pub(crate) struct Batch {
    pub(crate) revisions: Vec<Arc<Revision>>,
    /// The revision at which the next read starts.
    pub(crate) next: i64,
}

/// Caches a store's latest revisions.
#[derive(Debug)]
pub(crate) struct RecentRevisions {
    store: Store,
    cache: Mutex<Cache>,
}

#[derive(Debug, Default)]
struct Cache {
    revisions: VecDeque<Arc<Revision>>,
    events: usize,
    /// The start of the cached range, inclusive.
    from: i64,
    /// The end of the cached range, exclusive.
    next: i64,
}

impl RecentRevisions {
    pub(crate) fn new(store: Store) -> Self {
        Self { store, cache: Mutex::default() }
    }

    /// Returns a batch of revisions starting at `from`. Fails if `from` has been compacted.
    pub(crate) async fn read(&self, from: i64) -> Result<Batch, StoreError> {
        let mut cache = self.cache.lock().await;
        if let Some(batch) = cache.read(from) {
            return Ok(batch);
        }
        if cache.next > from {
            // This watch lags behind the cache. Release the lock so that other watches do not wait for it.
            drop(cache);
            return self.history(from).await;
        }
        let batch = self.history(from).await?;
        cache.append(from, &batch);
        Ok(batch)
    }

    async fn history(&self, from: i64) -> Result<Batch, StoreError> {
        let store = self.store.clone();
        let result = reads::spawn(move || store.events(from, BATCH)).await;
        // The task is cancelled only at runtime shutdown, which also ends the watch.
        let Events { revisions, next } = result.map_err(|_cancelled| StoreError::Installing)??;
        Ok(Batch { revisions: revisions.into_iter().map(Arc::new).collect(), next })
    }
}

impl Cache {
    /// Returns `None` if `from` is outside the cached range.
    fn read(&self, from: i64) -> Option<Batch> {
        if from < self.from || from >= self.next {
            return None;
        }
        let start = self.revisions.partition_point(|revision| revision.revision < from);
        let revisions = self.revisions.iter().skip(start).take(BATCH.revisions_max).cloned();
        let revisions: Vec<_> = revisions.collect();
        let reached_end = start + revisions.len() == self.revisions.len();
        let last = revisions.last().map_or(from, |last| last.revision + 1);
        Some(Batch { revisions, next: if reached_end { self.next } else { last } })
    }

    fn append(&mut self, from: i64, batch: &Batch) {
        if from != self.next {
            *self = Self { from, ..Self::default() };
        }
        self.events += batch.revisions.iter().map(|revision| revision.events.len()).sum::<usize>();
        self.revisions.extend(batch.revisions.iter().cloned());
        self.next = batch.next;
        while self.revisions.len() > REVISIONS_MAX || self.events > EVENTS_MAX {
            let Some(oldest) = self.revisions.pop_front() else { break };
            self.events -= oldest.events.len();
            self.from = oldest.revision + 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(revisions: std::ops::Range<i64>) -> Batch {
        let next = revisions.end;
        let revisions = revisions.map(|revision| Arc::new(Revision { revision, events: Vec::new() }));
        Batch { revisions: revisions.collect(), next }
    }

    fn numbers(batch: &Batch) -> Vec<i64> {
        batch.revisions.iter().map(|revision| revision.revision).collect()
    }

    #[test]
    fn cache_serves_only_cached_range() {
        let mut cache = Cache::default();
        cache.append(5, &batch(5..8));
        cache.append(8, &batch(8..10));
        let result = cache.read(7).unwrap();
        assert_eq!((numbers(&result), result.next), (vec![7, 8, 9], 10));
        assert!(cache.read(4).is_none() && cache.read(10).is_none());
    }

    #[test]
    fn oldest_revisions_are_evicted() {
        let mut cache = Cache::default();
        cache.append(2, &batch(2..2_000));
        assert!(cache.read(900).is_none());
        assert_eq!(numbers(&cache.read(1_999).unwrap()), [1_999]);
    }

    #[test]
    fn gap_resets_cache() {
        let mut cache = Cache::default();
        cache.append(2, &batch(2..4));
        cache.append(9, &batch(9..10));
        assert!(cache.read(3).is_none());
        assert_eq!(numbers(&cache.read(9).unwrap()), [9]);
    }
}
